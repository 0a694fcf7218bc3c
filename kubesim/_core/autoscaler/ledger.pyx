"""What a node autoscaler does for every change of a Pod: keep it in its view, and decide whether to look again.

``NodeTable.check`` verifies the table, and tests/autoscaler/test_search.py the columns.
"""

from libc.stdint cimport int64_t

from kubesim._core.autoscaler.records cimport DELETING, Host, Movable, Tally


cdef class Ledger:
    """The base of ``View``, which defines ``_examine`` and ``_drop_stand_in``: where each Pod is."""

    def __init__(self, table, Tally columns not None, int64_t priority_min, bint counts_nominated):
        self.table, self.residents, self.columns = table, table.residents, columns
        self.priority_min, self.counts_nominated = priority_min, counts_nominated
        self.nodes, self.pods, self.pending, self.homeless, self.undisruptable = {}, {}, {}, {}, set()

    cpdef int put_pod(self, Movable pod, node_name, bint is_unschedulable, nominated, int64_t now_ns) except -1:
        """Add a Pod, or replace it by its new state."""
        cdef Movable old = self.pods.get((<Movable?> pod).uid)
        if old is not None:
            pod.hint, pod.order = old.hint, pod.order[:2] + old.order[2:]
            self.remove_pod(pod.uid, now_ns)
        self.pods[pod.uid] = pod
        self.version += 1
        if pod.mask is None or not pod.is_unguarded:
            self._examine(pod)
        if pod.facts.priority < self.priority_min:
            return 0
        name = node_name or (nominated if self.counts_nominated else "")
        if name in self.nodes:
            self.enter(pod, self.nodes[name], now_ns)
        elif name:
            self.homeless.setdefault(name, {})[pod.uid] = pod
        elif is_unschedulable and not nominated and pod.moves:
            self.pending[pod.uid] = pod
        return 0

    cpdef int remove_pod(self, uid, int64_t now_ns) except -1:
        """Forget a Pod; an unknown one is ignored."""
        cdef Movable pod = self.pods.pop(uid, None)
        if pod is None:
            return 0
        self.version += 1
        self.undisruptable.discard(uid)
        if pod.node is not None:
            self.leave(pod, now_ns)
        elif self.pending.pop(uid, None) is None and self.homeless:
            self.homeless = {name: pods for name, pods in self.homeless.items() if pods.pop(uid, None) is None or pods}
        return 0

    def _house(self, Host node not None, int64_t now_ns):
        """Put on a node the Pods that were bound to it while it was not known."""
        for pod in self.homeless.pop(node.name, {}).values():
            self.enter(pod, node, now_ns)

    def _unhouse(self, Host node not None):
        """Undo ``_house``, for all Pods of the node."""
        for pod in list(node.pods.values()):
            self.leave(pod, 0)
            self.homeless.setdefault(node.name, {})[pod.uid] = pod

    cdef int enter(self, Movable pod, Host node, int64_t now_ns) except -1:
        if not pod.moves and node.expected:
            self._drop_stand_in(pod, node)
        pod.node, node.pods[pod.uid] = node, pod
        if has_only_amounts(pod):
            self.residents.enter(pod.info, node.row)
        else:
            self.table.add_pod(pod.info, node.name)
        if pod.moves:
            node.movable[pod.uid] = pod
            self.columns.count(node, pod, 1, now_ns)
        return 0

    cdef int leave(self, Movable pod, int64_t now_ns) except -1:
        cdef Host node = pod.node
        pod.node = None
        del node.pods[pod.uid]
        if has_only_amounts(pod):
            self.residents.leave(pod.info)
        else:
            self.table.remove_pod(pod.info)
        if pod.moves:
            del node.movable[pod.uid]
            self.columns.count(node, pod, -1, now_ns)
        return 0


cdef inline bint has_only_amounts(Movable pod) except -1:
    """Whether ``Residents`` records all that the table keeps of a Pod."""
    return pod.facts.demand is not None and not (pod.facts.host_ports or pod.facts.volume_count or pod.facts.claims)


cdef class Follower:
    """The base of ``Autoscaler``, which documents it and defines ``wake``."""

    def __init__(self, Ledger view not None, fleet):
        self.view, self.kernel, self.history, self.drains, self.ready_ns = view, fleet.kernel, fleet.history, fleet.drains, fleet.ready_ns
        self.changed_ns, self.told, self.pending_ns = fleet.kernel.now_ns, {}, {}

    cpdef pod_changed(self, Movable pod, node_name, bint is_unschedulable=False, nominated=""):
        """A Pod was added or changed. ``node_name`` is "" while it is not bound."""
        cdef int64_t now_ns = self.kernel.now_ns
        cdef Movable old = self.view.pods.get((<Movable?> pod).uid)
        if pod.moves and old is None:
            self.arrived()
        elif old is not None and old.moves and not pod.moves:
            self.left(old, pod.is_disrupted)
        if node_name and (old is None or old.node is None):
            self.occupancy_changed(now_ns)
        self.view.put_pod(pod, node_name, is_unschedulable, nominated, now_ns)
        cdef bint is_pending = pod.uid in self.view.pending, is_new = is_pending and pod.uid not in self.pending_ns
        if is_new:
            self.pending_ns[pod.uid] = now_ns
        elif node_name and (since_ns := self.pending_ns.pop(pod.uid, None)) and self.ready_ns.get(node_name, 0) >= since_ns:
            self.history.waits_ns.append(now_ns - since_ns)
        self.notify(now_ns, is_pending, is_new)

    cpdef pod_removed(self, uid, bint is_disrupted=False):
        """A Pod has ended or was deleted. One that was preempted or evicted comes back, and is no change of the workload."""
        cdef int64_t now_ns = self.kernel.now_ns
        cdef Movable old = self.view.pods.get(uid)
        if old is not None:
            if old.moves:
                self.left(old, is_disrupted)
            self.occupancy_changed(now_ns)
            self.view.remove_pod(uid, now_ns)
            self.pending_ns.pop(uid, None)
            self.told.pop(uid, None)
            self.notify(now_ns, False, False)

    def changed(self, bint has_new_pod=False):
        """Anything else changed that a decision may depend on."""
        self.notify(self.kernel.now_ns, True, has_new_pod)

    cpdef occupancy_changed(self, int64_t now_ns):
        """A Pod was bound or is gone, or a node came, became ready or goes."""
        self.occupancy_version += 1
        self.occupancy_ns = now_ns

    cdef int arrived(self) except -1:
        """A replacement may be reported before the Pod that it replaces is reported as gone, so draining nodes excuse it too."""
        if self.owed_count > 0 or self.drains:
            self.owed_count -= 1
            return 0
        self.owed_count = 0
        return self.restart()

    cdef int left(self, Movable pod, bint is_disrupted) except -1:
        if is_disrupted or (pod.node is not None and self.view.columns.phase[pod.node.row] == DELETING):
            self.owed_count += 1
            return 0
        return self.restart()

    cdef int restart(self) except -1:
        if self.history.has_acted:
            self.history.restart()
        return 0

    cdef int notify(self, int64_t now_ns, bint wakes, bint has_new_pod) except -1:
        self.changed_ns = now_ns
        for drain in self.drains.values():
            drain.wake()
        if wakes or not self.is_awake:
            self.wake(has_new_pod)
            self.is_awake = True
        return 0
