"""Decide which waiting Pods are worth another scheduling attempt.

A Pod is admitted only if the screen itself finds that no node can take it, with or without preemption. From then on only the nodes that
change are compared with it. The screen may pass a Pod that then fails; it never holds back one that could be placed or could preempt.

Dimension key: S slots, W resources (see scheduler/room.py).
"""

from array import array
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from kubesim._core.scheduler.first_fit import first_fit
from kubesim.scheduler.arrays import grown
from kubesim.scheduler.backlog.classes import RETRY, PodClass, PodClasses
from kubesim.scheduler.backlog.filters import Filters
from kubesim.scheduler.backlog.topology import Topology
from kubesim.scheduler.contract import ASSIGNED_POD_DELETE, ASSIGNED_POD_SCALE_DOWN, NODE_CONDITION, ClusterEvent, Handle
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.pod_facts import PodInfo
from kubesim.scheduler.preemption import awaits_victims
from kubesim.scheduler.room import Room, RowChanges

CLASS, NOMINATED_ROW, REQUESTS = 0, 1, 2  # the fields of a record
SLOTS_FIRST = 64
REPORTED_PODS_MAX = 100  # up to this many Pods are all retried after a change of a node, so that their messages count the nodes right


class Screen:
    """The admitted Pods of one scheduler, each in a numbered slot."""

    def __init__(self, engine: SchedulingEngine) -> None:
        self._table, self._nominator, self._memo = engine.table, engine.nominator, engine.memo
        self._handle = Handle(engine.table, engine.objects, engine.nominator)
        self._filters = {name: Filters(framework) for name, framework in engine.frameworks.items()}
        self._changes = RowChanges(engine.table, engine.nominator)
        self._classes = PodClasses(engine.table, self._changes)
        self._rooms: dict[int, Room] = {}  # by priority
        self._shape = (0, 0)  # of the table when the rooms were made
        self._records_SW = np.zeros((0, REQUESTS + 1), np.int64)
        self._free: list[int] = []
        self._events = {ASSIGNED_POD_DELETE, ASSIGNED_POD_SCALE_DOWN}  # for membership only
        engine.nominator.listeners.append(self._on_nomination)

    def __len__(self) -> int:
        return len(self._records_SW) - len(self._free)

    @property
    def clock(self) -> int:
        """Names the state of the nodes that the last ``admit`` or ``first`` saw."""
        return self._changes.clock

    def admit(self, pod: PodInfo, rejected_by: tuple[str, ...]) -> int:
        """Give a slot to a Pod that has just failed; -1 if the screen cannot tell when it is worth another attempt. O(nodes)."""
        filters = self._filters[pod.facts.scheduler_name]
        local, nominated_row = filters.local(pod, rejected_by), self._nominated_row(pod)
        if local is None or nominated_row is None or filters.has_custom_post_filter or pod.facts.spec.get("resourceClaims"):
            return -1
        preempts = filters.preempts and pod.facts.preemption_policy != "Never" and nominated_row < 0
        plain = PodClass(pod.copy(), filters, preempts, local)
        slot = self._new_slot(filters.requests(pod))
        # Topology masks are expensive to keep current, so only Pods that would pass without one get one.
        if not self._holds(slot, replace(plain)):
            plain.topology = Topology(plain.pod, filters, self._handle, preempts)
            if not self._holds(slot, plain):
                self.release(slot)
                return -1
        self._records_SW[slot, NOMINATED_ROW] = nominated_row
        for plugin in local:
            self._events.update(plugin.events())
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

    def _new_slot(self, requests: list[tuple[int, int]]) -> int:
        self._follow_shape()
        if not self._free:
            count = len(self._records_SW)
            self._records_SW = grown(self._records_SW, max(SLOTS_FIRST, 2 * count))
            self._free = list(reversed(range(count, len(self._records_SW))))
        amounts = [0] * (self._records_SW.shape[1] - REQUESTS)
        for column, amount in requests:
            amounts[column] = amount
        slot = self._free.pop()
        self._records_SW[slot] = [RETRY, -1, *amounts]
        return slot

    def _holds(self, slot: int, wanted: PodClass) -> bool:
        """Move a slot to a class; whether its Pod then fits on no node."""
        self.retry(slot)
        self._records_SW[slot, CLASS] = self._classes.join(wanted).number
        return self.first(array("i", (slot,)), wanted.pod.facts.priority, 0) == 1

    def retry(self, slot: int) -> None:
        """Let a slot pass the next time that it is screened."""
        self._classes.leave(self._records_SW.item(slot, CLASS))
        self._records_SW[slot, CLASS] = RETRY

    def release(self, slot: int) -> None:
        """Free a slot."""
        self.retry(slot)
        self._free.append(slot)

    def first(self, slots: Sequence[int], priority: int, since: int) -> int:
        """The index of the first Pod that is worth an attempt, or ``len(slots)``.

        Args:
            slots: an ``array("i")`` of Pods of one priority.
            priority: their priority.
            since: a ``clock`` at which none of them was worth an attempt.
        """
        classes = self._classes
        classes.refresh()
        rows = self._changes.since(since)
        room = self._room(priority).of(rows)
        masks, index = classes.masks_C, 0
        narrowed: set[int] = set()  # for membership only
        while (index := first_fit(slots, index, self._records_SW, masks, classes.plane_C, room, rows)) < len(slots):
            number = self._records_SW.item(slots[index], CLASS)
            mask = masks[number]
            if mask is None or number in narrowed or not classes.by_number[number].local:
                break
            masks = masks if narrowed else masks.copy()
            masks[number] = classes.narrowed(classes.by_number[number], mask, rows, priority)
            narrowed.add(number)
        return index

    def _room(self, priority: int) -> Room:
        self._follow_shape()
        if priority not in self._rooms:
            self._rooms[priority] = Room(self._table, self._nominator, self._changes, priority)
        return self._rooms[priority]

    def _follow_shape(self) -> None:
        shape = (self._table.capacity, len(self._table.columns))
        if shape != self._shape:
            self._records_SW = np.ascontiguousarray(np.insert(self._records_SW, [-1] * (shape[1] - self._shape[1]), 0, axis=1))
            self._shape = shape
            self._rooms.clear()

    # ---- what changes ----------------------------------------------------------------------------------------------------------

    def wakes(self, event: ClusterEvent, old: Any, new: Any) -> bool:
        """Take in an event that the node table already shows; whether the admitted Pods should be screened again."""
        classes = self._classes
        if event.resource == "Node" and event != NODE_CONDITION:
            for found in classes.by_number.values() if len(self) <= REPORTED_PODS_MAX else ():
                classes.dissolve(found)
            return True
        if classes.follows_pods and event.resource == "namespaces" and event.action == "Update":
            for found in classes.by_number.values():
                if found.topology is not None:
                    classes.dissolve(found)
        if classes.follows_pods and event.resource == "AssignedPod":
            for obj in filter(None, (old, new)):
                classes.pod_changed(self._memo.info(obj))
            return event in self._events or classes.refresh()
        return event in self._events

    def pod_changed(self, pod: PodInfo) -> None:
        """A Pod changed on a node without an event: it was assumed, or it began to terminate."""
        if self._classes.follows_pods:
            self._classes.pod_changed(pod)

    def _on_nomination(self, pod: PodInfo, _node_name: str) -> None:
        self.pod_changed(pod)
