"""The compiled base classes that handle every Pod change for a node autoscaler.

``ViewBase`` records which node each Pod is on. ``AutoscalerBase`` updates it, and wakes the autoscaler when a change may affect a decision.
A *movable* Pod is one that would need another node if its node were removed; a DaemonSet's Pod, for example, is not movable. The movable
Pods make up the *workload*. ``pod.info`` is the scheduler's record of a Pod, ``pod.facts`` is the parsed Pod spec, and ``node.row`` is the
node's index in the node table. The arguments ``node_name`` and ``nominated`` name the node that a Pod is bound or nominated to, or are "".

``NodeTable.check`` verifies the node table, and tests/autoscaler/test_search.py verifies the per-node columns.
"""

from libc.stdint cimport int64_t

from kubesim._core.autoscaler.records cimport DELETING, NodeBase, PodBase, ColumnsBase


cdef class ViewBase:
    """Tracks the node of each Pod. The subclass ``View`` is the autoscaler's model of the cluster.

    The subclass defines ``_classify_pod`` and ``_drop_placeholder_of``, which are called from here.

    Args:
        table: The node table, which the scheduler's filters read.
        columns: The autoscaler's per-node arrays, such as the number of movable Pods.
        priority_min: Pods of a lower priority use no resources and never count as pending.
        counts_nominated: Whether a Pod that is nominated to a node uses resources there.
    """

    def __init__(self, table, ColumnsBase columns not None, int64_t priority_min, bint counts_nominated):
        self.table, self.pod_accounting, self.columns = table, table.pod_accounting, columns
        self.priority_min, self.counts_nominated = priority_min, counts_nominated
        self.nodes, self.pods, self.pending, self.pods_of_unknown_nodes, self.do_not_disrupt_uids = {}, {}, {}, {}, set()

    cpdef int put_pod(self, PodBase pod, node_name, bint is_unschedulable, nominated, int64_t now_ns) except -1:
        """Add a Pod, or replace it by its new state."""
        cdef PodBase old = self.pods.get((<PodBase?> pod).uid)  # the checked cast raises TypeError for None
        if old is not None:
            pod.last_fit_row = old.last_fit_row  # the node on which the Pod last fitted
            # The sort key is (-cpu, -memory, creation time, sequence number). Keep the last two.
            pod.order = pod.order[:2] + old.order[2:]
            self.remove_pod(pod.uid, now_ns)
        self.pods[pod.uid] = pod
        self.version += 1
        if pod.mask is None or not pod.is_freely_evictable:
            self._classify_pod(pod)  # finds the nodes that the Pod is allowed on (its ``mask``), and whether it may be evicted
        if pod.facts.priority < self.priority_min:
            return 0
        name = node_name or (nominated if self.counts_nominated else "")
        if name in self.nodes:
            self.add_to_node(pod, self.nodes[name], now_ns)
        elif name:
            self.pods_of_unknown_nodes.setdefault(name, {})[pod.uid] = pod
        elif is_unschedulable and not nominated and pod.is_movable:
            self.pending[pod.uid] = pod
        return 0

    cpdef int remove_pod(self, uid, int64_t now_ns) except -1:
        """Forget a Pod; an unknown one is ignored."""
        cdef PodBase pod = self.pods.pop(uid, None)
        if pod is None:
            return 0
        self.version += 1
        self.do_not_disrupt_uids.discard(uid)
        if pod.node is not None:
            self.remove_from_node(pod, now_ns)
        elif self.pending.pop(uid, None) is None and self.pods_of_unknown_nodes:
            # Remove the Pod from whichever unknown node has it, and drop that node's entry if it is now empty.
            self.pods_of_unknown_nodes = {
                name: pods for name, pods in self.pods_of_unknown_nodes.items() if pods.pop(uid, None) is None or pods
            }
        return 0

    def _attach_pods(self, NodeBase node not None, int64_t now_ns):
        """Add to a new node the Pods that were bound to it before the node was known."""
        for pod in self.pods_of_unknown_nodes.pop(node.name, {}).values():
            self.add_to_node(pod, node, now_ns)

    def _detach_pods(self, NodeBase node not None):
        """Remove all Pods from a node, and keep them aside in case the node appears again."""
        for pod in list(node.pods.values()):
            self.remove_from_node(pod, now_ns=0)  # resets the time at which the node's Pods last changed
            self.pods_of_unknown_nodes.setdefault(node.name, {})[pod.uid] = pod

    cdef int add_to_node(self, PodBase pod, NodeBase node, int64_t now_ns) except -1:
        """Record that a Pod is on a node, and count its requests there."""
        # A newly launched node has placeholders for its DaemonSet and static Pods. The real Pod replaces its placeholder.
        if not pod.is_movable and node.placeholder_pods:
            self._drop_placeholder_of(pod, node)
        pod.node = node
        node.pods[pod.uid] = pod
        if has_only_resource_requests(pod):
            self.pod_accounting.add_to_row(pod.info, node.row)
        else:
            self.table.add_pod(pod.info, node.name)
        if pod.is_movable:
            node.movable[pod.uid] = pod
            self.columns.count(node, pod, sign=1, now_ns=now_ns)
        return 0

    cdef int remove_from_node(self, PodBase pod, int64_t now_ns) except -1:
        """Undo ``add_to_node``."""
        cdef NodeBase node = pod.node
        pod.node = None
        del node.pods[pod.uid]
        if has_only_resource_requests(pod):
            self.pod_accounting.remove_from_row(pod.info)
        else:
            self.table.remove_pod(pod.info)
        if pod.is_movable:
            del node.movable[pod.uid]
            self.columns.count(node, pod, sign=-1, now_ns=now_ns)
        return 0


cdef inline bint has_only_resource_requests(PodBase pod) except -1:
    """Return whether a Pod has no host ports, volumes or claims, so that ``pod_accounting``, the table's compiled fast path, can count it.

    The fast path also needs ``facts.demand``: the Pod's requests by column of the node table, which is None until the table computes them.
    """
    return pod.facts.demand is not None and not (pod.facts.host_ports or pod.facts.volume_count or pod.facts.claims)


cdef class AutoscalerBase:
    """Receives Pod changes. The subclass ``Autoscaler`` defines ``wake``, which schedules a run of the autoscaler.

    Args:
        view: The autoscaler's model of the cluster.
        fleet: Launches, drains and removes the machines.
    """

    def __init__(self, ViewBase view not None, fleet):
        self.view = view
        self.kernel = fleet.kernel  # the simulation's event loop and clock
        self.history = fleet.history  # the record of node launches and removals
        self.drains = fleet.drains  # node name -> its drain in progress; shared with the fleet
        self.ready_ns = fleet.ready_ns  # node name -> when it became ready; shared with the fleet
        self.changed_ns = fleet.kernel.now_ns  # the time of the last change
        self.last_event_messages = {}  # Pod uid or node name -> the message of its last Event, to suppress repeats
        self.pending_ns = {}  # Pod uid -> the time since which it has been pending

    cpdef pod_changed(self, PodBase pod, node_name, bint is_unschedulable=False, nominated=""):
        """Handle a Pod that was added or changed. ``node_name`` is "" while it is not bound."""
        cdef int64_t now_ns = self.kernel.now_ns
        cdef PodBase old = self.view.pods.get((<PodBase?> pod).uid)
        if pod.is_movable and old is None:
            self.on_workload_pod_added()
        elif old is not None and old.is_movable and not pod.is_movable:
            self.on_workload_pod_removed(old, pod.is_disrupted)
        if node_name and (old is None or old.node is None):
            self.occupancy_changed(now_ns)
        self.view.put_pod(pod, node_name, is_unschedulable, nominated, now_ns)
        cdef bint is_pending = pod.uid in self.view.pending
        cdef bint is_new = is_pending and pod.uid not in self.pending_ns
        if is_new:
            self.pending_ns[pod.uid] = now_ns
        elif node_name:
            since_ns = self.pending_ns.pop(pod.uid, None)
            if since_ns and self.ready_ns.get(node_name, 0) >= since_ns:  # the Pod had to wait for this node to become ready
                self.history.waits_ns.append(now_ns - since_ns)
        self.notify(now_ns, force_wake=is_pending, has_new_pod=is_new)

    cpdef pod_removed(self, uid, bint is_disrupted=False):
        """Handle a Pod that ended or was deleted. ``is_disrupted`` means preempted or evicted, so a replacement is expected."""
        cdef int64_t now_ns = self.kernel.now_ns
        cdef PodBase old = self.view.pods.get(uid)
        if old is not None:
            if old.is_movable:
                self.on_workload_pod_removed(old, is_disrupted)
            self.occupancy_changed(now_ns)
            self.view.remove_pod(uid, now_ns)
            self.pending_ns.pop(uid, None)
            self.last_event_messages.pop(uid, None)
            self.notify(now_ns, force_wake=False, has_new_pod=False)

    def changed(self, bint has_new_pod=False):
        """Handle any other change that a decision may depend on."""
        self.notify(self.kernel.now_ns, force_wake=True, has_new_pod=has_new_pod)

    cpdef occupancy_changed(self, int64_t now_ns):
        """Record that a Pod was bound or removed, or that a node was added, became ready or is being removed."""
        self.occupancy_version += 1
        self.occupancy_ns = now_ns

    cdef int on_workload_pod_added(self) except -1:
        """Handle a new Pod, which is a change of the workload unless it replaces an evicted or preempted Pod.

        A replacement may be reported before the removal of the Pod that it replaces, so any Pod that appears during a drain counts as one.
        """
        if self.awaited_replacements > 0 or self.drains:
            self.awaited_replacements -= 1
            return 0
        self.awaited_replacements = 0
        return self.restart_loop_detection()

    cdef int on_workload_pod_removed(self, PodBase pod, bint is_disrupted) except -1:
        """Handle the removal of a Pod, which is a change of the workload unless the Pod was evicted or preempted."""
        if is_disrupted or (pod.node is not None and self.view.columns.phase[pod.node.row] == DELETING):
            self.awaited_replacements += 1
            return 0
        return self.restart_loop_detection()

    cdef int restart_loop_detection(self) except -1:
        """Restart the check for nodes being launched and removed in an endless loop, because the workload has changed."""
        if self.history.has_acted:  # a node was added or chosen for removal since the last restart
            self.history.restart()
        return 0

    cdef int notify(self, int64_t now_ns, bint force_wake, bint has_new_pod) except -1:
        """Record the time of a change and let each node drain continue. Wake the autoscaler if no run is scheduled, or if forced."""
        self.changed_ns = now_ns
        for drain in self.drains.values():
            drain.wake()
        if force_wake or not self.is_run_scheduled:
            self.wake(has_new_pod)
            self.is_run_scheduled = True
        return 0
