# Declarations for cycle.pyx, the compiled scheduling cycle.
# Errors are returned as -3, because the methods have negative results too.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.availability cimport AvailabilityCache
from kubesim._core.scheduler.cycle_inputs cimport CycleInputs
from kubesim._core.scheduler.failure cimport Failure
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.relations cimport RelationPlanner


@cython.final
cdef class Undecided:
    cdef readonly str reason


@cython.final
cdef class CompiledCycle:
    cdef CycleInputs inputs
    cdef RelationPlanner planner
    cdef AvailabilityCache availability
    cdef object score_steps  # returns the steps of a user's score function for a Pod; None without one
    cdef public int64_t placed_count, rejected_count, preempting_count  # the attempts that were compiled, by their outcome

    cpdef object attempt(self, PodInfo info, bint may_reject=*)
    cpdef Py_ssize_t choose(self, PodInfo info) except -3
    cpdef int fits(self, PodInfo info, Py_ssize_t row) except -3
    cpdef Failure reject(self, PodInfo info)
    cdef Py_ssize_t decide(self, PodInfo info) except -3
    cdef bint is_filtered_by_other_pods(self, PodInfo info) except -1
    cdef bint all_copies_fit(self, PodInfo info, int64_t copies) except -1
