from libc.stdint cimport int64_t, uint8_t

from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport Facts, PodInfo
from kubesim._core.scheduler.verdicts cimport Mask

cpdef enum:  # The phase of a row. A probe stands for a node that could be launched; an upcoming node was launched and is not ready yet.
    ABSENT, PROBE, UPCOMING, READY, UNREADY, DELETING


cdef class Host:
    cdef public object name
    cdef public Py_ssize_t row
    cdef public dict pods, movable
    cdef public list expected
    cdef list by_size  # ``movable`` in order; None until that is first asked for

    cdef list largest_first(self)


cdef class Movable:
    cdef int64_t cpu, memory
    cdef readonly Demand demand
    cdef public Mask mask
    cdef public Py_ssize_t hint
    cdef public tuple order
    cdef public PodInfo info
    cdef public Facts facts
    cdef public Host node
    cdef public object uid, created_ns
    cdef public double cost
    cdef public bint moves, is_simple, is_unguarded
    cdef Py_ssize_t screened_row  # where a ``Vacancy`` has put it for the moment

    cdef inline bint is_before(self, Movable other) except -1:
        if self.cpu != other.cpu:
            return self.cpu > other.cpu
        return self.memory > other.memory if self.memory != other.memory else self.order < other.order


cdef class Tally:
    cdef int64_t[::1] phase, group, type, movable_count, intricate_count, changed_ns, held_ns
    cdef double[::1] price, cost
    cdef const uint8_t[::1] is_spot

    cdef int count(self, Host node, Movable pod, int sign, int64_t now_ns) except -1
