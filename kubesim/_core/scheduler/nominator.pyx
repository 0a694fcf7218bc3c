"""Track the nominated Pods. A Pod is nominated to a node when it has preempted Pods there and waits for them to terminate.

A ``PodInfo`` pairs a Pod with its parsed spec, ``facts``.

Upstream: pkg/scheduler/backend/queue/nominator.go.
"""

from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.limits cimport selects
from kubesim._core.scheduler.pods cimport PodInfo


cdef class Nominator(dict):
    """Maps the uid of each nominated Pod to its node's name. Operations are O(1) or O(the node's nominations)."""

    def __init__(self, table=None):
        self.table = table
        self.row_of = {} if table is None else table.row_of
        self.by_node, self.log, self.listeners = {}, ChangeLog(), []

    cpdef int add(self, PodInfo info, node_name) except -1:
        """Nominate a Pod to a node, in place of its earlier nomination."""
        if info is None:
            raise TypeError("expected a PodInfo, got None")
        self.remove(info.uid)
        if info.facts.demand is None and self.table is not None:  # the table has not seen this spec's resource requests yet
            self.table.demand(info.facts)  # makes the table add a column for each resource that the Pod requests
        self[info.uid] = node_name
        self.by_node.setdefault(node_name, {})[info.uid] = info
        return self.record_change(info, node_name)

    cpdef int remove(self, uid) except -1:
        """Drop the nomination of a Pod, if it has one."""
        node_name = (<dict> self).pop(uid, None)
        if node_name is None:
            return 0
        cdef dict pods = self.by_node[node_name]
        cdef PodInfo info = pods.pop(uid)
        if not pods:
            del self.by_node[node_name]
        return self.record_change(info, node_name)

    cdef int record_change(self, PodInfo info, node_name) except -1:
        self.version += 1
        if info.facts.has_pod_terms and self.table is not None:
            self.table.index_of_pods.add_nominated(info.facts.terms(info.namespace), 1 if info.uid in self else -1)
        row = self.row_of.get(node_name)
        if row is not None:
            self.log.append(row)
        for listener in self.listeners:
            listener(info, node_name)
        return 0

    cdef Py_ssize_t row_of_pod(self, uid) except -2:
        """Return the row that a Pod is nominated to, or -1."""
        node_name = (<dict> self).get(uid)
        return -1 if node_name is None else self.row_of.get(node_name, -1)

    def node_of(self, uid):
        """Return the node that a Pod is nominated to, or ""."""
        return (<dict> self).get(uid, "")

    def nomination(self, uid):
        """Return (``PodInfo``, node name) for a nominated Pod, or None."""
        node_name = (<dict> self).get(uid)
        return None if node_name is None else (self.by_node[node_name][uid], node_name)

    cpdef list on(self, node_name):
        """Return the Pods that are nominated to a node, the earliest nomination first."""
        cdef dict pods = self.by_node.get(node_name)
        return [] if pods is None else list(pods.values())

    def nodes(self):
        """Iterate over the names of the nodes that have a nominated Pod."""
        return iter(list(self.by_node))

    def rows_selected_by(self, namespaces, selector, int64_t priority, rows):
        """Return those of ``rows`` that have a nominated Pod of at least this priority which a ``Selector`` selects in ``namespaces``."""
        cdef PodInfo pod
        cdef list found = []
        names = self.table.names
        for row in rows:
            if any([pod.facts.priority >= priority and selects(namespaces, selector, pod) for pod in self.on(names[row])]):
                found.append(row)
        return found

    def nominated_ahead_of(self, PodInfo info not None, node_name):
        """Return the other Pods that are nominated to a node and have at least the priority of ``info``."""
        cdef PodInfo other
        cdef int64_t priority = info.facts.priority
        return [other for other in self.on(node_name) if other.uid != info.uid and other.facts.priority >= priority]
