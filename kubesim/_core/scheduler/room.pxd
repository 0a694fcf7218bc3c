from libc.stdint cimport int64_t

from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.pods cimport PodInfo

cdef enum:  # the planes of a room
    FREE_PLANE, PREEMPTED_PLANE


cdef class ChangeLog:
    cdef list entries
    cdef readonly int64_t start, end  # ``end`` is the position after the last entry

    cpdef int append(self, row) except -1


cdef class RowChanges:
    cdef object table
    cdef Rows rows
    cdef list logs, positions
    cdef readonly int64_t clock
    cdef readonly object changed_at_N
    cdef int64_t[::1] changed_at

    cpdef int follow(self) except -1
    cdef int tick(self) except -1


cdef class Room:
    cdef object table, nominator
    cdef Rows rows
    cdef list pods
    cdef RowChanges changes
    cdef int64_t priority
    cdef Py_ssize_t width
    cdef int64_t[:, :, ::1] room_N2W
    cdef int64_t[::1] computed_at_N

    cdef int follow_shape(self) except -1
    cdef int update(self, Py_ssize_t row) except -1
    cdef Demand demand_of(self, PodInfo pod)
