"""The compiled part of adding a Pod to a row (node) of the node table, and of removing it.

The node table is the scheduler's cache of nodes. This code runs for every bound Pod. The reference implementation is ``NodeTable.check``,
which rebuilds the rows from the API objects.

``info`` is a parsed Pod, and ``info.facts`` its parsed spec. For label selectors, Pods are counted in *groups*: a ``LabelGroup`` has the
Pods with the same namespace, labels and terminating state, and lists the *counters* of the selectors that match them.
"""

from libc.stdint cimport INT32_MAX, INT32_MIN, int64_t
from libc.string cimport memset

from kubesim._core.scheduler.counts cimport Counts, LabelGroup
from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.pods cimport PodInfo

import numpy as np

from kubesim._core.api.memo import evict_if_full

cdef enum:
    GROUP_CACHE_SIZE = 31  # the number of entries in the cache of recently used groups; shrinks to 1
    PRIORITIES_MAX = 64    # the number of priorities whose ``LowerPods`` are kept; shrinks to 1


cdef class LowerPods:
    """What preemption could free on each row for Pods of one priority. Once a row has been read, it is kept up to date."""

    def __init__(self, int64_t priority, Rows rows not None):
        self.priority = priority
        self.sums_NW = np.full((rows.count_N.shape[0], 1 + rows.column_count), -1, np.int64)


cdef inline bint has_shape_of(LowerPods lower, Rows rows) noexcept:
    return lower.sums_NW.shape[0] == rows.count_N.shape[0] and lower.sums_NW.shape[1] == 1 + rows.column_count


cdef inline void add_to_sums(int64_t *sums_W, Demand demand, int sign) noexcept:
    cdef Py_ssize_t index
    sums_W[0] += sign
    for index in range(demand.size):
        sums_W[1 + demand.columns[index]] += sign * demand.amounts[index]


cdef inline tuple terms_of(PodInfo info):
    """Return a Pod's affinity terms, without a Python call if they are cached."""
    namespace, terms = info.facts.cached_terms
    return terms if namespace == info.namespace else info.facts.terms(info.namespace)


def check_countable(PodInfo info not None):
    """Raise for a malformed Pod that would fail halfway through being counted. Its counts are keyed by the parts that this reads."""
    labels = info._obj["metadata"].get("labels")
    if labels and not is_flat_dict(labels):
        raise ValueError('expected a dict of strings as metadata.labels, such as {"app": "web"}')
    if not isinstance(info.node_name, str):
        raise ValueError("expected the name of a node as spec.nodeName")
    hash(info.namespace)
    hash(info.uid)
    hash(info.facts.group)
    hash(info.facts.claims)
    if info.facts.has_pod_terms and info.facts.cached_terms[0] != info.namespace:
        unchecked = info.facts.cached_terms
        try:
            hash(info.facts.terms(info.namespace))
        except ValueError:  # an invalid selector, which InterPodAffinity reports as upstream does
            pass
        except TypeError:
            info.facts.cached_terms = unchecked  # so that the next Pod of this spec is refused too
            raise


cdef bint is_flat_dict(value) except -1:
    if not isinstance(value, dict):
        return False
    for item in (<dict> value).values():
        if isinstance(item, (dict, list)):
            return False
    return True


cdef class PodAccounting:
    """Updates a table's used resources, Pods, priority counts, label index and change log. The table itself handles ports and volumes."""

    def __init__(self, table):
        self.rows, self.pods, self.priorities, self.log = table.rows, table.pods, table.priorities, table.pod_log
        self.index, self.groups = table.index_of_pods, table.index_of_pods.groups
        self.group_cache = [None] * (2 * GROUP_CACHE_SIZE)
        self.lower_pods = {}

    cpdef int add_to_row(self, PodInfo info, Py_ssize_t row) except -1:
        """Add a Pod to a row. Its requests by table column, ``info.facts.demand``, must have been computed."""
        if info.facts.has_pod_terms:
            terms_of(info)  # raises for an invalid selector, before anything has changed
        info.row = row
        key = info.group_key()
        if key is not self.last_key and key != self.last_key:
            self.last_key = key
        info.indexed_group_key = self.last_key
        (<dict> self.pods[row])[info.uid] = info
        return self.update_counts(info, 1)

    cpdef int remove_from_row(self, PodInfo info) except -1:
        """Remove a Pod from its row. Raise KeyError if it is not there."""
        if info.row < 0:
            raise KeyError(info.uid)
        del (<dict> self.pods[info.row])[info.uid]
        self.update_counts(info, -1)
        info.row = -1
        return 0

    cpdef bint has_pods_below(self, int64_t priority) except -1:
        """Return whether any Pod on a node has a lower priority."""
        return self.priorities.size > 0 and self.priorities.entries[0].row < priority

    cdef const int64_t *sums_below(self, int64_t priority, Py_ssize_t row) except NULL:
        """Return the number of a row's Pods of lower priority, followed by their requests. It is valid until the next call."""
        cdef LowerPods lower = self.lower_pods.get(priority)
        cdef PodInfo pod
        if lower is None or not has_shape_of(lower, self.rows):
            evict_if_full(self.lower_pods, PRIORITIES_MAX)
            lower = self.lower_pods[priority] = LowerPods(priority, self.rows)
        cdef int64_t *sums_W = &lower.sums_NW[row, 0]
        if sums_W[0] < 0:
            memset(sums_W, 0, lower.sums_NW.shape[1] * sizeof(int64_t))
            for pod in (<dict> self.pods[row]).values():
                if pod.facts.priority < priority:
                    add_to_sums(sums_W, pod.facts.demand, 1)
        return sums_W

    cdef LabelGroup group_of(self, key):
        """Return the ``LabelGroup`` of the Pods with this namespace and these labels, or None.

        Recent keys are looked up by address, to avoid hashing the labels. A cached group is valid for as long as it has Pods.
        """
        cdef size_t position = 2 * (<size_t> <void *> key % GROUP_CACHE_SIZE)  # the list alternates between keys and their groups
        cdef LabelGroup group = <LabelGroup> self.group_cache[position + 1]
        if self.group_cache[position] is not key or group is None or not group.size:
            group = self.groups.get(key)
            self.group_cache[position], self.group_cache[position + 1] = key, group
        return group

    cdef int update_counts(self, PodInfo info, int sign) except -1:
        """Add a Pod to all counts (``sign=1``), or subtract it (``sign=-1``)."""
        cdef LabelGroup group = self.group_of(info.indexed_group_key)
        cdef LowerPods lower
        self.rows.add_usage(info.row, <Demand?> info.facts.demand, sign)
        if self.lower_pods:
            for lower in self.lower_pods.values():  # the table only grows, so one of another shape is never read again
                if info.facts.priority < lower.priority and has_shape_of(lower, self.rows) and lower.sums_NW[info.row, 0] >= 0:
                    add_to_sums(&lower.sums_NW[info.row, 0], info.facts.demand, sign)
        # Two cases need the slower Python index: the Pod has affinity terms, or its group appears or disappears while counters exist.
        if info.facts.has_pod_terms or ((group is None or (sign < 0 and group.size == 1)) and self.index.has_counters):
            terms = terms_of(info) if info.facts.has_pod_terms else ()
            self.index.add(info.row, info.indexed_group_key, terms, sign)
        else:
            if group is None:
                group = self.groups[info.indexed_group_key] = LabelGroup()
            group.add(info.row, sign)
            for counter in group.counters:
                (<Counts> counter).add(info.row, sign)
            if not group.size:
                del self.groups[info.indexed_group_key]
        self.priorities.add(min(max(info.facts.priority, INT32_MIN), INT32_MAX), sign)  # the range that the API allows
        return self.log.append(info.row)
