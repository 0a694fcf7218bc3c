"""The base class of Cluster Autoscaler and Karpenter: event handlers, warnings, and the explanations behind ``kubesim explain``.

An autoscaler keeps its own copy of the cluster's nodes and Pods (``View``) and launches and removes machines through a ``Fleet``. It runs
only after a change or when a timer fires, so an idle cluster costs nothing. A pool is a configured type of machine.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import NamedTuple

from kubesim._core.autoscaler.pod_tracking import AutoscalerBase
from kubesim.api.device_claims import SLICES
from kubesim.api.meta import is_terminating, labels_of
from kubesim.api.node_labels import is_control_plane
from kubesim.api.problems import Problem
from kubesim.autoscaler.checks import is_too_large, unusable_pool_warnings
from kubesim.autoscaler.cloud import Cloud, Offering
from kubesim.autoscaler.drain_rules import KeepReason, Reason
from kubesim.autoscaler.environment import Environment
from kubesim.autoscaler.fleet import Fleet
from kubesim.autoscaler.history import LAUNCHED, REMOVED, History
from kubesim.autoscaler.records import DELETING, PROBE, UPCOMING, Node, Pod
from kubesim.autoscaler.view import View, state_of
from kubesim.controllers.volume import CLASSES, VOLUMES
from kubesim.controllers.volume.topology import also_by_standard_zone, driver_zone_labels_of
from kubesim.kernel.loop import Kernel
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import EPOCH_NS, format_duration
from kubesim.types import Object
from kubesim.workload.nodes import HOSTNAME

INTERRUPTED = "spot interruption"
# The reasons for keeping a node that mean that the autoscaler only waits before it may remove the node.
REMOVAL_PENDING_REASONS: set[Reason] = {
    "NotUnneededYet",
    "NotUnneededLongEnough",
    "Unneeded",
    "NotConsolidatableYet",
    "Nominated",
    "Consolidatable",
}


def has_taint(node: Node, key: str) -> bool:
    return any(taint["key"] == key for taint in node.obj.get("spec", {}).get("taints") or ())


class Outlook(NamedTuple):
    """What an autoscaler does for an unschedulable Pod. ``is_refusal`` means that none of its pools can give the Pod a node."""

    message: str
    is_refusal: bool = False


class Autoscaler(AutoscalerBase, ABC):
    """A node autoscaler. The simulated cluster or a trace replay reports changes by calling the ``*_changed`` and ``*_removed`` methods.

    The compiled base class ``AutoscalerBase`` handles the changes of Pods. It defines ``changed``, which records a change and wakes the
    autoscaler, and the attributes below from ``last_event_messages`` to ``is_run_scheduled``.

    Attributes:
        history: The record of launches and removals.
        warnings: Problems to show to the user: input that has no effect or cannot work, and endless loops.
        last_event_messages: The message of the last Event about each Pod (by uid) or node (by name), used to suppress repeats.
        changed_ns: The time of the last change of any kind.
        occupancy_ns: When a Pod was last bound or removed, or ``occupancy_changed`` was called. ``occupancy_version`` changes with it.
        is_run_scheduled: True while a run is already scheduled, so that a Pod that is bound or removed need not trigger ``wake``. A
            subclass clears it when one of its timers has fired.
        removal_taint: The key of the taint on the nodes that it removes. With ``cordons_for_removal``, it also cordons them.
        adds_nodes: While False, nothing is launched.
        removes_healthy_nodes: While False, only nodes that are down are removed.
        on_expiry: Callbacks that run before a node expires. They get its name and the longest lifetime that any node may have.
    """

    name: str
    view: View
    kernel: Kernel
    history: History
    removal_taint: str
    cordons_for_removal = False
    adds_nodes = removes_healthy_nodes = True

    def __init__(self, view: View, cloud: Cloud, environment: Environment, warnings: list[Problem]) -> None:
        self.fleet = Fleet(view, cloud, environment)
        super().__init__(view, self.fleet)
        self.cloud, self.environment, self.warnings = cloud, environment, warnings
        self.stream = self.kernel.rng(self.name)  # its random number generator
        self.start_ns = self.kernel.now_ns
        self._checked_daemons_version = -1  # the version of the DaemonSets that ``warn_of_unusable_pools`` last checked the pools against
        self._has_warned_too_large = self._has_warned_flapping = False
        self.unseen_resources: set[str] = set()  # the resources that devices serve, if this autoscaler counts no devices
        self._are_template_slices_stale = False
        self.on_expiry: list[Callable[[str, int], object]] = []
        cloud.on_change.append(self._cloud_changed)

    def __repr__(self) -> str:
        metrics = self.history.metrics()
        return f"<Autoscaler {self.name}: {metrics['nodes_launched']:,} nodes launched, {metrics['nodes_removed']:,} removed>"

    def decision_stream(self, purpose: str = "") -> Stream:
        """Return a random stream for one decision. It stands in for the random iteration order of upstream's Go maps.

        The stream depends only on the seed, ``purpose`` and the time, so computing an explanation does not change later decisions.
        """
        time_ns = self.kernel.now_ns - self.kernel.start_ns + EPOCH_NS  # on the default clock, so that ``start_time`` changes no draw
        return Stream(self.kernel.seed, f"{self.name}/{purpose}/{time_ns}")

    # ---- implemented by each autoscaler --------------------------------------------------------------------------------------

    @abstractmethod
    def wake(self, has_new_pod: bool) -> None:
        """Schedule another run after a change. ``has_new_pod`` is True if a Pod has become unschedulable."""

    @abstractmethod
    def group_of(self, node: Node) -> int:
        """Return the index of the node group or NodePool that manages an existing node, or -1."""

    @abstractmethod
    def managed_keep_reason(self, node: Node) -> KeepReason:
        """Return why a node that this autoscaler manages has not been removed."""

    @abstractmethod
    def why_no_node(self, pod: Pod) -> Outlook:
        """Describe what the autoscaler is doing for an unschedulable Pod, or why it does nothing."""

    @abstractmethod
    def is_too_slow(self, offering: Offering) -> bool:
        """Return whether each node of an offering is abandoned, or expires, before it can run a Pod."""

    @abstractmethod
    def warn_of_devices(self, pod: Pod) -> None:
        """Warn if a Pod that no pool can give a node needs devices that the autoscaler does not see."""

    def may_give_label(self, offering: Offering, key: str, value: str) -> bool:
        """Return False if no new node of an offering will have a label."""
        return key == HOSTNAME or labels_of(offering.template.node).get(key) == value

    def interrupt(self, node: Node, notice_ns: int) -> None:
        """Handle a spot interruption: the cloud terminates the node after ``notice_ns``."""
        self.kernel.after(notice_ns, self._reclaim, node)

    def saved_timers(self) -> Object:
        """Return the times, as JSON, from which a loaded cluster goes on. Without any, its timers start again."""
        return {}

    def restore_timers(self, timers: Object) -> None:
        """Go on from the ``saved_timers`` of a saved cluster."""

    def abandon_earlier_removals(self) -> None:
        """Release the nodes that an earlier run was removing, as upstream does after a restart. They would stay tainted for ever."""
        for node in list(self.view.nodes.values()):
            if has_taint(node, self.removal_taint) and self.view.phase(node) != DELETING and not is_terminating(node.obj):
                self.fleet.unmark_for_removal(node, self.removal_taint, cordoned=False if self.cordons_for_removal else None)

    def _reclaim(self, node: Node) -> None:
        if self.view.nodes.get(node.name) is node and node.name not in self.fleet.deleted:
            self.fleet.terminate(node, INTERRUPTED, is_voluntary=False)  # not the autoscaler's own decision

    # ---- changes -------------------------------------------------------------------------------------------------------------

    def node_changed(self, obj: Object) -> None:
        """Handle an added or updated Node. A launched node is ignored until it has finished starting."""
        name = obj["metadata"]["name"]
        if name in self.fleet.starting and not self.fleet.has_started(obj):
            return
        is_new = name not in self.view.nodes
        node = self.view.set_node(obj, self.kernel.now_ns)
        if is_new:
            self.fleet.adopt(node, self.cloud.offering_of(obj))
            self.view.columns.group_N[node.row] = self.group_of(node)
            self._are_template_slices_stale = self.view.has_slices
            self.history.restart()  # the cluster was changed from outside, so restart the detection of endless scaling loops
        else:
            try:
                self.fleet.follow_price(node)
            except ValueError as error:
                self.warn(f"{error}. The node keeps its last price")
        self.changed()

    def bound_pod_edited(self, pod: Pod, node: Node) -> None:
        """Handle a new spec or new metadata of a Pod on a node.

        As upstream, this does not restart ``consolidateAfter``. Only a Pod that is bound, begins to terminate or ends does that.
        """
        changed_ns = self.view.columns.changed_ns_N.item(node.row)
        self.pod_changed(pod, node.name)
        self.view.columns.changed_ns_N[node.row] = changed_ns

    def node_removed(self, name: str) -> None:
        """Handle a deleted Node."""
        if name in self.view.nodes:
            if name not in self.fleet.deleted:
                self.history.restart()
            self.fleet.forget(self.view.nodes[name])
            self.last_event_messages.pop(name, None)
            self.changed()

    def object_changed(self, resource: str, old: Object | None, new: Object | None) -> None:
        """Handle an added, updated or deleted object of one of ``view.resources``."""
        if new is not None:
            self.view.set_object(resource, self._for_new_nodes(new) if resource in (CLASSES, VOLUMES) else new)
        elif old is not None:
            self.view.remove_object(resource, old)
        if resource == SLICES:
            self._are_template_slices_stale = True
        self.changed()

    def update_template_slices(self) -> None:
        """Let new nodes have the devices that the nodes of their pool have now."""
        if self._are_template_slices_stale:
            from kubesim.autoscaler.devices import copy_slices_to_templates

            self._are_template_slices_stale = False
            copy_slices_to_templates(self.view, self.cloud)

    def _for_new_nodes(self, storage: Object) -> Object:
        """Let a StorageClass or PersistentVolume accept new nodes that get its driver's zone label only once they run.

        Upstream's Cluster Autoscaler puts that label on its templates, and Karpenter reads it as the standard one.
        """
        for label in driver_zone_labels_of(storage):
            if any(label not in labels_of(each.template.node) for each in self.cloud.offerings):
                storage = also_by_standard_zone(storage, label)
        return storage

    def add_queued_pod(self, obj: Object, is_new: bool) -> None:
        """Treat a Pod that a batch queue has yet to create as unschedulable. If it ``is_new``, the workload has changed."""
        now_ns = self.kernel.now_ns
        self.view.put_pod(self.view.make_pod(obj, now_ns), "", True, "", now_ns)
        if is_new and self.history.has_acted:
            self.history.restart()
        self.changed(has_new_pod=True)

    def remove_queued_pod(self, uid: str) -> None:
        """Undo ``add_queued_pod``."""
        self.view.remove_pod(uid, self.kernel.now_ns)
        self.last_event_messages.pop(uid, None)
        self.changed()

    def record_wait(self, since_ns: int, node_name: str) -> None:
        """Note that a Pod that was queued since that time has been bound."""
        if self.fleet.ready_ns.get(node_name, 0) >= since_ns:
            self.history.waits_ns.append(self.kernel.now_ns - since_ns)

    def _cloud_changed(self) -> None:
        self.history.restart()
        self.changed()

    # ---- reporting -----------------------------------------------------------------------------------------------------------

    def record_event(self, key: str, subject: Pod | Node, type_: str, reason: str, message: str) -> None:
        """Record an Event, unless it repeats the last one about this Pod or node."""
        if self.environment.records_events and self.last_event_messages.get(key) != message:
            self.last_event_messages[key] = message
            self.environment.event(subject, type_, reason, message)

    def warn(self, message: str, source: str = "", code: str = "") -> None:
        """Add a warning, once. One whose words vary between runs needs a ``code``."""
        problem = Problem(source or self.name, message, code=code)
        if problem not in self.warnings:
            self.warnings.append(problem)

    def warn_of_unusable_pools(self, pending_pods: Sequence[Pod]) -> None:
        """Warn of pools whose nodes can never run a Pod, of ``pending_pods`` with claims, and of the first one that is too large."""
        if self._checked_daemons_version != self.view.daemons.version:
            self._checked_daemons_version = self.view.daemons.version
            for message in unusable_pool_warnings(self.view, self.cloud):
                self.warn(message, "pools")
        for pod in pending_pods:
            if pod.is_checked:
                continue
            pod.is_checked = True
            self.warn_of_devices(pod)
            if not self._has_warned_too_large and is_too_large(self.view, self.cloud, pod, self.unseen_resources):
                self._has_warned_too_large = True
                message = f"no pool can ever hold Pod {pod.info.key}: it requests more than any node has beside its DaemonSets"
                self.warn(message, "pools", code="too-large-for-pools")

    def may_act(self) -> bool:
        """Return False while the autoscaler is paused because it was launching and removing nodes in an endless loop."""
        # ``history.diagnosis`` describes the endless loop, and is empty if there is none.
        if self.history.diagnosis and not self._has_warned_flapping:
            self._has_warned_flapping = True
            self.warn(f"{self.history.diagnosis}. It is paused until the workload changes", code="paused-autoscaler")
        return not self.history.diagnosis

    def keep_reason_of(self, name: str) -> KeepReason:
        """Return why a node has not been removed, or when it will be. Raise ValueError for an unknown node."""
        node = self.view.nodes.get(name)
        if node is None:
            removals = [each for each in self.history.changes if each.node == name and each.action == REMOVED]
            if removals:
                after = format_duration(round(removals[-1].time_ns - self.start_ns, -9))  # rounded to seconds
                return KeepReason("Removed", f"it was removed after {after}: {removals[-1].reason}")
        if node is None or self.view.phase(node) == PROBE:  # a PROBE is only a stand-in for a node that could be launched
            raise ValueError(f"node {name!r} does not exist")
        if self.view.phase(node) == UPCOMING:
            return KeepReason("Starting", "it was launched and is not ready yet")
        if self.view.phase(node) == DELETING:
            remaining_pods = ", ".join(sorted(pod.info.key for pod in node.movable.values())[:5])
            eviction_note = f", and waits for the eviction of {remaining_pods}" if remaining_pods else ""
            return KeepReason("CurrentlyBeingDeleted", "it is being removed" + eviction_note)
        if is_control_plane(node.obj):
            return KeepReason("NotAutoscaled", "it is a node of the control plane")
        if self.view.columns.group_N[node.row] < 0:
            return KeepReason("NotAutoscaled", "it belongs to no pool" if node.offering is None else f"{self.name} does not manage it")
        keep_reason = self.managed_keep_reason(node)
        if self.history.diagnosis and keep_reason.reason in REMOVAL_PENDING_REASONS:
            return KeepReason("Flapping", self.history.diagnosis)
        return keep_reason

    def why_launched(self, name: str) -> str:
        """Describe for which Pods a node was launched and why its type was chosen. Return "" if the autoscaler did not launch it."""
        launches = (each for each in self.history.changes if each.node == name and each.action == LAUNCHED)
        return next((f"{each.reason}; {each.choice}" for each in launches), "")

    def explain_pod(self, uid: str) -> str:
        """Describe what is being done for a Pod that waits for a node, or why nothing is. Return "" for an unknown or bound Pod."""
        pod = self.view.pods.get(uid)
        if pod is None:
            return ""
        node_name, _, nominated_node = state_of(pod.obj)
        if node_name:
            return ""
        if uid in self.view.pending:
            return self.history.diagnosis or self.why_no_node(pod).message
        if pod.facts.priority < self.view.priority_min:
            return f"its priority is below expendable-pods-priority-cutoff ({self.view.priority_min}), so it gets no node"
        if nominated_node:
            return f"it waits for a preemption on {nominated_node}, so no node is added"
        return "no node is added for a DaemonSet's Pod"

    def describe_planned_node(self, node: Node) -> str:
        """Return the message of ``why_no_node`` for a Pod that fits on this existing or starting node."""
        if self.view.phase(node) == UPCOMING:
            return f"it waits for node {node.name}, which is starting; it was launched {self.why_launched(node.name)}"
        return f"it fits on the existing node {node.name}, so no node is added"


def describe_pods(pods: Sequence[Pod]) -> str:
    """Name the oldest of the Pods and count the rest, as in "Pod default/a and 2 more"."""
    first = min(pods, key=lambda pod: pod.order[2:]).info.key  # ``order[2:]`` is (creation time, sequence number)
    return f"Pod {first}" if len(pods) == 1 else f"Pod {first} and {len(pods) - 1} more"
