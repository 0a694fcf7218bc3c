from libc.stdint cimport int64_t, uint8_t

from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.pods cimport Facts, PodInfo
from kubesim._core.scheduler.verdicts cimport Mask


cdef class Host:
    cdef public object name
    cdef public Py_ssize_t row
    cdef public dict pods, movable
    cdef public list expected
    cdef list by_size  # ``movable`` in order, or None

    cdef list largest_first(self)


cdef class Movable:
    cdef public Demand demand
    cdef public Mask mask
    cdef public Py_ssize_t hint
    cdef public tuple order
    cdef public PodInfo info
    cdef public Facts facts
    cdef public Host node
    cdef public object uid, created_ns
    cdef public double cost
    cdef public bint moves, is_simple
    cdef Py_ssize_t screened_row  # where a ``Vacancy`` has put it for the moment

    cdef inline bint is_before(self, Movable other) except -1:
        cdef int64_t cpu = self.demand.amount_of(0), other_cpu = other.demand.amount_of(0)
        return cpu > other_cpu if cpu != other_cpu else self.order < other.order


cdef class Search:
    cdef Rows rows
    cdef const int64_t[::1] order_K
    cdef uint8_t[::1] open_N
    cdef bint wraps
    cdef public Py_ssize_t cursor

    cdef Py_ssize_t checked(self, Py_ssize_t row) except -1
    cdef Py_ssize_t first(self, Movable pod, Mask mask, Demand demand) noexcept

    cdef inline bint takes(self, Py_ssize_t row, Mask mask, Demand demand) noexcept:
        cdef Py_ssize_t index, column
        if not self.open_N[row]:
            return False
        if demand is not None:
            for index in range(demand.size):
                column = demand.columns[index]
                if demand.amounts[index] > self.rows.allocatable_NR[row, column] - self.rows.used_NR[row, column]:
                    return False
            if self.rows.count_N[row] >= self.rows.count_max_N[row]:
                return False
        return mask.allows(row)
