"""Move Pods tentatively between nodes, so that an autoscaler can simulate adding or removing nodes. A typical use::

    mark = moves.mark()
    moves.remove_pods(pods, row)                    # empty a node
    stuck = moves.place_until_stuck(pods, search)   # a ``Search`` is an ordered set of rows to try
    moves.undo(mark)

Most moves are undone before any scheduler filter needs their details. So a move is *deferred*: at first it updates only the node's used
resources. ``log.complete()`` applies the rest, such as the Pod's labels and ports, when a filter needs it.

The reference implementation is in tests/autoscaler/test_search.py.
"""

from kubesim._core.autoscaler.records cimport NodeBase, PodBase
from kubesim._core.autoscaler.search cimport Search
from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.reading cimport DEVICES
from kubesim._core.scheduler.undo cimport UndoLog
from kubesim._core.scheduler.verdicts cimport Mask

from functools import partial


cdef class Moves:
    """Moves Pods between the rows of the node table ``table``, and finds where a Pod fits. ``filters`` is the autoscaler's ``Filters``."""

    cdef UndoLog log
    cdef ChangeLog node_log  # the log of changes to Nodes
    cdef object filters
    cdef object index_of_pods  # the scheduler's index of the Pods on nodes
    cdef object add_in_full, remove_in_full  # the undo log calls these to complete a deferred move

    def __init__(self, table, filters):
        self.log = table.undo_log
        self.node_log = table.node_log
        self.index_of_pods = table.index_of_pods
        self.filters = filters
        self.add_in_full = partial(add_pod, table, filters)
        self.remove_in_full = partial(remove_pod, table, filters)

    def mark(self):
        """Return the current position in the undo log."""
        return len(self.log.changes)

    def undo(self, Py_ssize_t mark):
        """Revert the changes made since ``mark``."""
        self.log.undo(mark)

    cpdef place(self, PodBase pod, Py_ssize_t row):
        """Put a Pod on a row."""
        self.log.defer(self.add_in_full, pod, row, (<PodBase?> pod).demand, 1)  # adds (+1) the Pod's requests to the row
        if pod.facts.has_pod_terms:  # its anti-affinity can affect other Pods, whose filters must therefore see it
            self.log.complete()

    def remove_pods(self, pods, Py_ssize_t row):
        """Remove Pods from their row."""
        for pod in pods:
            self.log.defer(self.remove_in_full, pod, row, (<PodBase?> pod).demand, -1)  # subtracts (-1) the Pod's requests

    def movable(self, NodeBase node not None):
        """Return the Pods that would have to leave a node: its own, and those that ``place`` has put there."""
        return [*node.movable.values(), *self.log.added_pods_by_row.get(node.row, ())]

    cpdef Py_ssize_t find(self, PodBase pod, Search search) except -2:
        """Return the first row of a search where a Pod passes all filters, or -1."""
        if pod is None or search is None:
            raise TypeError("expected a Pod and a search")
        # A mask marks the rows that a Pod's selectors and tolerations allow. The Pod's cached mask is enough if no Node has changed since
        # it was computed, and no Pod on a node has affinity terms (``counts_by_term`` is empty).
        cdef bint has_current_mask = pod.mask is not None and pod.mask.position == self.node_log.end
        if has_current_mask and not self.index_of_pods.counts_by_term:
            return search.first(pod, pod.mask, pod.demand)  # the C-level form of ``search.find``
        mask = self.filters.node_rule_verdicts(pod)  # None unless only resources, selectors and taints decide where the Pod fits
        if mask is not None:
            return search.find(pod, mask)
        # Slow path: run all filters, unless no row has enough free resources anyway. Devices may serve one that a row lacks.
        if self.filters.checks_all_resources and not pod.facts.features & DEVICES and not search.has_resources_for(pod):
            return -1
        return search.find(pod, Mask(self.feasible_N(pod)), checks_amounts=False)  # resources are up to the filters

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


def add_pod(table, filters, pod, row):
    """Add an unbound copy of a Pod, as its controller would recreate it, to a row. Return the function that reverts this."""
    info = pod.unbound_info()
    table.add_pod(info, table.names[row])
    undo = partial(table.remove_pod, info)
    if info.facts.features & DEVICES and pod.is_movable:
        return partial(undo_both, filters.claim_moves().allocate(info, row), undo)
    return undo


def remove_pod(table, filters, pod, row):
    """Remove a Pod from a row; return the function that reverts this."""
    info = table.pods[row][pod.uid]
    table.remove_pod(info)
    undo = partial(table.add_pod, info, table.names[row])
    if info.facts.features & DEVICES:
        return partial(undo_both, filters.claim_moves().release(info), undo)
    return undo


def undo_both(undo_claims, undo_pod):
    undo_claims()
    undo_pod()
