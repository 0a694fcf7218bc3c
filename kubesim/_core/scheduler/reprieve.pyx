"""Select the victims of a preemption on one node, for preemptors whose fit depends only on resource amounts and ``Limits``.

As upstream does, this first removes all Pods of lower priority from the node. It then *reprieves* (adds back) each Pod, the most important
first, if the preemptor still fits. The remaining Pods are the victims. The reference implementation is ``dry_runs.try_on_table``.
Upstream: plugins/defaultpreemption/default_preemption.go (SelectVictimsOnNode).

For example, a preemptor needs 4 of a node's 8 CPUs, which leaves 4 to spare. The Pods of lower priority request 3, 2 and 1 CPUs, in order
of importance. The first is reprieved, the second no longer fits and becomes the victim, and the third is reprieved.

A ``Demand`` is a Pod's requests as (column, amount) pairs. Array suffixes give the dimensions: K rows, and W resource columns. The column
at ``width - SLOTS_FROM_END`` counts *slots*, which is how many more Pods fit.
"""

cimport cython
from cpython.dict cimport PyDict_Values
from cpython.list cimport PyList_New, PyList_SET_ITEM
from cpython.mem cimport PyMem_Free, PyMem_Malloc
from cpython.object cimport PyObject
from cpython.ref cimport Py_INCREF
from libc.stdint cimport INT64_MIN, int64_t
from libc.string cimport memset

from kubesim._core.scheduler.availability cimport SLOTS_FROM_END, AvailabilityCache, add_demand
from kubesim._core.scheduler.changes cimport RowChanges
from kubesim._core.scheduler.constants cimport PRIORITY_OFFSET
from kubesim._core.scheduler.placement cimport COLUMNS_MAX, Demand
from kubesim._core.scheduler.pods cimport PodInfo

import numpy as np

from kubesim._core.api.memo import evict_if_full

cdef enum:  # the offsets within one Pod's part of ``EvictablePods.pod_fields``
    PRIORITY, START, REQUESTS

cdef enum:
    PRIORITIES_MAX = 16      # how many preemptor priorities are cached; shrinks to 1
    INSERTION_SORT_MAX = 48  # longer lists of Pods are sorted with ``list.sort``; shrinks to 1

cdef struct Rank:  # a Pod with its sort key
    int64_t priority
    int64_t start
    PyObject *pod

VICTIM_PRIORITY_OFFSET = PRIORITY_OFFSET  # for Python code


@cython.final
cdef class EvictablePods:
    """A snapshot of the Pods on one node whose priority is below a preemptor's. It is replaced, not updated, when they change."""

    def __dealloc__(self):
        PyMem_Free(self.pod_fields)


cdef EvictablePods new_evictable_pods(list pods, Py_ssize_t width):
    """Copy the priority, start time and requests of each Pod into one flat C array, so that selecting victims reads no Python objects."""
    cdef EvictablePods node_pods = EvictablePods.__new__(EvictablePods)
    cdef size_t size = len(pods) * (REQUESTS + width) * sizeof(int64_t)
    cdef PodInfo pod
    node_pods.pods, node_pods.width = pods, width
    node_pods.pod_fields = <int64_t *> PyMem_Malloc(size)
    if not node_pods.pod_fields:
        raise MemoryError()
    cdef int64_t *pod_fields = <int64_t *> memset(node_pods.pod_fields, 0, size)
    for pod in pods:
        pod_fields[PRIORITY], pod_fields[START] = pod.facts.priority, start_of(pod)
        add_demand(pod_fields + REQUESTS, width, pod.facts.demand, 1)
        pod_fields += REQUESTS + width
    return node_pods


cdef EvictablePods new_evictable_units(list units, dict on_row, Py_ssize_t width):
    """Like ``new_evictable_pods``, for ``Victim`` objects. A unit's first Pod on the node stands for it, with the requests of all there."""
    cdef PodInfo pod
    cdef Py_ssize_t position
    cdef list local_pods = [[pod for pod in unit.pods if pod.uid in on_row] for unit in units]
    cdef EvictablePods node_pods = new_evictable_pods([pods[0] for pods in local_pods], width)
    node_pods.units, node_pods.local_pods = units, local_pods
    for position in range(len(units)):
        node_pods.spans_nodes |= <bint> units[position].is_group
        for pod in local_pods[position][1:]:
            add_demand(node_pods.pod_fields + position * (REQUESTS + width) + REQUESTS, width, pod.facts.demand, 1)
    return node_pods


@cython.final
cdef class EvictablePodsCache:
    """Caches the ``EvictablePods`` of each node for each preemptor priority.

    Args:
        availability: The resources that are available on each node.
        budgets: The PodDisruptionBudgets, as a ``TrackedBudgets``.
        groups: The ``GroupVictims``, which ranks the victims on a node with members of PodGroups; None to ignore those.
    """

    def __init__(self, AvailabilityCache availability not None, budgets, groups):
        self.availability, self.budgets, self.groups, self.by_priority = availability, budgets, groups, {}

    cdef list for_priority(self, int64_t priority):
        """Return the per-row cache for a preemptor priority, to pass to ``pods_on``. Call ``AvailabilityCache.for_priority`` first."""
        if self.changes is None:
            table = self.availability.table
            logs = (table.node_log, table.pod_log, table.start_log, self.availability.nominator.log, self.budgets.log)
            self.changes = RowChanges(table, logs)
        self.changes.read_logs()
        version = self.budgets.version()
        if self.groups is not None:
            version += self.groups.begin_search()  # both numbers only grow
        if self.layout_version != self.availability.layout_version or version != self.version:
            # The node table's layout, the budgets' specs or the PodGroups have changed, so all entries are stale.
            self.has_budgets = self.budgets.exist()
            self.layout_version = self.availability.layout_version
            self.version = version
            self.by_priority.clear()
            self.changes.mark_all()
        cdef list pods_by_row = self.by_priority.get(priority)
        if pods_by_row is None:
            evict_if_full(self.by_priority, PRIORITIES_MAX)  # evicts entries if the cache is full
            pods_by_row = self.by_priority[priority] = [None] * self.availability.capacity
        return pods_by_row

    cdef EvictablePods pods_on(self, list pods_by_row, Py_ssize_t row, int64_t priority):
        """Return the evictable Pods of a row, from ``pods_by_row`` if that entry is up to date."""
        cdef EvictablePods node_pods = <EvictablePods> pods_by_row[row]
        cdef Py_ssize_t violating_count = 0
        if node_pods is not None and node_pods.built_at >= self.changes.changed_at[row] and not node_pods.spans_nodes:
            return node_pods
        cdef list pods = by_importance(PyDict_Values(self.availability.pods[row]), priority)
        if self.groups is not None and any([(<PodInfo> pod).facts.group for pod in pods]):
            on_row = self.availability.pods[row]
            node_pods = new_evictable_units(self.groups.order(on_row.values(), priority), on_row, self.availability.width)
        else:
            if self.has_budgets:
                pods, violating_count = self.budgets.order(pods)  # Pods whose eviction would violate a budget come first
            node_pods = new_evictable_pods(pods, self.availability.width)
        pods_by_row[row] = node_pods
        node_pods.node_name, node_pods.row, node_pods.priority = self.availability.names[row], row, priority
        node_pods.violating_count, node_pods.built_at = violating_count, self.changes.clock
        return node_pods

    def pods_on_rows(self, int64_t priority, rows):
        """Return the current ``EvictablePods`` of each of these rows. Raise IndexError for a row that is not in use."""
        self.availability.for_priority(priority, None)
        cdef list pods_by_row = self.for_priority(priority), found = []
        cdef Py_ssize_t row
        for row in rows:
            if not 0 <= row < len(self.availability.pods):
                raise IndexError(f"row {row} of {len(self.availability.pods)}")
            found.append(self.pods_on(pods_by_row, row, priority))
        return found


@cython.final
cdef class VictimSelector:
    """Selects victims for one preemptor. ``gpu_need`` is in thousandths of a GPU, or 0 if individual GPUs need not be checked."""

    def __init__(self, AvailabilityCache availability not None, Demand demand not None, int64_t gpu_need=0):
        self.availability, self.demand, self.gpu_need = availability, demand, gpu_need

    cdef int select(self, EvictablePods node_pods, const int64_t *available_W, VictimStats *stats, list victims) except -1:
        """Select the victims on one node. Write their statistics to ``stats``, and append them to ``victims`` unless that is None.

        ``available_W`` is what the node has available without its Pods of lower priority. The preemptor must fit into it.
        """
        cdef Demand demand = self.demand
        cdef int64_t spare[COLUMNS_MAX]  # what is left of each requested resource, with the preemptor and the reprieved Pods on the node
        cdef int64_t pod_slots_left = available_W[node_pods.width - SLOTS_FROM_END] - 1  # the preemptor takes one
        cdef bint is_reprieved
        cdef const int64_t *pod = node_pods.pod_fields
        cdef Py_ssize_t index, position
        cdef Py_ssize_t slots_field = REQUESTS + node_pods.width - SLOTS_FROM_END
        cdef ReprieveCheck check = ReprieveCheck(self, node_pods) if self.gpu_need or self.limits is not None else None
        for index in range(demand.size):
            spare[index] = available_W[demand.columns[index]] - demand.amounts[index]
        stats[0] = VictimStats(violations=0, highest_priority=INT64_MIN, priority_sum=0, count=0, negated_start=0)
        for position in range(len(node_pods.pods)):
            is_reprieved = pod_slots_left >= pod[slots_field] and fits(pod + REQUESTS, demand, spare)
            if is_reprieved and check is not None:
                is_reprieved = check.add_back([node_pods.pods[position]] if node_pods.units is None else node_pods.local_pods[position])
            if is_reprieved:
                pod_slots_left -= pod[slots_field]
                for index in range(demand.size):
                    spare[index] -= pod[REQUESTS + demand.columns[index]]
            elif node_pods.units is not None:
                count_unit(stats, node_pods.units[position], victims)
            else:
                count_victim(stats, pod[PRIORITY], pod[START])
                stats.violations += position < node_pods.violating_count
                if victims is not None:
                    victims.append(node_pods.pods[position])
            pod += REQUESTS + node_pods.width  # advance to the next Pod's fields
        return 0

    cdef tuple victims_in(self, EvictablePods node_pods, const int64_t *available_W):
        """Return the victims on one node, the most important first."""
        cdef VictimStats stats
        cdef list found = []
        self.select(node_pods, available_W, &stats, found)
        if node_pods.units is not None:
            found.sort(key=importance)
        elif node_pods.violating_count:  # the Pods that a PodDisruptionBudget protects were moved to the front
            found = by_importance(found, node_pods.priority)
        return tuple(found)

    def victims(self, EvictablePods node_pods not None, const int64_t[::1] available_W not None):
        """Return the victims on a node that ``measure`` found to be a candidate, the most important first."""
        check_width(node_pods, available_W.shape[0])
        return self.victims_in(node_pods, &available_W[0])

    def measure(self, list pods_by_node not None, const int64_t[:, :] available_KW not None):
        """Return the five fields of ``VictimStats`` for each node, as int64 (K, 5).

        ``available_KW`` has the resources that each node has available without its Pods of lower priority.

        A victim count of 0 means that the node is not a candidate. The first field is then -1 if the node has no Pod of lower priority, and
        otherwise has a bit set for each resource that would still be insufficient.
        """
        cdef Py_ssize_t k
        cdef int64_t why_no_candidate
        cdef EvictablePods node_pods
        if available_KW.shape[0] != len(pods_by_node) or available_KW.strides[1] != sizeof(int64_t):
            raise ValueError("available_KW: expected a contiguous row for each node")
        stats = np.zeros((len(pods_by_node), sizeof(VictimStats) // sizeof(int64_t)), np.int64)
        cdef int64_t[:, ::1] stats_K5 = stats
        for k in range(len(pods_by_node)):
            node_pods = <EvictablePods?> pods_by_node[k]
            check_width(node_pods, available_KW.shape[1])
            why_no_candidate = shortage_bits(self.demand, &available_KW[k, 0], node_pods.width) if node_pods.pods else -1
            if why_no_candidate:
                stats_K5[k, 0] = why_no_candidate
            else:  # a row of ``stats_K5`` has the memory layout of a ``VictimStats``
                self.select(node_pods, &available_KW[k, 0], <VictimStats *> &stats_K5[k, 0], None)
        return stats


cdef int check_width(EvictablePods node_pods, Py_ssize_t width) except -1:
    if node_pods.width != width:
        raise ValueError(f"the available resources have {width} columns; expected {node_pods.width}")
    return 0


cdef int64_t shortage_bits(Demand demand, const int64_t *available_W, Py_ssize_t width) noexcept:
    """Return a bit set of what is insufficient: bit 0 for the Pod limit, and bit i + 1 for the i-th resource of the demand."""
    cdef int64_t bits = available_W[width - SLOTS_FROM_END] < 1
    cdef Py_ssize_t index
    for index in range(demand.size):
        bits |= <int64_t> (demand.amounts[index] > available_W[demand.columns[index]]) << (index + 1)
    return bits


cdef inline bint fits(const int64_t *requests_W, Demand demand, const int64_t *spare) noexcept:
    cdef Py_ssize_t index
    for index in range(demand.size):
        if requests_W[demand.columns[index]] > spare[index]:
            return False
    return True


@cython.final
cdef class ReprieveCheck:
    """Checks a preemptor's individual GPUs and its limits on one node, while Pods are added back to it."""

    cdef VictimSelector selector
    cdef Py_ssize_t row
    cdef list nominated
    cdef list kept     # the Pods on the node so far; None if no GPUs are checked
    cdef list removed  # the Pods that matter to a limit and are still off the node; None without limits

    def __cinit__(self, VictimSelector selector not None, EvictablePods node_pods not None):
        self.selector, self.row = selector, node_pods.row
        self.nominated = selector.availability.nominated_on(self.row, node_pods.priority) or []
        if selector.gpu_need:
            self.kept = selector.availability.unpreemptable_on(self.row, node_pods.priority)
        if selector.limits is not None:
            self.removed = selector.limits.evictable_on(self.row, node_pods.priority)

    cdef bint add_back(self, list pods) except -1:
        """Put Pods back if the preemptor still fits with them, and return whether it does."""
        cdef list kept = self.kept, removed = self.removed
        if removed:
            removed = [pod for pod in removed if pod not in pods]
            if len(removed) < len(self.removed) and self.selector.limits.rejects(self.row, removed, self.nominated):
                return False
        if kept is not None:
            kept = kept + pods
            users = kept + self.nominated if self.nominated else kept
            if self.selector.availability.gpus.largest_with_pods(self.row, users) < self.selector.gpu_need:
                return False
        self.kept, self.removed = kept, removed
        return True


cdef inline void count_victim(VictimStats *stats, int64_t priority, int64_t start) noexcept:
    stats.priority_sum += priority + PRIORITY_OFFSET
    stats.count += 1
    if priority > stats.highest_priority or (priority == stats.highest_priority and -start > stats.negated_start):
        stats.highest_priority, stats.negated_start = priority, -start


cdef int count_unit(VictimStats *stats, unit, list victims) except -1:
    """Add the Pods of a ``Victim`` to ``stats``, and to ``victims`` unless that is None."""
    cdef PodInfo pod
    stats.violations += <int64_t> unit.violation_count
    for pod in unit.pods:
        count_victim(stats, pod.facts.priority, start_of(pod))
    if victims is not None:
        victims.extend(unit.pods)
    return 0


cpdef list by_importance(pods, int64_t priority):
    """Return the Pods below a priority, the more important first: higher priority, then earlier start, then the given order."""
    cdef PodInfo pod
    cdef Rank ranks[INSERTION_SORT_MAX]
    cdef Rank rank
    cdef list given = pods if type(pods) is list else list(pods)  # it keeps the Pods in ``ranks`` alive
    cdef Py_ssize_t index, place, count = 0
    for pod in given:  # a stable insertion sort, which allocates no sort keys
        if pod.facts.priority >= priority:
            continue
        if count == INSERTION_SORT_MAX:
            return sorted([pod for pod in given if pod.facts.priority < priority], key=importance)
        rank, place = Rank(pod.facts.priority, start_of(pod), <PyObject *> pod), count
        while place and is_more_important(&rank, &ranks[place - 1]):
            ranks[place] = ranks[place - 1]
            place -= 1
        ranks[place] = rank
        count += 1
    cdef list lower = PyList_New(count)
    for index in range(count):
        Py_INCREF(<object> ranks[index].pod)
        PyList_SET_ITEM(lower, index, <object> ranks[index].pod)
    return lower


def importance(PodInfo pod not None):
    """Return a key that sorts the more important Pod first: higher priority, then earlier start."""
    return -pod.facts.priority, pod.start_sort_key()


cdef inline bint is_more_important(const Rank *one, const Rank *other) noexcept:
    return one.priority > other.priority or (one.priority == other.priority and one.start < other.start)


cdef inline int64_t start_of(PodInfo pod) except -1:
    """Return ``pod.start_sort_key()``, without a call for a Pod of a trace."""
    return pod.start_seconds if pod.start_seconds >= 0 else pod.start_sort_key()
