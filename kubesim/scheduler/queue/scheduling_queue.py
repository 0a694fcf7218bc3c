"""The scheduling queue: Pods to try now, Pods in back-off, Pods that wait for an event, and gated Pods. Callers pass in the time.

    add -> active -> pop -> (in flight) -> done | fail
    fail -> waiting (for an event that may help)  -> back-off or active
    fail without a rejecting plugin (an error)    -> error back-off

- The active queue is ordered by priority, highest first, then by the time of entry.
- A back-off lasts 1 s * 2^(failures - 1), at most 10 s, and to the end of the second in which it expires. Errors have a separate count.
- When no Pod is active, the first one in back-off is popped early, unless it backs off after an error.
- Events that happen while a Pod is in flight are recorded, and count if it fails.
- A Pod that has waited for more than five minutes is retried anyway. That is checked every 30 s while any Pod waits.

The compiled base class ``Queue`` implements all of this. This module adds ``check``, which verifies its invariants.

For speed, many unschedulable Pods can be grouped into one entry, a *cohort*, that moves between the queues as a whole
(``_core/scheduler/waiting.pyx``). The ``Backlog`` is a table that finds the members of a cohort that may fit now. A Pod's ``slot`` is its
index in that table, or negative if the Pod is in no cohort.

Upstream: pkg/scheduler/backend/queue (scheduling_queue.go, active_queue.go, backoff_queue.go).
"""

from collections.abc import Callable
from typing import Any

from kubesim._core.scheduler.backlog import Backlog
from kubesim._core.scheduler.queue import Queue
from kubesim._core.scheduler.waiting import ACTIVE, BACKOFF, ERROR_BACKOFF, GATED, IN_FLIGHT, WAITING, Cohort
from kubesim.scheduler.config.profile import SchedulerConfig
from kubesim.scheduler.queue.hints import Hints, hint_groups
from kubesim.scheduler.state import PodInfo

Gate = Callable[[PodInfo], tuple[str, str] | None]  # runs PreEnqueue: (plugin name, message) if the Pod is gated
SortKey = Callable[[PodInfo, int], Any]  # (Pod, when it was queued) -> its sort key; the smallest is popped first


class SchedulingQueue(Queue):
    """The compiled queue, with a check of its invariants. The 30 s intervals of the periodic retry count from ``start_ns``.

    ``hints`` are the plugins' queueing hints, which say whether an event may help a waiting Pod, or a function that returns them.
    """

    __slots__ = ()

    def __init__(
        self,
        config: SchedulerConfig,
        gate: Gate,
        hints: Hints | Callable[[], Hints],
        start_ns: int = 0,
        sort_key: SortKey | None = None,
        backlog: Backlog | None = None,
    ) -> None:
        super().__init__(config, gate, hint_groups(hints), start_ns, sort_key, backlog)

    def check(self) -> None:
        """Verify that every Pod is in exactly the part of the queue that its ``place`` names. Raises AssertionError. O(Pods)."""
        pods_by_place = {ACTIVE: self.active.pods(), BACKOFF: self.backoff.pods(), ERROR_BACKOFF: self.error_backoff.pods()}
        for uid, queued in self.pods.items():
            assert queued.info.uid == uid
            for place, pods in pods_by_place.items():
                assert (queued.place == place) == (queued in pods), queued
            assert (queued.place == GATED) == (queued.gate is not None), queued
        assert all(len(pods) == len(dict.fromkeys(pods)) for pods in pods_by_place.values())
        assert self.flight_count == sum(queued.place == IN_FLIGHT for queued in self)
        gated = {uid: queued for pods in self.gated.values() for uid, queued in pods.items()}
        assert gated == {uid: queued for uid, queued in self.pods.items() if queued.place == GATED}
        self._check_waiting([entry for entries in pods_by_place.values() for entry in entries if isinstance(entry, Cohort)])

    def _check_waiting(self, requeued: list[Cohort]) -> None:
        """Verify that each waiting Pod is either an entry itself, or a member of exactly one waiting or requeued cohort."""
        waiting, pods = self.waiting, [queued for queued in self.pods.values() if queued.place == WAITING]
        singles = [queued for queued in pods if queued.slot < 0]
        self.hints.check(singles)
        entries = [entry for entry in waiting.entries if entry is not None]
        assert set(entries) == {*singles, *waiting.cohorts}
        assert waiting.members == {queued.slot: queued for queued in pods if queued.slot >= 0}
        if waiting.backlog is not None:  # the backlog identifies a cohort by its ``sequence`` number
            slots = [slot for cohort in (*waiting.cohorts, *requeued) for slot in waiting.backlog.slots(cohort.sequence)]
            assert len(slots) == len(set(slots)) == len(waiting.backlog) and waiting.members.keys() <= set(slots)
        times = [entry.timestamp_ns for entry in entries]
        assert times == sorted(times), times
