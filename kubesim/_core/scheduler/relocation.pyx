"""The node autoscalers' search for room: the first of some rows that can take a Pod, by amounts and a mask of allowed rows.

The reference implementation is in tests/autoscaler/test_search.py. Dimension key: N rows of the node table, K rows to search.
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
    """What a search reads of a Pod. ``hint`` is the row where it last found room, or -1."""

    cdef public Demand demand
    cdef public Mask mask
    cdef public Py_ssize_t hint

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
