"""The backlog screen decides which unschedulable Pods are worth another scheduling attempt, so that the queue can skip the others.

The screen takes charge of a Pod only if it finds that no node can take the Pod, with or without preemption. From then on, it checks the Pod
only against nodes that change. It may release a Pod that then fails, but never keeps one that could be placed or could preempt.

Each such Pod has a *slot* in the compiled ``Backlog``, and belongs to a *class* of Pods that share a *mask* of candidate nodes
(classes.py). A row is a node's index in the node table.
"""

from collections.abc import Hashable
from dataclasses import replace
from functools import cached_property

from kubesim._core.scheduler.backlog import NO_SLOT, RETRY, Backlog
from kubesim.scheduler.backlog.classes import PodClass, PodClasses
from kubesim.scheduler.backlog.topology import TopologyFilter
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.framework.contract import ASSIGNED_POD_DELETE, ASSIGNED_POD_SCALE_DOWN, NODE_CONDITION, ClusterEvent, Handle
from kubesim.scheduler.plugins.gpu_devices import GpuDevices
from kubesim.scheduler.preemption.candidates import awaits_victims
from kubesim.scheduler.runtime.profile_filters import ProfileFilters
from kubesim.scheduler.state.arrays import Ints
from kubesim.scheduler.state.pod_facts import DEVICES, POD_TERMS, SPREAD, PodInfo
from kubesim.types import Object

# While at most this many Pods wait, all are retried after a node changes, so that the node counts in their messages stay correct.
REPORTED_PODS_MAX = 100


class BacklogScreen:
    """Assigns the waiting Pods of one scheduler to classes. ``backlog`` stores and searches the Pods, and calls the public methods here."""

    def __init__(self, engine: SchedulingEngine) -> None:
        self._table, self._nominator, self._memo = engine.table, engine.nominator, engine.memo
        self._handle = Handle(engine.table, engine.objects, engine.nominator)
        self._frameworks = engine.frameworks
        self.backlog = Backlog(engine.rooms, self, GpuDevices.name)
        self.backlog.events.update((ASSIGNED_POD_DELETE, ASSIGNED_POD_SCALE_DOWN))
        self._classes = PodClasses(engine.table, self.backlog)

    @cached_property
    def _filters(self) -> dict[str, ProfileFilters]:
        return {name: ProfileFilters(framework) for name, framework in self._frameworks.items()}

    def admit(self, pod: PodInfo, rejected_by: tuple[str, ...], copies: int, key: Hashable | None) -> int:
        """Return a slot for a Pod that has just failed, or ``NO_SLOT`` if it cannot be screened. This is the general path of
        ``Backlog.admit``.

        ``copies`` is how many copies of the Pod must fit, for a gang. If the class depends only on the Pod's tolerations and node
        selectors, it is cached under ``key`` for the fast path.
        """
        backlog, filters = self.backlog, self._filters[pod.facts.scheduler_name]
        local, nominated_row = filters.local(pod, rejected_by), self._nominated_row(pod)
        if local is None or nominated_row is None or filters.has_custom_post_filter or pod.facts.features & DEVICES:
            return NO_SLOT
        preempts = filters.preempts and pod.facts.preemption_policy != "Never" and nominated_row < 0
        base_class, fitted = PodClass(pod.copy(), filters, preempts, local), filters.fitted(pod)
        slot = backlog.new_slot(fitted, copies, 0 if filters.gpu_devices is None else backlog.gpu_need(pod, rejected_by))
        number = self._classes.join(replace(base_class)).number
        if self._fits_nowhere_in_class(slot, number, pod):
            if key is not None and not local and fitted is pod.facts.demand:
                backlog.shortcuts[key] = number
        elif copies > 1 or not self._fits_nowhere_with_topology(slot, base_class, pod):
            backlog.release(slot)
            return NO_SLOT
        backlog.nominate(slot, nominated_row)
        for plugin in local:
            backlog.events.update(plugin.events())
        return slot

    def _nominated_row(self, pod: PodInfo) -> int | None:
        """Return the row where the Pod waits for its victims to terminate, -1 if it is not nominated, or None in any other state."""
        name = pod.nominated_node
        if name != self._nominator.node_of(pod.uid):
            return None
        if not name:
            return -1
        row = self._table.find(name)
        return row if row >= 0 and awaits_victims(pod, self._table.pods[row].values()) else None

    def _fits_nowhere_in_class(self, slot: int, number: int, pod: PodInfo) -> bool:
        """Move a slot to a class; return whether its Pod then fits on no node."""
        self.backlog.assign(slot, number)
        _, found, _ = self.backlog.cut(slot, pod.facts.priority, 0)
        return found == NO_SLOT

    def _fits_nowhere_with_topology(self, slot: int, base_class: PodClass, pod: PodInfo) -> bool:
        """Move a slot to a class whose mask includes topology spread and Pod affinity; return whether its Pod then fits on no node.

        Such masks are expensive to keep current, so this is tried only for Pods that seem to fit without them.
        """
        if not (pod.facts.features & (SPREAD | POD_TERMS) or self._table.index_of_pods.carriers):
            return False
        if self._on_nomination not in self._nominator.listeners:
            self._nominator.listeners.append(self._on_nomination)
        base_class.topology = TopologyFilter(base_class.pod, base_class.filters, self._handle, base_class.preempts)
        self.backlog.assign(slot, RETRY)
        return self._fits_nowhere_in_class(slot, self._classes.join(base_class).number, pod)

    def refresh(self) -> None:
        """Recompute the stale masks."""
        self._classes.refresh()

    def drop_class(self, number: int) -> None:
        """Handle a class that has lost its last Pod."""
        self._classes.drop(number)

    def narrowed(self, number: int, mask: bytes, rows: Ints, priority: int) -> bytes:
        """Return the mask of a class without those ``rows`` that fail the filters which the mask does not include."""
        return self._classes.narrowed(self._classes.by_number[number], mask, rows, priority)

    # ---- what changes ----------------------------------------------------------------------------------------------------------

    def wakes(self, event: ClusterEvent, old: Object | None, new: Object | None) -> bool:
        """Apply a cluster event, and return whether the waiting Pods must be screened again.

        ``Backlog.wakes`` calls this for node events, and for all events while some mask depends on other Pods.
        """
        classes, backlog = self._classes, self.backlog
        if event.resource == "Node" and event != NODE_CONDITION:
            if len(backlog) <= REPORTED_PODS_MAX:
                for pod_class in list(classes.by_number.values()):
                    classes.dissolve(pod_class)
            return True
        if backlog.depends_on_pods and event.resource == "namespaces" and event.action == "Update":
            for pod_class in list(classes.by_number.values()):
                if pod_class.topology is not None:
                    classes.dissolve(pod_class)
        if backlog.depends_on_pods and event.resource == "AssignedPod":
            for obj in filter(None, (old, new)):
                classes.pod_changed(self._memo.info(obj))
            return event in backlog.events or classes.refresh()
        return event in backlog.events

    def pod_changed(self, pod: PodInfo) -> None:
        """Handle a change of a Pod that causes no cluster event, such as being assumed or beginning to terminate."""
        if self.backlog.depends_on_pods:
            self._classes.pod_changed(pod)

    def _on_nomination(self, pod: PodInfo, _node_name: str) -> None:
        self.pod_changed(pod)
