"""The unschedulable Pods, in the order of their last failures: single ones that hints wake, and cohorts that the backlog screen wakes.

Upstream retries every Pod that lacks resources whenever any Pod ends. Here such Pods are merged into cohorts, and a cohort takes their
way through the active and back-off queues as one entry. At the head of the queue it gives up only the Pods that pass the screen. The
others are treated as if they had failed at that moment, so timestamps, back-off and order develop as they do upstream.
"""

from array import array
from collections import OrderedDict
from collections.abc import Callable
from operator import attrgetter
from typing import Any

from kubesim.scheduler.backlog import Screen
from kubesim.scheduler.pod_facts import PodInfo
from kubesim.scheduler.queued_pod import WAITING, Cohort, QueuedPod
from kubesim.scheduler.queueing_hints import Event, HintGroups

# While few Pods wait, their first retries are made and reported as upstream's are: tests look at those Events, and they cost little.
FEW_PODS, FIRST_ATTEMPTS = 8, 3


class Unschedulable:
    """See the module. Entries with an equal ``rank`` stay together in every queue. Without a ``screen`` there are no cohorts."""

    def __init__(self, groups: HintGroups, screen: Screen | None, rank: Callable[[QueuedPod], Any]) -> None:
        self._groups, self._screen, self._rank = groups, screen, rank
        self.entries: OrderedDict[QueuedPod, None] = OrderedDict()
        self._cohorts: dict[QueuedPod, None] = {}  # those among the entries
        self._members: dict[int, QueuedPod] = {}  # by slot; a slot of a removed Pod stays in its cohort until that is screened
        self._ticket = 0  # counts down, so that it matches no entry of a heap

    def add(self, queued: QueuedPod, copies: int) -> None:
        """A Pod has just failed."""
        screen = self._screen
        if screen is not None and copies == 1 and (queued.attempts > FIRST_ATTEMPTS or len(self.entries) + len(self._members) >= FEW_PODS):
            queued.slot = screen.admit(queued.info, queued.plugins)
        if screen is None or queued.slot < 0:
            self._append(queued)
            self._groups.add(queued)
            return
        queued.place = WAITING
        self._members[queued.slot] = queued
        self._add_cohort(Cohort(queued.info, queued.timestamp_ns, queued.failure_count, array("i", (queued.slot,)), screen.clock))

    def _add_cohort(self, cohort: Cohort) -> None:
        last = next(reversed(self.entries), None)
        if isinstance(last, Cohort) and self._rank(last) == self._rank(cohort):
            last.slots.extend(cohort.slots)
        else:
            self._append(cohort)
            self._cohorts[cohort] = None

    def _append(self, entry: QueuedPod) -> None:
        self._ticket -= 1
        entry.place, entry.ticket = WAITING, self._ticket
        self.entries[entry] = None

    def remove(self, entry: QueuedPod) -> None:
        """Take out a Pod, a cohort, or a member of a cohort."""
        if self._screen is not None and entry.slot >= 0:
            self._screen.retry(entry.slot)
            del self._members[entry.slot]
            entry.slot = -1
            return
        del self.entries[entry]
        if isinstance(entry, Cohort):
            del self._cohorts[entry]
        else:
            self._groups.remove(entry)

    def update(self, queued: QueuedPod, info: PodInfo) -> None:
        """Replace the object of a waiting Pod; it keeps its position."""
        if self._screen is not None and queued.slot >= 0:
            if _screened_parts(queued.info) != _screened_parts(info):
                self._screen.retry(queued.slot)
            queued.info = info
        else:
            self._groups.remove(queued)
            queued.info = info
            self._groups.add(queued)

    def helped_by(self, event: Event, but: str) -> list[QueuedPod]:
        """The entries to requeue after an event, in order, without the single Pod whose uid is ``but``."""
        if not self.entries and not self._members:
            return []
        found = [queued for queued in self._groups.helped_by(event) if queued.info.uid != but]
        if self._screen is not None and self._members and self._screen.wakes(*event):
            found += self._cohorts
        return sorted(found, key=attrgetter("ticket"), reverse=True)

    def take_from(self, cohort: Cohort, now_ns: int) -> QueuedPod | None:
        """Take out a cohort's first Pod that passes the screen; those before it fail without an attempt. None leaves it empty."""
        screen, slots = self._screen, cohort.slots
        assert screen is not None
        while slots:
            index = screen.first(slots, cohort.info.facts.priority, cohort.since)
            if index:
                self._add_cohort(Cohort(cohort.info, now_ns, cohort.failure_count + 1, slots[:index], screen.clock))
                del slots[:index]
            if slots:
                screen.release(slots[0])
                queued = self._members.pop(slots.pop(0), None)
                if queued is not None:
                    queued.slot, queued.timestamp_ns, queued.failure_count = -1, cohort.timestamp_ns, cohort.failure_count
                    return queued
        return None

    def check(self, waiting: list[QueuedPod], requeued: list[Cohort]) -> None:
        """Verify that each waiting Pod is an entry, or a member of one cohort here or among the ``requeued``. Raises AssertionError."""
        singles = [queued for queued in waiting if queued.slot < 0]
        self._groups.check(singles)
        assert set(self.entries) == {*singles, *self._cohorts}
        assert self._members == {queued.slot: queued for queued in waiting if queued.slot >= 0}
        slots = [slot for entry in (*self._cohorts, *requeued) if isinstance(entry, Cohort) for slot in entry.slots]
        assert len(slots) == len(set(slots)) == len(self._screen or ()) and self._members.keys() <= set(slots)
        times = [entry.timestamp_ns for entry in self.entries]
        assert times == sorted(times), times


def _screened_parts(info: PodInfo) -> tuple[Any, ...]:
    """What the screen's verdict on a Pod may depend on. A custom filter may read annotations."""
    return info.obj["spec"], info.labels, info.obj["metadata"].get("annotations"), info.is_terminating, info.nominated_node
