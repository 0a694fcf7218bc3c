"""Decide which waiting Pods are worth another scheduling attempt.

A Pod is admitted only if the screen itself finds that no node can take it, with or without preemption. From then on only the nodes that
change are compared with it. The screen may pass a Pod that then fails; it never holds back one that could be placed or could preempt.
"""

from collections.abc import Hashable
from dataclasses import replace
from functools import cached_property
from typing import Any

from kubesim._core.scheduler.backlog import NO_SLOT, RETRY, Backlog
from kubesim.scheduler.backlog.classes import PodClass, PodClasses
from kubesim.scheduler.backlog.topology import Topology
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.framework.contract import ASSIGNED_POD_DELETE, ASSIGNED_POD_SCALE_DOWN, NODE_CONDITION, ClusterEvent, Handle
from kubesim.scheduler.preemption.candidates import awaits_victims
from kubesim.scheduler.runtime.profile_filters import Filters
from kubesim.scheduler.state.pod_facts import DEVICES, POD_TERMS, SPREAD, PodInfo

REPORTED_PODS_MAX = 100  # up to this many Pods are all retried after a change of a node, so that their messages count the nodes right


class Screen(Backlog):
    """The admitted Pods of one scheduler, each in a numbered slot."""

    def __init__(self, engine: SchedulingEngine) -> None:
        super().__init__(engine.table, engine.nominator)
        self._table, self._nominator, self._memo = engine.table, engine.nominator, engine.memo
        self._handle = Handle(engine.table, engine.objects, engine.nominator)
        self._frameworks = engine.frameworks
        self._classes = PodClasses(engine.table, self)
        self.events.update((ASSIGNED_POD_DELETE, ASSIGNED_POD_SCALE_DOWN))
        engine.nominator.listeners.append(self._on_nomination)

    @cached_property
    def _filters(self) -> dict[str, Filters]:
        return {name: Filters(framework) for name, framework in self._frameworks.items()}

    def _admit(self, pod: PodInfo, rejected_by: tuple[str, ...], copies: int, key: Hashable | None) -> int:
        """``admit`` for any Pod. Its class becomes the shortcut for ``key`` if the Pod's node rules alone decide it."""
        filters = self._filters[pod.facts.scheduler_name]
        local, nominated_row = filters.local(pod, rejected_by), self._nominated_row(pod)
        if local is None or nominated_row is None or filters.has_custom_post_filter or pod.facts.features & DEVICES:
            return NO_SLOT
        preempts = filters.preempts and pod.facts.preemption_policy != "Never" and nominated_row < 0
        plain, fitted = PodClass(pod.copy(), filters, preempts, local), filters.fitted(pod)
        slot, number = self.new_slot(fitted, copies), self._classes.join(replace(plain)).number
        if self._holds(slot, number, pod):
            if key is not None and not local and fitted is pod.facts.demand:
                self.shortcuts[key] = number
        elif copies > 1 or not (pod.facts.features & (SPREAD | POD_TERMS) or self._table.index_of_pods.carriers):
            self.release(slot)
            return NO_SLOT
        else:  # Topology masks are expensive to keep current, so only Pods that would pass without one get one.
            plain.topology = Topology(plain.pod, filters, self._handle, preempts)
            self.assign(slot, RETRY)
            if not self._holds(slot, self._classes.join(plain).number, pod):
                self.release(slot)
                return NO_SLOT
        self.nominate(slot, nominated_row)
        for plugin in local:
            self.events.update(plugin.events())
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
        """Move a slot to a class; whether its Pod then fits on no node."""
        self.assign(slot, number)
        return self.cut(slot, pod.facts.priority, 0)[1] == NO_SLOT

    def _refresh(self) -> None:
        self._classes.refresh()

    def _drop_class(self, number: int) -> None:
        self._classes.drop(number)

    def _narrowed(self, number: int, mask: bytes, rows: Any, priority: int) -> bytes:
        return self._classes.narrowed(self._classes.by_number[number], mask, rows, priority)

    # ---- what changes ----------------------------------------------------------------------------------------------------------

    def _wakes(self, event: ClusterEvent, old: Any, new: Any) -> bool:
        classes = self._classes
        if event.resource == "Node" and event != NODE_CONDITION:
            for found in list(classes.by_number.values()) if len(self) <= REPORTED_PODS_MAX else ():
                classes.dissolve(found)
            return True
        if self.follows_pods and event.resource == "namespaces" and event.action == "Update":
            for found in list(classes.by_number.values()):
                if found.topology is not None:
                    classes.dissolve(found)
        if self.follows_pods and event.resource == "AssignedPod":
            for obj in filter(None, (old, new)):
                classes.pod_changed(self._memo.info(obj))
            return event in self.events or classes.refresh()
        return event in self.events

    def pod_changed(self, pod: PodInfo) -> None:
        """A Pod changed on a node without an event: it was assumed, or it began to terminate."""
        if self.follows_pods:
            self._classes.pod_changed(pod)

    def _on_nomination(self, pod: PodInfo, _node_name: str) -> None:
        self.pod_changed(pod)
