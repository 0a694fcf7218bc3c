# Declarations for cycle.pyx, the compiled scheduling cycle.
# Errors are returned as -3, because the methods have negative results too.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.failure cimport Failure
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.relations cimport RelationPlanner
from kubesim._core.scheduler.availability cimport AvailabilityCache


@cython.final
cdef class Undecided:
    cdef readonly str reason


@cython.final
cdef class CompiledCycle:
    cdef object source     # a ``CycleSource``, which describes the scheduler profile
    cdef object table      # the node table
    cdef RelationPlanner planner  # plans topology spread, Pod affinity and image locality
    cdef AvailabilityCache availability  # the resources that are available on each node
    cdef GpuColumns gpus   # None unless the profile filters by shared GPUs
    cdef object post_filter  # a ``PostFilter``; None until the first rejection
    cdef ChangeLog node_log  # the rows whose Node object has changed
    cdef dict rule_sets    # address of the node rules -> ``CachedRules``; the entry keeps the rules alive so that the address is not reused
    cdef object last_rules  # the entry of ``rule_sets`` that was used last, or None
    cdef int64_t nodes_version  # the position in ``node_log`` for which ``rule_sets`` is valid
    cdef Py_ssize_t capacity  # the capacity of the node table for which ``rule_sets`` is valid
    cdef list recent_fits  # cached filter results (``NodeFits`` or None), hashed by the Pod's requests; a collision replaces the entry
    cdef dict limits_by_rules  # (the Pod index's generation, the rules of limits.pyx) -> ``Limits``
    cdef object score_steps  # returns the steps of a user's score function for a Pod; None without one
    cdef str reason  # why a method has last returned UNDECIDED or None
    cdef public int64_t placed_count, rejected_count, preempting_count  # the attempts that were compiled, by their outcome

    cpdef object attempt(self, PodInfo info, bint may_reject=*)
    cpdef Py_ssize_t choose(self, PodInfo info) except -3
    cpdef int fits(self, PodInfo info, Py_ssize_t row) except -3
    cpdef Failure reject(self, PodInfo info)
    cdef Py_ssize_t decide(self, PodInfo info) except -3
    cdef bint is_filtered_by_other_pods(self, PodInfo info) except -1
    cdef bint all_copies_fit(self, PodInfo info, int64_t copies) except -1
