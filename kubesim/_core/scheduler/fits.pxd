# Declarations for fits.pyx, which caches the result of the scheduler's filters and of preemption on every node. One ``NodeFits`` serves all
# Pods with the same resource requests, priority, allowed nodes and limits. A verdict is the result for one node, as a bit set; 0 means
# that the Pod fits. An array that ends in ``_N`` has an item per row.
cimport cython
from libc.stdint cimport int64_t, uint8_t, uint64_t

from kubesim._core.scheduler.limits cimport Limits
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.reprieve cimport EvictablePodsCache, VictimStats, VictimSelector
from kubesim._core.scheduler.availability cimport AvailableResources, AvailabilityCache
from kubesim._core.scheduler.scan cimport Step
from kubesim._core.scheduler.verdicts cimport Mask

cdef enum:  # The bits of a verdict. Bit i below AMOUNTS_MAX means that the node has too little of the i-th requested resource.
    AMOUNTS_MAX = 12
    TOO_MANY_PODS_BIT = 12  # the node has reached its limit of Pods
    NO_GPU_BIT = 13         # no GPU has enough free; set only if all other requests fit
    REASON_BITS = 14        # bits 0-13 are the filters' reasons; bits 14-27 are the reasons that remain after preemption
    UNRESOLVABLE_BIT = 28   # evicting Pods cannot help, for example because the Pod would not fit even on the empty node
    NO_VICTIMS_BIT = 29     # the node has no Pod of lower priority
    CANDIDATE_BIT = 30      # the Pod would fit after preemption
    EXCLUDED_BIT = 31       # the Pod's selector, node affinity or tolerations exclude the node, or the row has no node
    FIRST_LIMIT_BIT = 32    # the reasons of limits.pxd; again, those that remain after preemption are REASON_BITS higher
    VERDICT_BITS = 60


@cython.final
cdef class NodeFits(Step):
    # The request:
    cdef Mask mask                   # the nodes that the Pod's selector, node affinity and tolerations allow
    cdef Demand demand               # its resource requests
    cdef int64_t priority, gpu_need  # ``gpu_need`` is in thousandths of a GPU
    cdef bint preempts               # whether it may preempt
    cdef Limits limits               # its filters that count other Pods, or None
    # The verdicts:
    cdef int64_t layout_version           # the value of ``AvailabilityCache.layout_version`` for which the arrays were allocated
    cdef int64_t evaluated_at             # the clock of ``AvailabilityCache.changes`` at the last ``refresh``; -1 to evaluate all rows
    cdef int64_t limits_at, limits_version  # the clock of ``limits.changes``, and ``limits.version``, at that time
    cdef uint64_t[::1] verdict_N
    cdef uint64_t[::1] feasible  # the set of the rows whose verdict is 0
    cdef Py_ssize_t counts[VERDICT_BITS]  # for each bit, the number of rows that have it
    cdef Py_ssize_t feasible_count
    cdef bytes frozen                # ``frozen_verdicts``, for results to share; None once a verdict has changed
    # The preemption victims on each candidate node:
    cdef uint8_t[::1] has_stats_N     # whether the row's entry in ``victim_stats_N`` is up to date
    cdef VictimStats *victim_stats_N  # NULL until the first search
    cdef int64_t stats_at             # the clock of ``EvictablePodsCache.changes`` when stale entries were last invalidated

    cdef bint matches(self, Mask mask, Demand demand, int64_t priority, int64_t gpu_need, bint preempts, Limits limits) noexcept
    cdef void reset(self, Mask mask, Demand demand, int64_t priority, int64_t gpu_need, bint preempts, Limits limits) noexcept
    cdef int refresh(self, AvailabilityCache availability, AvailableResources available) except -1
    cdef int allocate(self, AvailabilityCache availability) except -1
    cdef int evaluate_row(self, AvailabilityCache availability, AvailableResources available, Py_ssize_t row) except -1
    cdef bytes frozen_verdicts(self)
    cdef bint is_resolvable(self, Py_ssize_t row) noexcept
    cdef Py_ssize_t resolvable_count(self) noexcept
    cdef Py_ssize_t resolvable_row(self, Py_ssize_t number) noexcept
    cdef Py_ssize_t best_candidate(
        self, EvictablePodsCache evictable, AvailableResources available, VictimSelector selector, Py_ssize_t start, Py_ssize_t wanted
    ) except -1
    cdef int invalidate_stats(self, EvictablePodsCache evictable) except -1


cdef uint64_t filter_reasons(
    AvailabilityCache availability, AvailableResources available, Py_ssize_t row, Demand demand, int64_t gpu_need
) except? 0xFFFFFFFF
