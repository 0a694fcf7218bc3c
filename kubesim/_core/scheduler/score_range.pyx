"""The step that checks a custom plugin's scores. A score may be out of range on a node where the Pod does not fit."""

cimport cython
from libc.math cimport INFINITY

from kubesim._core.scheduler.scan cimport Scan, Step


@cython.final
cdef class CheckRange(Step):
    """Calls ``refuse`` with the first score of a feasible row that is not from 0 to ``highest``, unless no other row is feasible."""

    cdef const double[::1] raw_N
    cdef double highest
    cdef object refuse

    def __init__(self, const double[::1] raw_N not None, double highest, refuse):
        self.raw_N, self.highest, self.refuse = raw_N, highest, refuse

    cdef int apply(self, Scan scan) except -1:
        cdef Py_ssize_t row, wrong_row = -1, feasible_count = 0
        scan.check_row_count(self.raw_N.shape[0])
        for row in reversed(range(scan.size)):
            if scan.totals.values[row] > -INFINITY:
                feasible_count += 1
                if not 0 <= self.raw_N[row] <= self.highest:
                    wrong_row = row
        if wrong_row >= 0 and feasible_count > 1:  # as upstream, a single feasible node is taken without scoring
            self.refuse(int(self.raw_N[wrong_row]))
        return 0
