# Declarations for cycle.pyx, the compiled scheduling cycle. A Pod's node rules are its node selector, node affinity and tolerations.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.failure cimport Failure
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.availability cimport AvailabilityCache


@cython.final
cdef class CompiledCycle:
    cdef object source     # a ``CycleSource``, which describes the scheduler profile
    cdef object table, objects
    cdef dict pod_terms    # the affinity terms of the Pods that are on nodes
    cdef AvailabilityCache availability
    cdef GpuColumns gpus   # None unless the profile filters by shared GPUs
    cdef object post_filter  # a ``PostFilter``; None until the first rejection
    cdef ChangeLog node_log
    cdef dict rule_sets    # address of the node rules -> ``CachedRules``; the entry keeps the rules alive so that the address is not reused
    cdef int64_t nodes_version  # the position in ``node_log`` for which ``rule_sets`` is valid
    cdef Py_ssize_t capacity  # the capacity of the node table for which ``rule_sets`` is valid
    cdef list recent_fits  # a hash table of ``NodeFits`` (or None) by request; a collision replaces the entry

    cpdef Py_ssize_t choose(self, PodInfo info) except -3
    cpdef int fits(self, PodInfo info, Py_ssize_t row) except -3
    cpdef Failure reject(self, PodInfo info)
    cdef Py_ssize_t decide(self, PodInfo info) except -3
    cdef bint all_copies_fit(self, PodInfo info, int64_t copies) except -1
