cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.failure cimport Failure
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.room cimport Rooms


@cython.final
cdef class CompiledCycle:
    cdef object source           # describes the profile: a ``CycleSource``
    cdef object table, objects
    cdef dict carriers           # the affinity terms of the Pods on the nodes
    cdef Rooms rooms
    cdef GpuColumns gpus         # None unless the profile filters by shared GPUs
    cdef object post_filter      # a ``PostFilter``; None until the first rejection
    cdef ChangeLog node_log
    cdef dict rule_sets          # by the address of the node rules, which each entry keeps alive
    cdef int64_t nodes_seen      # the position in ``node_log`` for which they hold
    cdef Py_ssize_t capacity     # of the table, likewise
    cdef list recent_fits        # a ``NodeFits`` or None for each hash of a request

    cpdef Py_ssize_t choose(self, PodInfo info) except -3
    cpdef int fits(self, PodInfo info, Py_ssize_t row) except -3
    cpdef Failure reject(self, PodInfo info)
    cdef Py_ssize_t decide(self, PodInfo info) except -3
    cdef bint has_room_for(self, PodInfo info, int64_t copies) except -1
