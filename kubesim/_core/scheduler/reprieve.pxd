# Declarations for reprieve.pyx, which selects the victims of a preemption: it removes all Pods of lower priority from a node, and then
# spares as many as possible. An array named ``*_W`` has one entry per resource column.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport RowChanges
from kubesim._core.scheduler.limits cimport Limits
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.availability cimport AvailabilityCache


cdef struct VictimStats:  # describes the victims on one node; nodes are compared by these fields in order, and the lowest wins
    int64_t violations     # the number of victims whose eviction violates a PodDisruptionBudget
    int64_t highest_priority
    int64_t priority_sum   # each priority is offset to be non-negative, so that fewer victims have a lower sum
    int64_t count
    int64_t negated_start  # the negated start time of the earliest victim with the highest priority


@cython.final
cdef class EvictablePods:
    cdef readonly object node_name
    cdef readonly list pods          # in the order in which they are considered for being spared
    # Where PodGroups matter: for each of ``pods``, the ``Victim`` that it stands for, and those of its Pods that are on this node.
    cdef list units, local_pods
    cdef bint spans_nodes            # a victim may have Pods on other nodes, so this snapshot serves only one search
    cdef Py_ssize_t row
    cdef Py_ssize_t violating_count  # this many Pods at the start of ``pods`` cannot be evicted without violating a PodDisruptionBudget
    cdef int64_t priority            # the preemptor's priority; all of ``pods`` have a lower one
    cdef int64_t built_at            # the change counter of ``EvictablePodsCache.changes`` when this was built
    cdef Py_ssize_t width            # the number of resource columns
    cdef int64_t *pod_fields         # for each Pod: its priority, its start time, and its ``width`` requests


@cython.final
cdef class EvictablePodsCache:
    cdef readonly AvailabilityCache availability  # the resources that each node has available to Pods of each priority
    cdef object budgets          # the PodDisruptionBudgets; has ``version()``, ``exist()`` and ``order(pods)``
    cdef object groups           # a ``GroupVictims``, or None in a version whose preemption ignores PodGroups
    cdef object version          # that of both, for which ``by_priority`` is valid
    cdef bint has_budgets
    cdef RowChanges changes      # when each row last changed, including the start times of its Pods
    cdef dict by_priority        # preemptor's priority -> a list with the ``EvictablePods`` (or None) of each row
    cdef int64_t layout_version  # the value of ``AvailabilityCache.layout_version`` for which ``by_priority`` is valid

    cdef list for_priority(self, int64_t priority)
    cdef EvictablePods pods_on(self, list pods_by_row, Py_ssize_t row, int64_t priority)


@cython.final
cdef class VictimSelector:
    cdef AvailabilityCache availability
    cdef Demand demand     # the preemptor's resource requests
    cdef int64_t gpu_need  # its GPU request in thousandths of a GPU, or 0 if individual GPUs need not be checked
    cdef Limits limits     # its filters that count other Pods, or None

    cdef int select(self, EvictablePods node_pods, const int64_t *available_W, VictimStats *stats, list victims) except -1
    cdef tuple victims_in(self, EvictablePods node_pods, const int64_t *available_W)


cdef inline bint is_better(const VictimStats *one, const VictimStats *other) noexcept:
    """Return whether a node with the victims ``one`` is strictly better for preemption than a node with the victims ``other``."""
    if one.violations != other.violations:
        return one.violations < other.violations
    if one.highest_priority != other.highest_priority:
        return one.highest_priority < other.highest_priority
    if one.priority_sum != other.priority_sum:
        return one.priority_sum < other.priority_sum
    if one.count != other.count:
        return one.count < other.count
    return one.negated_start < other.negated_start
