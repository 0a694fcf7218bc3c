"""The node autoscalers' search for room: the first of some rows that can take a Pod, by amounts and a mask of allowed rows.

The reference implementation is in tests/autoscaler/test_search.py. Dimension key: N rows of the node table, K rows to search,
C choices of a new node, R resources.
"""

from libc.stdint cimport int64_t, uint8_t, uint64_t

from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.room cimport ChangeLog
from kubesim._core.scheduler.verdicts cimport Mask

import numpy as np

cdef extern from *:
    int __builtin_ctzll(unsigned long long) nogil

cdef enum:
    LEVELS = 64

NO_ROWS = np.zeros(0, np.int64)


def rows_in(const int64_t[::1] phase_N not None, tuple phases not None, const int64_t[::1] order_K=None):
    """The rows in each of some phases, one phase after the other: ascending, or in the order given."""
    cdef Py_ssize_t index, row, count = 0, size = phase_N.shape[0] if order_K is None else order_K.shape[0]
    cdef int64_t phase
    cdef int64_t[::1] found = None
    for phase in phases:
        for index in range(size):
            row = index if order_K is None else order_K[index]
            if 0 <= row < phase_N.shape[0] and phase_N[row] == phase:
                if found is None:
                    found = rows = np.empty(size * len(phases), np.int64)
                found[count] = row
                count += 1
    return rows[:count] if count else NO_ROWS


def largest_share(const int64_t[:, ::1] used_NR not None, const int64_t[:, ::1] allocatable_NR not None, list columns not None):
    """Each row's highest use over its allocatable, among some columns."""
    cdef Py_ssize_t row, column
    shares = np.zeros(min(used_NR.shape[0], allocatable_NR.shape[0]))
    cdef double[::1] share_N = shares
    for column in columns:
        if not 0 <= column < min(used_NR.shape[1], allocatable_NR.shape[1]):
            raise IndexError(f"column {column}")
        for row in range(share_N.shape[0]):
            share_N[row] = max(share_N[row], <double> used_NR[row, column] / max(allocatable_NR[row, column], 1))
    return shares


cdef class Host:
    """What the compiled code reads of a node."""

    def __init__(self, name, Py_ssize_t row):
        self.name, self.row, self.pods, self.movable, self.expected = name, row, {}, {}, []

    cdef list largest_first(self):
        if self.by_size is None:
            self.by_size = sorted(self.movable.values(), key=order_of)
        return self.by_size


cdef class Movable:
    """What the compiled code reads of a Pod. ``hint`` is the row where it last found room, or -1; ``order`` sorts the largest first."""

    def __init__(self, PodInfo info not None, Demand demand not None, created_ns, number):
        self.info, self.facts, self.uid, self.demand, self.created_ns = info, info.facts, info.uid, demand, created_ns
        self.order = (-demand.amount_of(0), -demand.amount_of(1), created_ns, number)
        self.hint, self.moves, self.cost = -1, True, eviction_cost(info.facts.priority, 0)


cpdef double eviction_cost(double priority, double deletion_cost) noexcept:
    """Karpenter's cost of moving a Pod: 1 + priority / 2^25 + deletion cost / 2^27, from 0 to 10."""
    return min(max(1 + priority / (1 << 25) + deletion_cost / (1 << 27), 0), 10)


cdef class Search:
    """First fit over the rows ``order_K``.

    With ``wraps``, a Pod's hint is tried first, and a search starts at ``cursor``, after the previous match.
    """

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


cdef class Sieve:
    """A first fit that skips the rows with too little cpu or memory, 64 at a time. It holds while no row has more free than at first.

    For both resources and each of ``LEVELS`` amounts, a bit set has the positions in the search's order with at least that much free.
    """

    cdef const int64_t[::1] order_K
    cdef uint64_t[:, :, ::1] bits_2LW
    cdef int shifts[2]  # an amount's level is its highest bits

    def __init__(self, Search search not None):
        cdef Py_ssize_t column
        self.order_K = search.order_K
        self.bits_2LW = np.zeros((2, LEVELS, self.order_K.shape[0] // 64 + 1), np.uint64)
        for column in range(2):
            self.fill(search.rows, column)

    cdef void fill(self, Rows rows, Py_ssize_t column) noexcept:
        cdef Py_ssize_t index, level, word
        cdef int64_t free, largest = 0
        for index in range(self.order_K.shape[0]):
            largest = max(largest, rows.allocatable_NR[self.order_K[index], column] - rows.used_NR[self.order_K[index], column])
        self.shifts[column] = 0
        while largest >> self.shifts[column] >= LEVELS:
            self.shifts[column] += 1
        for index in range(self.order_K.shape[0]):
            free = max(rows.allocatable_NR[self.order_K[index], column] - rows.used_NR[self.order_K[index], column], 0)
            self.bits_2LW[column, free >> self.shifts[column], index >> 6] |= <uint64_t> 1 << (index & 63)
        for level in range(LEVELS - 2, -1, -1):
            for word in range(self.bits_2LW.shape[2]):
                self.bits_2LW[column, level, word] |= self.bits_2LW[column, level + 1, word]

    cdef Py_ssize_t first(self, Search search, Mask mask, Demand demand) noexcept:
        """The first row that a search over these rows, or over some of them in the same order, would find."""
        cdef int64_t cpu = max(demand.amount_of(0), 0) >> self.shifts[0], memory = max(demand.amount_of(1), 0) >> self.shifts[1]
        cdef Py_ssize_t row, word
        cdef uint64_t bits
        for word in range(self.bits_2LW.shape[2] if cpu < LEVELS and memory < LEVELS else 0):
            bits = self.bits_2LW[0, cpu, word] & self.bits_2LW[1, memory, word]
            while bits:
                row = self.order_K[64 * word + __builtin_ctzll(bits)]
                if search.takes(row, mask, demand):
                    return row
                bits &= bits - 1
        return -1


cdef class Vacancy:
    """Rules out removals that Karpenter's trial would refuse, for Pods whose masks are current. Every call leaves the rows as they were.

    It places Pods as a batch does, the largest first. What is left over of the removed nodes' Pods must fit one cheaper choice.

    Args:
        search: The rows for the removed nodes' Pods.
        others: The Pods that take part in every trial, the largest first. They use ``everywhere``, which has all rows of ``search``
            in the same order.
        upcoming: The rows that the removed nodes' Pods must not end up on.
        room_CR: What each choice of a new node has free, by column of the table.
        price_C: Their prices, ascending.
    """

    cdef Search search, everywhere
    cdef Sieve sieve
    cdef ChangeLog node_log
    cdef list others, taken
    cdef Mask upcoming
    cdef const int64_t[:, ::1] room_CR
    cdef const double[::1] price_C
    cdef int64_t[::1] left_R

    def __init__(self, ChangeLog node_log not None, Search search not None, Search everywhere not None, list others not None, Mask upcoming not None, room_CR, price_C):
        self.search, self.everywhere, self.others, self.room_CR, self.price_C = search, everywhere, others, room_CR, price_C
        self.node_log = node_log
        self.upcoming, self.sieve, self.taken = upcoming, Sieve(everywhere), []
        if self.room_CR.shape[0] != self.price_C.shape[0] or self.room_CR.shape[1] != search.rows.column_count:
            raise ValueError("room_CR: expected a row for each price and a column for each resource")
        self.left_R = np.zeros(search.rows.column_count, np.int64)

    def first_possible(self, dict at not None, const int64_t[::1] row_K not None, const double[::1] price_K not None, Py_ssize_t start):
        """The index from ``start`` on of the first row that may be removable alone, or their number. A negative price rules nothing out."""
        cdef Py_ssize_t index
        for index in range(start, min(row_K.shape[0], price_K.shape[0])):
            if price_K[index] < 0 or self.is_alone_possible(row_K[index], (<Host?> at[row_K[index]]).largest_first(), price_K[index]):
                return index
        return row_K.shape[0]

    cdef bint is_alone_possible(self, Py_ssize_t row, list pods, double price) except -1:
        cdef int flags = self.close(row)
        try:
            return self.place(pods, price)
        finally:
            self.give_back()
            self.reopen(row, flags)

    def is_possible(self, list nodes not None, double price):
        """Whether these nodes may be removable together for a replacement below this price, or for none."""
        cdef list pods = []
        for node in nodes:
            pods += (<Host?> node).largest_first()
        pods.sort(key=order_of)
        closed = [(node.row, self.close(node.row)) for node in nodes]
        try:
            return self.place(pods, price)
        finally:
            self.give_back()
            for row, flags in reversed(closed):
                self.reopen(row, flags)

    cdef int close(self, Py_ssize_t row) except -1:
        cdef int flags = self.search.open_N[self.search.checked(row)] + 2 * self.everywhere.open_N[self.everywhere.checked(row)]
        self.search.open_N[row] = self.everywhere.open_N[row] = 0
        return flags

    cdef void reopen(self, Py_ssize_t row, int flags) noexcept:
        self.search.open_N[row], self.everywhere.open_N[row] = flags & 1, flags >> 1

    cdef int give_back(self) except -1:
        cdef Movable pod
        for pod in self.taken:
            self.search.rows.take(pod.screened_row, pod.demand, -1)
        del self.taken[:]
        return 0

    cdef bint place(self, list pods, double price) except -1:
        cdef Movable pod
        cdef Py_ssize_t index, row, other = 0
        for index in range(self.left_R.shape[0]):
            self.left_R[index] = 0
        for pod in pods:
            while other < len(self.others) and (<Movable?> self.others[other]).is_before(pod):
                self.take(self.everywhere, self.others[other])
                other += 1
            row = self.take(self.search, pod)
            if row >= 0 and self.upcoming.allows(row):
                return False
            if row < 0:
                for index in range(pod.demand.size):
                    self.left_R[pod.demand.columns[index]] += pod.demand.amounts[index]
                if not self.has_choice(price):
                    return False
        return True

    cdef Py_ssize_t take(self, Search search, Movable pod) except -2:
        if pod.demand is None or pod.mask is None:
            raise ValueError("pods: each needs a demand and a mask")
        if pod.mask.position != self.node_log.end:
            pod.mask.refresh()
        cdef Py_ssize_t row = self.sieve.first(search, pod.mask, pod.demand)
        if row >= 0:
            search.rows.take(row, pod.demand, 1)
            pod.screened_row = row
            self.taken.append(pod)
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


def order_of(Movable pod not None):
    """The sort key of a Pod."""
    return pod.order
