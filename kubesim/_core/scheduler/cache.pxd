cimport cython

from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.residents cimport Residents


@cython.final
cdef class Cache:
    cdef readonly object table
    cdef readonly dict pods     # bound and assumed, by uid
    cdef readonly dict assumed  # the uids of the Pods whose binding the watch has not shown yet
    cdef dict row_of            # of the table, by node name
    cdef Residents residents

    cpdef int assume(self, PodInfo info, node_name) except -1
    cpdef int forget(self, PodInfo info) except -1
    cpdef PodInfo remove(self, uid)
    cdef int enter(self, PodInfo info) except -1
    cdef int leave(self, PodInfo info) except -1
    cdef int show(self, PodInfo known, obj) except -1
    cdef int replace(self, PodInfo known, PodInfo new) except -1
