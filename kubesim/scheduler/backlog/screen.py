"""Decide which waiting Pods are worth another scheduling attempt.

A Pod is admitted only if the screen itself finds that no node can take it, with or without preemption. From then on only the nodes that
change are compared with it. The screen may pass a Pod that then fails; it never holds back one that could be placed or could preempt.
"""

from collections.abc import Hashable
from dataclasses import replace
from functools import cached_property

from kubesim._core.scheduler.backlog import NO_SLOT, RETRY, Backlog
from kubesim.scheduler.backlog.classes import PodClass, PodClasses
from kubesim.scheduler.backlog.topology import Topology
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.framework.contract import ASSIGNED_POD_DELETE, ASSIGNED_POD_SCALE_DOWN, NODE_CONDITION, ClusterEvent, Handle
from kubesim.scheduler.plugins.gpu_devices import GpuDevices
from kubesim.scheduler.preemption.candidates import awaits_victims
from kubesim.scheduler.runtime.profile_filters import Filters
from kubesim.scheduler.state.arrays import Ints
from kubesim.scheduler.state.pod_facts import DEVICES, POD_TERMS, SPREAD, PodInfo
from kubesim.types import Object

REPORTED_PODS_MAX = 100  # up to this many Pods are all retried after a change of a node, so that their messages count the nodes right


class Screen:
    """Sorts the waiting Pods of one scheduler into classes. ``backlog`` holds and searches them, and calls the public methods."""

    def __init__(self, engine: SchedulingEngine) -> None:
        self._table, self._nominator, self._memo = engine.table, engine.nominator, engine.memo
        self._handle = Handle(engine.table, engine.objects, engine.nominator)
        self._frameworks = engine.frameworks
        self.backlog = Backlog(engine.rooms, self, GpuDevices.name)
        self.backlog.events.update((ASSIGNED_POD_DELETE, ASSIGNED_POD_SCALE_DOWN))
        self._classes = PodClasses(engine.table, self.backlog)

    @cached_property
    def _filters(self) -> dict[str, Filters]:
        return {name: Filters(framework) for name, framework in self._frameworks.items()}

    def admit(self, pod: PodInfo, rejected_by: tuple[str, ...], copies: int, key: Hashable | None) -> int:
        """``Backlog.admit`` for any Pod. Its class becomes the shortcut for ``key`` if the Pod's node rules alone decide it."""
        backlog, filters = self.backlog, self._filters[pod.facts.scheduler_name]
        local, nominated_row = filters.local(pod, rejected_by), self._nominated_row(pod)
        if local is None or nominated_row is None or filters.has_custom_post_filter or pod.facts.features & DEVICES:
            return NO_SLOT
        preempts = filters.preempts and pod.facts.preemption_policy != "Never" and nominated_row < 0
        plain, fitted = PodClass(pod.copy(), filters, preempts, local), filters.fitted(pod)
        slot = backlog.new_slot(fitted, copies, 0 if filters.gpu_devices is None else backlog.gpu_need(pod, rejected_by))
        number = self._classes.join(replace(plain)).number
        if self._holds(slot, number, pod):
            if key is not None and not local and fitted is pod.facts.demand:
                backlog.shortcuts[key] = number
        elif copies > 1 or not self._holds_by_topology(slot, plain, pod):
            backlog.release(slot)
            return NO_SLOT
        backlog.nominate(slot, nominated_row)
        for plugin in local:
            backlog.events.update(plugin.events())
        return slot

    def _nominated_row(self, pod: PodInfo) -> int | None:
        """The row where the Pod waits for its victims to terminate, -1 if it is not nominated, None in any state between."""
        name = pod.nominated_node
        if name != self._nominator.node_of(pod.uid):
            return None
        if not name:
            return -1
        row = self._table.find(name)
        return row if row >= 0 and awaits_victims(pod, self._table.pods[row].values()) else None

    def _holds(self, slot: int, number: int, pod: PodInfo) -> bool:
        """Move a slot to a class; return whether its Pod then fits on no node."""
        self.backlog.assign(slot, number)
        _, found, _ = self.backlog.cut(slot, pod.facts.priority, 0)
        return found == NO_SLOT

    def _holds_by_topology(self, slot: int, plain: PodClass, pod: PodInfo) -> bool:
        """Topology masks are expensive to keep current, so only Pods that would pass without one get one."""
        if not (pod.facts.features & (SPREAD | POD_TERMS) or self._table.index_of_pods.carriers):
            return False
        if self._on_nomination not in self._nominator.listeners:
            self._nominator.listeners.append(self._on_nomination)
        plain.topology = Topology(plain.pod, plain.filters, self._handle, plain.preempts)
        self.backlog.assign(slot, RETRY)
        return self._holds(slot, self._classes.join(plain).number, pod)

    def refresh(self) -> None:
        """Recompute the stale masks."""
        self._classes.refresh()

    def drop_class(self, number: int) -> None:
        """The last Pod of a class has left."""
        self._classes.drop(number)

    def narrowed(self, number: int, mask: bytes, rows: Ints, priority: int) -> bytes:
        """Return the mask of a class without those of ``rows`` that its local filters reject."""
        return self._classes.narrowed(self._classes.by_number[number], mask, rows, priority)

    # ---- what changes ----------------------------------------------------------------------------------------------------------

    def wakes(self, event: ClusterEvent, old: Object | None, new: Object | None) -> bool:
        """``Backlog.wakes`` for an event of a node, or while a mask depends on other Pods."""
        classes, backlog = self._classes, self.backlog
        if event.resource == "Node" and event != NODE_CONDITION:
            for found in list(classes.by_number.values()) if len(backlog) <= REPORTED_PODS_MAX else ():
                classes.dissolve(found)
            return True
        if backlog.follows_pods and event.resource == "namespaces" and event.action == "Update":
            for found in list(classes.by_number.values()):
                if found.topology is not None:
                    classes.dissolve(found)
        if backlog.follows_pods and event.resource == "AssignedPod":
            for obj in filter(None, (old, new)):
                classes.pod_changed(self._memo.info(obj))
            return event in backlog.events or classes.refresh()
        return event in backlog.events

    def pod_changed(self, pod: PodInfo) -> None:
        """A Pod changed on a node without an event: it was assumed, or it began to terminate."""
        if self.backlog.follows_pods:
            self._classes.pod_changed(pod)

    def _on_nomination(self, pod: PodInfo, _node_name: str) -> None:
        self.pod_changed(pod)
