"""What both autoscalers share: they follow the changes of a cluster, and sleep while nothing changes."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence

from kubesim._core.autoscaler.ledger import Follower
from kubesim.api.node_labels import is_control_plane
from kubesim.api.problems import Problem
from kubesim.autoscaler.checks import is_too_large, useless_warnings
from kubesim.autoscaler.cloud import Cloud
from kubesim.autoscaler.drain_rules import Reason, Stay
from kubesim.autoscaler.environment import Environment
from kubesim.autoscaler.fleet import Fleet
from kubesim.autoscaler.history import LAUNCHED, REMOVED, History
from kubesim.autoscaler.records import DELETING, PROBE, UPCOMING, Node, Pod
from kubesim.autoscaler.view import View, state_of
from kubesim.kernel.loop import Kernel
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import format_duration
from kubesim.types import Object

INTERRUPTED = "spot interruption"
GOING: set[Reason] = {"NotUnneededYet", "NotUnneededLongEnough", "Unneeded", "NotConsolidatableYet", "Nominated", "Consolidatable"}


class Autoscaler(Follower, ABC):
    """A node autoscaler. The environment reports changes through the ``*_changed`` and ``*_removed`` methods.

    Attributes:
        history: Its launches and removals.
        warnings: Input that has no effect or cannot work, and endless loops.
        told: The last message of a repeated Event, by the uid of a Pod or the name of a node.
        changed_ns: When anything last changed.
        occupancy_ns: When a Pod was last bound or removed, or ``occupancy_changed`` was called. ``occupancy_version`` moves with it.
        is_awake: A Pod that comes to a node or leaves it need not call ``wake``. A subclass clears it when one of its timers has fired.
        adds_nodes: While False, nothing is launched.
        removes_healthy_nodes: While False, only nodes that are down are removed.
        on_expiry: Called with the name of a node before it expires, and the longest lifetime that any node may have.
    """

    name: str
    view: View
    kernel: Kernel
    history: History
    adds_nodes = removes_healthy_nodes = True

    def __init__(self, view: View, cloud: Cloud, environment: Environment, warnings: list[Problem]) -> None:
        self.fleet = Fleet(view, cloud, environment)
        super().__init__(view, self.fleet)
        self.cloud, self.environment, self.warnings = cloud, environment, warnings
        self.stream, self.start_ns = self.kernel.rng(self.name), self.kernel.now_ns
        self._checked_version = -1
        self._has_told_too_large = self._has_told_endless = False
        self.on_expiry: list[Callable[[str, int], object]] = []
        cloud.on_change.append(self._cloud_changed)

    def __repr__(self) -> str:
        metrics = self.history.metrics()
        return f"<Autoscaler {self.name}: {metrics['nodes_launched']:,} nodes launched, {metrics['nodes_removed']:,} removed>"

    def draws(self, purpose: str = "") -> Stream:
        """The random numbers for a decision, in place of upstream's map order.

        They depend only on the seed and the time, so a question or a trial that only explains changes no decision.
        """
        return Stream(self.kernel.seed, f"{self.name}/{purpose}/{self.kernel.now_ns}")

    # ---- what each autoscaler decides ----------------------------------------------------------------------------------------

    @abstractmethod
    def wake(self, has_new_pod: bool) -> None:
        """Look again: something changed, or a Pod became unschedulable."""

    @abstractmethod
    def group_of(self, node: Node) -> int:
        """The index of the node group or NodePool that manages an existing node, or -1."""

    @abstractmethod
    def managed_stay(self, node: Node) -> Stay:
        """Why a node that it manages is still there."""

    @abstractmethod
    def why_no_node(self, pod: Pod) -> str:
        """What it does for an unschedulable Pod, or why it does nothing."""

    def interrupt(self, node: Node, notice_ns: int) -> None:
        """The cloud will take a spot node away."""
        self.kernel.after(notice_ns, self._reclaim, node)

    def _reclaim(self, node: Node) -> None:
        if self.view.nodes.get(node.name) is node and node.name not in self.fleet.deleted:
            self.fleet.terminate(node, INTERRUPTED, is_chosen=False)

    # ---- changes -------------------------------------------------------------------------------------------------------------

    def node_changed(self, obj: Object) -> None:
        """A Node was added or changed."""
        name = obj["metadata"]["name"]
        if name in self.fleet.starting and not self.fleet.has_started(obj):
            return
        is_new = name not in self.view.nodes
        node = self.view.set_node(obj, self.kernel.now_ns)
        if is_new:
            self.fleet.adopt(node, self.cloud.offering_of(obj))
            self.view.columns.group_N[node.row] = self.group_of(node)
            self.history.restart()
        self.changed()

    def node_removed(self, name: str) -> None:
        """A Node was deleted."""
        if name in self.view.nodes:
            if name not in self.fleet.deleted:
                self.history.restart()
            self.fleet.forget(self.view.nodes[name])
            self.told.pop(name, None)
            self.changed()

    def object_changed(self, resource: str, old: Object | None, new: Object | None) -> None:
        """An object of one of ``view.RESOURCES`` was added, changed or deleted."""
        if new is not None:
            self.view.set_object(resource, new)
        elif old is not None:
            self.view.remove_object(resource, old)
        self.changed()

    def _cloud_changed(self) -> None:
        self.history.restart()
        self.changed()

    # ---- reporting -----------------------------------------------------------------------------------------------------------

    def tell(self, key: str, subject: Pod | Node, type_: str, reason: str, message: str) -> None:
        """Record an Event, unless it repeats the last one about this Pod or node."""
        if self.environment.records_events and self.told.get(key) != message:
            self.told[key] = message
            self.environment.event(subject, type_, reason, message)

    def warn(self, message: str, source: str = "") -> None:
        """Add a warning, once."""
        problem = Problem(source or self.name, message)
        if problem not in self.warnings:
            self.warnings.append(problem)

    def check_pools(self, unhelped: Sequence[Pod]) -> None:
        """Warn of pools that can never hold a Pod, and of the first Pod that is too large for every pool."""
        if self._checked_version != self.view.daemons.version:
            self._checked_version = self.view.daemons.version
            for message in useless_warnings(self.view, self.cloud):
                self.warn(message, "pools")
        for pod in () if self._has_told_too_large else unhelped:
            is_new, pod.is_checked = not pod.is_checked, True
            if is_new and is_too_large(self.view, self.cloud, pod):
                self._has_told_too_large = True
                self.warn(f"no pool can ever hold Pod {pod.info.key}: it requests more than any node has beside its DaemonSets", "pools")
                return

    def may_act(self) -> bool:
        """False while launches and removals go round in circles."""
        if self.history.diagnosis and not self._has_told_endless:
            self._has_told_endless = True
            self.warn(f"{self.history.diagnosis}. It is paused until the workload changes")
        return not self.history.diagnosis

    def why_stays(self, name: str) -> Stay:
        """Why a node is still there, or when it will go. Raises ValueError for an unknown node."""
        node = self.view.nodes.get(name)
        if node is None and (gone := [each for each in self.history.changes if each.node == name and each.action == REMOVED]):
            after = format_duration(round(gone[-1].time_ns - self.start_ns, -9))
            return Stay("Removed", f"it was removed after {after}: {gone[-1].reason}")
        if node is None or self.view.phase(node) == PROBE:
            raise ValueError(f"node {name!r} does not exist")
        if self.view.phase(node) == UPCOMING:
            return Stay("Starting", "it was launched and is not ready yet")
        if self.view.phase(node) == DELETING:
            left = ", ".join(sorted(pod.info.key for pod in node.movable.values())[:5])
            return Stay("CurrentlyBeingDeleted", "it is being removed" + (left and f", and waits for the eviction of {left}"))
        if is_control_plane(node.obj):
            return Stay("NotAutoscaled", "it is a node of the control plane")
        if self.view.columns.group_N[node.row] < 0:
            return Stay("NotAutoscaled", "it belongs to no pool" if node.offering is None else f"{self.name} does not manage it")
        stay = self.managed_stay(node)
        return Stay("Flapping", self.history.diagnosis) if self.history.diagnosis and stay.reason in GOING else stay

    def why_launched(self, name: str) -> str:
        """For which Pods a node was launched, and why as this group or offering; "" for a node that was given."""
        launches = (each for each in self.history.changes if each.node == name and each.action == LAUNCHED)
        return next((f"{each.reason}; {each.choice}" for each in launches), "")

    def explain_pod(self, uid: str) -> str:
        """What is done for a Pod that waits for a node, or why nothing is; "" for any other Pod."""
        pod = self.view.pods.get(uid)
        if pod is None or (state := state_of(pod.obj))[0]:
            return ""
        if uid in self.view.pending:
            return self.history.diagnosis or self.why_no_node(pod)
        if pod.facts.priority < self.view.priority_min:
            return f"its priority is below expendable-pods-priority-cutoff ({self.view.priority_min}), so it gets no node"
        return f"it waits for a preemption on {state[2]}, so no node is added" if state[2] else "no node is added for a DaemonSet's Pod"

    def planned_on(self, node: Node) -> str:
        """The answer of ``why_no_node`` for a Pod that fits on this node."""
        if self.view.phase(node) == UPCOMING:
            return f"it waits for node {node.name}, which is starting; it was launched {self.why_launched(node.name)}"
        return f"it fits on the existing node {node.name}, so no node is added"


def pods_text(pods: Sequence[Pod]) -> str:
    """Some Pods in a few words."""
    first = min(pods, key=lambda pod: pod.order[2:]).info.key
    return f"Pod {first}" if len(pods) == 1 else f"Pod {first} and {len(pods) - 1} more"
