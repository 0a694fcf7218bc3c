from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.counts cimport PodGroup
from kubesim._core.scheduler.placement cimport Rows
from kubesim._core.scheduler.pods cimport PodInfo


cdef class Residents:
    cdef Rows rows
    cdef list pods
    cdef dict priorities, groups
    cdef object index
    cdef ChangeLog log
    cdef list recent  # group keys and their groups, placed by the key's address

    cpdef int enter(self, PodInfo info, Py_ssize_t row) except -1
    cpdef int leave(self, PodInfo info) except -1
    cpdef bint has_pods_below(self, int64_t priority) except -1
    cdef PodGroup group_of(self, key)
    cdef int count(self, PodInfo info, int sign) except -1
