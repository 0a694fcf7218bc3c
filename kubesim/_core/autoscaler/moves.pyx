"""Move Pods tentatively between the rows (nodes) of a node table, so that an autoscaler can simulate adding or removing nodes.

Moves are *deferred* in the table's undo log: at first they update only the node's used resources. ``log.complete()`` applies the rest,
such as the Pod's labels and ports, when a scheduler filter needs it. A ``Search`` is an ordered set of candidate rows.
The reference implementation is in tests/autoscaler/test_search.py.
"""

from kubesim._core.autoscaler.records cimport NodeBase, PodBase
from kubesim._core.autoscaler.search cimport Search
from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.undo cimport UndoLog
from kubesim._core.scheduler.verdicts cimport Mask

from functools import partial


cdef class Moves:
    """Moves Pods between rows, and finds the first row on which a Pod fits. ``filters`` is the autoscaler's ``Filters``."""

    cdef UndoLog log
    cdef ChangeLog node_log  # the changes to Nodes; a cached mask is up to date if it has read this log to its end
    cdef object filters, index_of_pods  # ``index_of_pods.counts_by_term`` is empty if no Pod on a node has affinity terms
    cdef object add_in_full, remove_in_full  # the undo log calls these to complete a deferred move

    def __init__(self, table, filters):
        self.log = table.undo_log
        self.node_log = table.node_log
        self.index_of_pods = table.index_of_pods
        self.filters = filters
        self.add_in_full = partial(add_pod, table)
        self.remove_in_full = partial(remove_pod, table)

    def mark(self):
        """Return the current position in the undo log."""
        return len(self.log.changes)

    def undo(self, Py_ssize_t mark):
        """Revert the changes made since ``mark``."""
        self.log.undo(mark)

    cpdef place(self, PodBase pod, Py_ssize_t row):
        """Put a Pod on a row."""
        self.log.defer(self.add_in_full, pod, row, (<PodBase?> pod).demand, 1)
        if pod.facts.has_pod_terms:  # its anti-affinity can affect other Pods, whose filters must therefore see it
            self.log.complete()

    def remove_pods(self, pods, Py_ssize_t row):
        """Remove Pods from their row."""
        for pod in pods:
            self.log.defer(self.remove_in_full, pod, row, (<PodBase?> pod).demand, -1)

    def movable(self, NodeBase node not None):
        """Return the Pods that would have to leave a node: its own, and those that ``place`` has put there."""
        return [*node.movable.values(), *self.log.arrivals.get(node.row, ())]

    cpdef Py_ssize_t find(self, PodBase pod, Search search) except -2:
        """Return the first row of a search where a Pod passes all filters, or -1."""
        if pod is None or search is None:
            raise TypeError("expected a Pod and a search")
        # Fast path: the Pod's cached mask of allowed rows is up to date, and no Pod on a node has affinity terms.
        if pod.mask is not None and pod.mask.position == self.node_log.end and not self.index_of_pods.counts_by_term:
            return search.first(pod, pod.mask, pod.demand)
        mask = self.filters.plain_mask(pod)  # None unless only resources, selectors and taints decide where the Pod fits
        if mask is not None:
            return search.find(pod, mask)
        # Slow path: run all filters, unless no row has enough free resources anyway.
        if self.filters.amounts_must_fit and not search.has_resources_for(pod):
            return -1
        return search.find(pod, Mask(self.feasible_N(pod)), False)

    cpdef feasible_N(self, PodBase pod):
        """Return the rows where a Pod passes all filters: a bool array (row_count,)."""
        self.log.complete()
        return self.filters.feasible_N(pod)

    def place_until_stuck(self, pods, Search search not None):
        """Place Pods in order until one fits on no row of the search. Return that Pod, or None if all were placed."""
        for pod in pods:
            if self.fit(pod, search) < 0:
                return pod
        return None

    cpdef Py_ssize_t fit(self, PodBase pod, Search search) except -2:
        """Place a Pod on the row that ``find`` returns, and return that row."""
        cdef Py_ssize_t row = self.find(pod, search)
        if row >= 0:
            self.place(pod, row)
        return row


def add_pod(table, pod, row):
    """Add an unbound copy of a Pod, as its controller would recreate it, to a row. Return the function that reverts this."""
    info = pod.unbound_info()
    table.add_pod(info, table.names[row])
    return partial(table.remove_pod, info)


def remove_pod(table, pod, row):
    """Remove a Pod from a row; return the function that reverts this."""
    info = table.pods[row][pod.uid]
    table.remove_pod(info)
    return partial(table.add_pod, info, table.names[row])
