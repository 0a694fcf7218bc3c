"""The node autoscalers' search for room: the first of some rows that can take a Pod, by amounts and a mask of allowed rows.

The reference implementation is in tests/autoscaler/test_search.py. Dimension key: N rows of the node table, K rows to search,
C choices of a new node, R resources.
"""

from libc.stdint cimport int64_t, uint8_t

from kubesim._core.scheduler.placement cimport Demand, Rows

import numpy as np


cdef class Mask:
    """The rows that a Pod's filters allow. Rows beyond the array are not allowed."""

    cdef const uint8_t[::1] allowed_N

    def __init__(self, allowed_N):
        self.bind(allowed_N)

    def bind(self, allowed_N):
        """Look at this bool array from now on."""
        self.allowed_N = allowed_N.view(np.uint8)

    cdef inline bint allows(self, Py_ssize_t row) noexcept:
        return row < self.allowed_N.shape[0] and self.allowed_N[row]


cdef class Movable:
    """What a search reads of a Pod. ``hint`` is the row where it last found room, or -1; ``order`` sorts the largest Pods first."""

    cdef public Demand demand
    cdef public Mask mask
    cdef public Py_ssize_t hint
    cdef public object order

    def negated_size(self):
        """(-cpu, -memory), which sorts the largest Pods first."""
        return -(<Demand?> self.demand).amount_of(0), -self.demand.amount_of(1)


cdef class Search:
    """First fit over the rows ``order_K``.

    With ``wraps``, a Pod's hint is tried first, and a search starts at ``cursor``, after the previous match.
    """

    cdef Rows rows
    cdef const int64_t[::1] order_K
    cdef uint8_t[::1] open_N
    cdef bint wraps
    cdef public Py_ssize_t cursor

    def __init__(self, Rows rows not None, const int64_t[::1] order_K not None, bint wraps=False, Py_ssize_t cursor=0):
        cdef Py_ssize_t index
        self.rows, self.order_K, self.wraps, self.cursor = rows, order_K, wraps, cursor
        self.open_N = bytearray(rows.count_N.shape[0])
        for index in range(order_K.shape[0]):
            self.open_N[self.checked(order_K[index])] = 1

    cdef Py_ssize_t checked(self, Py_ssize_t row) except -1:
        if row < 0 or row >= self.open_N.shape[0]:
            raise IndexError(f"row {row} of {self.open_N.shape[0]}")
        return row

    def set_open(self, Py_ssize_t row, bint is_open):
        """Leave a row out of searches or take it in again; return whether it was in."""
        cdef bint was_open = self.open_N[self.checked(row)]
        self.open_N[row] = is_open
        return was_open

    def find(self, Movable pod not None, Mask mask not None, bint checks_amounts=True):
        """The row for a Pod, or -1. Nothing is taken from it."""
        if pod.demand is None:
            raise ValueError("pod: it has no demand")
        return self.first(pod, mask, pod.demand if checks_amounts else None)

    cdef Py_ssize_t first(self, Movable pod, Mask mask, Demand demand) noexcept:
        cdef Py_ssize_t step, row, count = self.order_K.shape[0]
        cdef Py_ssize_t index = self.cursor if self.wraps and 0 <= self.cursor < count else 0
        if self.wraps and 0 <= pod.hint < self.open_N.shape[0] and self.takes(pod.hint, mask, demand):
            return pod.hint
        for step in range(count):
            row = self.order_K[index]
            index = index + 1 if index + 1 < count else 0
            if self.takes(row, mask, demand):
                if self.wraps:
                    self.cursor, pod.hint = index, row
                return row
        return -1

    cdef inline bint takes(self, Py_ssize_t row, Mask mask, Demand demand) noexcept:
        cdef Py_ssize_t index, column
        if demand is not None:
            for index in range(demand.size):
                column = demand.columns[index]
                if demand.amounts[index] > self.rows.allocatable_NR[row, column] - self.rows.used_NR[row, column]:
                    return False
            if self.rows.count_N[row] >= self.rows.count_max_N[row]:
                return False
        return self.open_N[row] and mask.allows(row)


cdef class Vacancy:
    """Rules out removals that Karpenter's trial would refuse, for Pods whose masks are current. Every call leaves the rows as they were.

    It places Pods as a batch does, the largest first. What is left over of the removed nodes' Pods must fit one cheaper choice.

    Args:
        search: The rows for the removed nodes' Pods.
        others: The Pods that take part in every trial, the largest first. They use ``everywhere``, which has all rows of ``search``.
        upcoming: The rows that the removed nodes' Pods must not end up on.
        room_CR: What each choice of a new node has free, by column of the table.
        price_C: Their prices, ascending.
    """

    cdef Search search, everywhere
    cdef list others
    cdef Mask upcoming
    cdef const int64_t[:, ::1] room_CR
    cdef const double[::1] price_C
    cdef int64_t[::1] left_R, largest_R

    def __init__(self, Search search not None, Search everywhere not None, list others not None, Mask upcoming not None, room_CR, price_C):
        cdef Rows rows = search.rows
        cdef Py_ssize_t index, row, column, width = rows.column_count
        self.search, self.everywhere, self.others, self.room_CR, self.price_C = search, everywhere, others, room_CR, price_C
        self.upcoming = upcoming
        if self.room_CR.shape[0] != self.price_C.shape[0] or self.room_CR.shape[1] != width:
            raise ValueError("room_CR: expected a row for each price and a column for each resource")
        self.left_R, self.largest_R = np.zeros((2, width), np.int64)
        for index in range(everywhere.order_K.shape[0]):
            row = everywhere.order_K[index]
            for column in range(width):
                self.largest_R[column] = max(self.largest_R[column], rows.allocatable_NR[row, column] - rows.used_NR[row, column])

    def first_possible(self, list nodes not None, const double[::1] price_K not None, Py_ssize_t start):
        """The index from ``start`` on of the first node that may be removable alone, or their number. A negative price rules nothing out."""
        cdef Py_ssize_t index
        for index in range(start, min(len(nodes), price_K.shape[0])):
            if price_K[index] < 0 or self.is_possible([nodes[index].row], nodes[index].largest_first(), price_K[index]):
                return index
        return len(nodes)

    cpdef bint is_possible(self, list rows, list pods, double price) except -1:
        """Whether these rows, with these Pods (the largest first), may be removable for a replacement below this price, or for none."""
        cdef list taken = [], was_open = []
        cdef Py_ssize_t row
        for row in rows:
            self.search.checked(row)
            was_open.append(self.search.open_N[row] + 2 * self.everywhere.open_N[row])
            self.search.open_N[row] = self.everywhere.open_N[row] = 0
        try:
            return self.place(pods, price, taken)
        finally:
            for demand, row in taken:
                self.search.rows.take(row, demand, -1)
            for row, flags in zip(rows, was_open):
                self.search.open_N[row], self.everywhere.open_N[row] = flags & 1, flags >> 1

    cdef bint place(self, list pods, double price, list taken) except -1:
        cdef Movable pod
        cdef Py_ssize_t index, row, other = 0
        for index in range(self.left_R.shape[0]):
            self.left_R[index] = 0
        for pod in pods:
            while other < len(self.others) and (<Movable?> self.others[other]).order < pod.order:
                self.take(self.everywhere, self.others[other], taken)
                other += 1
            row = self.take(self.search, pod, taken)
            if row >= 0 and self.upcoming.allows(row):
                return False
            if row < 0:
                for index in range(pod.demand.size):
                    self.left_R[pod.demand.columns[index]] += pod.demand.amounts[index]
                if not self.has_choice(price):
                    return False
        return True

    cdef Py_ssize_t take(self, Search search, Movable pod, list taken) except -2:
        cdef Py_ssize_t index, row
        if pod.demand is None or pod.mask is None:
            raise ValueError("pods: each needs a demand and a mask")
        for index in range(pod.demand.size):
            if pod.demand.amounts[index] > self.largest_R[pod.demand.columns[index]]:
                return -1
        row = search.first(pod, pod.mask, pod.demand)
        if row >= 0:
            search.rows.take(row, pod.demand, 1)
            taken.append((pod.demand, row))
        return row

    cdef bint has_choice(self, double price) noexcept:
        cdef Py_ssize_t choice, column
        for choice in range(self.price_C.shape[0]):
            if self.price_C[choice] >= price:
                break
            for column in range(self.left_R.shape[0]):
                if self.left_R[column] > max(self.room_CR[choice, column], 0):
                    break
            else:
                return True
        return False
