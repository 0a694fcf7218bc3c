# Declarations for cycle_inputs.pyx, which caches what the compiled scheduling cycle needs for a Pod.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.availability cimport AvailabilityCache
from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.fits cimport NodeFits
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.limits cimport Limits
from kubesim._core.scheduler.messages cimport FailureMessages
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.post_filter cimport PostFilter
from kubesim._core.scheduler.relations cimport RelationPlanner
from kubesim._core.scheduler.scan cimport Scan
from kubesim._core.scheduler.verdicts cimport Mask


@cython.final
cdef class FixedPlan:
    cdef readonly Scan scan
    cdef readonly tuple filters, later
    cdef bint samples


@cython.final
cdef class CachedRules:
    cdef object rules
    cdef FixedPlan plan           # None if the profile has further plugins
    cdef Mask mask                # the nodes that the rules allow; None if the profile has other filters
    cdef str why_no_plan, why_no_mask  # None until the field was computed and stayed None
    cdef FailureMessages messages
    cdef dict failures            # ``failure_key`` -> the ``Failure`` of a Pod without a nomination for which preemption finds no node


@cython.final
cdef class CycleInputs:
    cdef object source            # a ``CycleSource``, which describes the scheduler profile
    cdef object table             # the node table
    cdef RelationPlanner planner
    cdef AvailabilityCache availability
    cdef GpuColumns gpus          # None unless the profile filters by shared GPUs
    cdef PostFilter post_filter   # None until the first ``NodeFits`` is made
    cdef ChangeLog node_log       # the rows whose Node object has changed
    cdef dict rule_sets           # address of the node rules -> ``CachedRules``, which keeps them alive so that the address is not reused
    cdef CachedRules last_rules   # the entry of ``rule_sets`` that was used last, or None
    cdef int64_t nodes_version    # the position in ``node_log`` for which ``rule_sets`` is valid
    cdef Py_ssize_t capacity      # the capacity of the node table for which ``rule_sets`` is valid
    cdef list recent_fits         # cached filter results (``NodeFits`` or None), hashed by the Pod's requests; None until the first
    cdef dict limits_by_rules     # (the Pod index's generation, the rules of limits.pyx) -> ``Limits``
    cdef str reason               # why the cycle has last given up

    cdef inline object give_up(self, str reason):
        """Record why the Python cycle is needed, and return None."""
        self.reason = reason

    cdef inline object unless_reason(self, answer):
        """Return an answer of the ``CycleSource``, or give up if it is a reason."""
        return self.give_up(answer) if type(answer) is str else answer

    cdef inline int64_t gpu_need(self, PodInfo info) except -1:
        return 0 if self.gpus is None else self.gpus.need(info)

    cdef CachedRules rules_of(self, PodInfo info)
    cdef CachedRules rules_without_devices(self, PodInfo info)
    cdef FixedPlan plan_for(self, CachedRules rules, PodInfo info)
    cdef Demand required_demand(self, CachedRules rules, PodInfo info)
    cdef tuple limit_rules_of(self, PodInfo info)
    cdef Limits limits_for(self, tuple rules)
    cdef NodeFits node_fits_for(self, CachedRules rules, PodInfo info, Limits limits, bint must_compute)
