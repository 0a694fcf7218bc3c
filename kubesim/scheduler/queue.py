"""The scheduling queue: Pods to try now, Pods in back-off, Pods that wait for an event, and gated Pods. Pure: time is an argument.

    add -> active -> pop -> (in flight) -> done | fail
    fail -> waiting (for an event that may help)  -> back-off or active
    fail without a rejecting plugin (an error)    -> error back-off

Active: by priority, highest first, then by the time of entering, then by arrival. Back-off: 1 s * 2^(failures - 1), at most 10 s,
errors counted apart; it ends on whole seconds. When nothing is active the head of the back-off is popped early, but not after
errors. Events that happen while a Pod is in flight are recorded and count when it fails. A Pod that waited for more than five
minutes is tried anyway; that is looked at every 30 s, and only while somebody waits.

An entry of the active or back-off queue may be a cohort, which stands for many Pods (unschedulable.py).

Upstream: pkg/scheduler/backend/queue (scheduling_queue.go, active_queue.go, backoff_queue.go).
"""

import heapq
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from kubesim.kernel.time import SECOND
from kubesim.scheduler.backlog import Screen
from kubesim.scheduler.contract import ClusterEvent
from kubesim.scheduler.pod_facts import PodInfo
from kubesim.scheduler.profile import SchedulerConfig
from kubesim.scheduler.queued_pod import ACTIVE, BACKOFF, ERROR_BACKOFF, GATED, GONE, IN_FLIGHT, PARKED, WAITING, Cohort, QueuedPod
from kubesim.scheduler.queueing_hints import Event, HintGroups, Hints, InFlight
from kubesim.scheduler.unschedulable import Unschedulable

Gate = Callable[[PodInfo], tuple[str, str] | None]
SortKey = Callable[[PodInfo, int], Any]  # (Pod, since when it waits) -> its place among others, the smallest first


def by_priority(info: PodInfo, timestamp_ns: int) -> tuple[int, int]:
    """Higher priority first, then who has waited longer: PrioritySort."""
    return -info.facts.priority, timestamp_ns


class SchedulingQueue:
    """See the module. ``start_ns`` is the time that the 30 s checks count from. Operations are O(log n) unless said otherwise."""

    def __init__(
        self,
        config: SchedulerConfig,
        gate: Gate,
        hints: Hints,
        start_ns: int = 0,
        sort_key: SortKey | None = None,
        screen: Screen | None = None,
    ) -> None:
        self._config = config
        self._gate = gate
        self._sort_key = sort_key or by_priority
        self._hints = HintGroups(hints)
        self._start_ns = start_ns
        self._ticket = 0
        self._pods: dict[str, QueuedPod] = {}
        # A heap of bursts: (sort key, first ticket, (ticket, Pod) in the order of their tickets). Only the latest burst is added to.
        self._active: list[tuple[Any, int, deque[tuple[int, QueuedPod]]]] = []
        self._latest: tuple[Any, deque[tuple[int, QueuedPod]]] | None = None
        self._backoff: list[tuple[int, Any, int, QueuedPod]] = []
        self._error_backoff: list[tuple[int, Any, int, QueuedPod]] = []
        self._waiting = Unschedulable(self._hints, screen, self._rank)
        self._gated: dict[str, dict[str, QueuedPod]] = {}  # by the plugin that keeps them out
        self._in_flight = InFlight()

    # ---- in and out ----------------------------------------------------------------------------------------------------------

    def __len__(self) -> int:
        return len(self._pods)

    def __iter__(self) -> Iterator[QueuedPod]:
        return iter(self._pods.values())

    def get(self, uid: str) -> QueuedPod | None:
        """The Pod, wherever in the queue or in flight, or None."""
        return self._pods.get(uid)

    def add(self, info: PodInfo, now_ns: int) -> None:
        """A Pod without a node was seen first."""
        queued = self._pods[info.uid] = QueuedPod(info, now_ns)
        self._activate(queued)

    def update(self, info: PodInfo, changes: list[ClusterEvent], old: Any, now_ns: int) -> None:
        """A Pod of the queue was changed; ``changes`` are its own events."""
        queued = self._pods[info.uid]
        place, events = queued.place, [(event, old, info.obj) for event in changes]
        if place == WAITING:
            self._waiting.update(queued, info)
            if any(self._hints.may_help(queued, event) for event in events):
                self._waiting.remove(queued)
                self._requeue(queued, now_ns)
            return
        before, queued.info = queued.info, info
        if place == IN_FLIGHT:
            for event in events:
                self._in_flight.record(event, info.uid)
        elif place == GATED:
            self._activate(queued)
        elif before.facts.priority != info.facts.priority:
            self._push(queued, place)

    def remove(self, uid: str) -> None:
        """The Pod is gone, or bound by somebody else; unknown ones are ignored."""
        queued = self._pods.pop(uid, None)
        if queued is not None:
            if queued.place == WAITING:
                self._waiting.remove(queued)
            elif queued.place == IN_FLIGHT:
                self._in_flight.end(uid)
            elif queued.gate is not None:
                del self._gated[queued.gate[0]][uid]
            queued.place, queued.ticket = GONE, 0

    def pop(self, now_ns: int) -> QueuedPod | None:
        """The next Pod to try; it is in flight until ``done`` or ``fail``. None when there is none."""
        if self._backoff or self._error_backoff or self._waiting.entries:
            self.flush(now_ns)
        while (entry := self._first_active() or self._head(self._backoff)) is not None:
            queued = self._take_from(entry, now_ns) if isinstance(entry, Cohort) else entry
            if queued is not None:
                self._take_off(queued)
                return queued
        return None

    def _take_from(self, cohort: Cohort, now_ns: int) -> QueuedPod | None:
        queued = self._waiting.take_from(cohort, now_ns)
        if not cohort.slots:
            cohort.ticket = 0
        if queued is not None and self._gate(queued.info) is not None:
            self._activate(queued)
            return None
        return queued

    def pop_alike(self, is_alike: Callable[[PodInfo], bool], count_max: int) -> list[QueuedPod]:
        """The Pods that ``pop`` would give next, as long as they are active and alike."""
        found: list[QueuedPod] = []
        while len(found) < count_max and (queued := self._first_active()) is not None:
            if isinstance(queued, Cohort) or not is_alike(queued.info):
                break
            self._take_off(queued)
            found.append(queued)
        return found

    def take(self, uid: str) -> QueuedPod | None:
        """Take a Pod out of turn, as ``pop`` would; None if it is unknown, gated or in flight."""
        queued = self._pods.get(uid)
        if queued is None or queued.place in (GATED, IN_FLIGHT):
            return None
        if queued.place == WAITING:
            self._waiting.remove(queued)
        self._take_off(queued)
        return queued

    def park(self, queued: QueuedPod) -> None:
        """The Pod in flight waits until ``take`` or ``activate``: another Pod of its gang waits in its place."""
        self._in_flight.end(queued.info.uid)
        queued.place = PARKED

    def _take_off(self, queued: QueuedPod) -> None:
        """Its entry in a heap becomes stale."""
        queued.place, queued.ticket = IN_FLIGHT, 0
        queued.attempts += 1
        self._in_flight.begin(queued.info.uid)

    def done(self, uid: str) -> None:
        """The Pod in flight was bound. It leaves the queue."""
        self._in_flight.end(uid)
        queued = self._pods.pop(uid, None)
        if queued is not None:
            queued.place = GONE

    def fail(self, queued: QueuedPod, plugins: tuple[str, ...], now_ns: int, copies: int = 1) -> None:
        """The Pod in flight was rejected by ``plugins``; by none of them means an error, which is tried again after back-off."""
        if queued.place != IN_FLIGHT:  # it was removed meanwhile
            return
        events = self._in_flight.events(queued.info.uid)
        self._in_flight.end(queued.info.uid)
        queued.timestamp_ns = now_ns
        queued.plugins = plugins
        if not plugins:
            queued.error_count += 1
            self._push(queued, ERROR_BACKOFF)
            return
        queued.failure_count += 1
        queued.error_count = 0
        if any(self._hints.may_help(queued, event) for event in events):
            self._requeue(queued, now_ns)
        else:
            self._waiting.add(queued, copies)

    # ---- events --------------------------------------------------------------------------------------------------------------

    def event(self, event: ClusterEvent, old: Any, new: Any, now_ns: int, but: str = "") -> int:
        """Something happened: move the waiting Pods that it may help, ``but`` one (its uid); how many entries moved."""
        if not self._pods:
            return 0
        happened = (event, old, new)
        helped = self._waiting.helped_by(happened, but)
        for entry in helped:
            self._waiting.remove(entry)
            self._requeue(entry, now_ns)
        if event not in self._hints.events:
            return len(helped)
        self._in_flight.record(happened)
        return len(helped) + self._reconsider(happened)

    def _reconsider(self, happened: Event) -> int:
        """Ask the gates again about the Pods that an event may let in; how many entered. O(Pods of the gates with a hint for it)."""
        entered = 0
        for pods in list(self._gated.values()):
            for queued in [queued for queued in pods.values() if self._hints.may_help(queued, happened)]:
                self._activate(queued)
                entered += queued.place == ACTIVE
        return entered

    def activate(self, uids: Iterable[str]) -> None:
        """Try these Pods as soon as possible if they wait for an event or for the end of a back-off; others are left alone."""
        for uid in uids:
            queued = self._pods.get(uid)
            if queued is None or queued.place not in (WAITING, BACKOFF, ERROR_BACKOFF, PARKED):
                continue
            if queued.place == WAITING:
                self._waiting.remove(queued)
            self._activate(queued)

    def flush(self, now_ns: int) -> None:
        """Move what has waited long enough; amortized O(log n) per moved Pod."""
        for heap in (self._backoff, self._error_backoff):
            while heap and (queued := self._head(heap)) is not None and heap[0][0] <= now_ns:
                heapq.heappop(heap)
                self._activate(queued)
        while self._waiting.entries:
            queued = next(iter(self._waiting.entries))
            if self._flush_ns(queued) > now_ns:
                return
            self._waiting.remove(queued)
            self._requeue(queued, now_ns)

    @property
    def backs_off(self) -> bool:
        """Whether a Pod waits for the end of its back-off."""
        return any(self._head(heap) is not None for heap in (self._backoff, self._error_backoff))

    def next_deadline_ns(self) -> int | None:
        """When ``flush`` will have something to do, if nothing else happens; None: never."""
        deadlines = [heap[0][0] for heap in (self._backoff, self._error_backoff) if self._head(heap) is not None]
        if self._waiting.entries:
            deadlines.append(self._flush_ns(next(iter(self._waiting.entries))))
        return min(deadlines, default=None)

    def has_ready(self, now_ns: int) -> bool:
        """Whether ``pop`` would give a Pod, or has a cohort to screen."""
        self.flush(now_ns)
        return self._first_active() is not None or self._head(self._backoff) is not None

    # ---- places --------------------------------------------------------------------------------------------------------------

    def _activate(self, queued: QueuedPod) -> None:
        """Let the gates decide, then enter the active heap."""
        if queued.gate is not None:
            self._gated[queued.gate[0]].pop(queued.info.uid, None)
        queued.gate = None if isinstance(queued, Cohort) else self._gate(queued.info)
        if queued.gate is not None:
            queued.place, queued.ticket = GATED, 0
            queued.plugins = (queued.gate[0],)
            self._gated.setdefault(queued.gate[0], {})[queued.info.uid] = queued
        else:
            self._push(queued, ACTIVE)

    def _requeue(self, queued: QueuedPod, now_ns: int) -> None:
        """To the back-off if it is not over, else to the active heap."""
        if self._backoff_end_ns(queued) > now_ns:
            self._push(queued, BACKOFF)
        else:
            self._activate(queued)

    def _push(self, queued: QueuedPod, place: str) -> None:
        self._ticket += 1
        queued.place, queued.ticket = place, self._ticket
        key = self._sort_key(queued.info, queued.timestamp_ns)
        if place != ACTIVE:
            heap = self._backoff if place == BACKOFF else self._error_backoff
            heapq.heappush(heap, (self._backoff_end_ns(queued), key, self._ticket, queued))
            return
        if self._latest is None or self._latest[0] != key:
            self._latest = (key, deque())
            heapq.heappush(self._active, (key, self._ticket, self._latest[1]))
        self._latest[1].append((self._ticket, queued))

    def _first_active(self) -> QueuedPod | None:
        """The next Pod to try, after dropping stale entries."""
        while self._active:
            entries = self._active[0][2]
            while entries:
                ticket, queued = entries[0]
                if queued.ticket == ticket:
                    return queued
                entries.popleft()
            heapq.heappop(self._active)
            if self._latest is not None and self._latest[1] is entries:
                self._latest = None
        return None

    def _head(self, heap: list[Any]) -> QueuedPod | None:
        """The head of a heap, after dropping stale entries."""
        while heap:
            queued: QueuedPod = heap[0][-1]
            if queued.ticket == heap[0][-2]:
                return queued
            heapq.heappop(heap)
        return None

    def _backoff_ns(self, queued: QueuedPod) -> int:
        """initial * 2^(n - 1) after n failures, at most the maximum."""
        count = queued.error_count or queued.failure_count
        return min(self._config.backoff_initial_ns << min(count - 1, 40), self._config.backoff_max_ns) if count else 0

    def _backoff_end_ns(self, queued: QueuedPod) -> int:
        """Cut to a whole second."""
        return (queued.timestamp_ns + self._backoff_ns(queued)) // SECOND * SECOND

    def _rank(self, entry: QueuedPod) -> tuple[Any, ...]:
        """Everything that decides where an entry goes when it is requeued."""
        return entry.timestamp_ns, entry.info.facts.priority, self._backoff_ns(entry), self._sort_key(entry.info, entry.timestamp_ns)

    def _flush_ns(self, queued: QueuedPod) -> int:
        """The first check after the Pod has waited for longer than the maximum."""
        period_ns = self._config.unschedulable_flush_ns
        over_ns = queued.timestamp_ns + self._config.unschedulable_max_ns - self._start_ns
        return self._start_ns + (over_ns // period_ns + 1) * period_ns

    def check(self) -> None:
        """Verify that every Pod is in exactly the place it says. Raises AssertionError. O(n)."""
        active = [(key, *entry) for key, _, entries in self._active for entry in entries]
        entries: dict[str, list[Any]] = {ACTIVE: active, BACKOFF: self._backoff, ERROR_BACKOFF: self._error_backoff}
        live = {place: [entry[-1] for entry in heap if entry[-1].ticket == entry[-2]] for place, heap in entries.items()}
        for uid, queued in self._pods.items():
            assert queued.info.uid == uid
            for place, pods in live.items():
                assert (queued.place == place) == (queued in pods), queued
            assert (queued.place == IN_FLIGHT) == (uid in self._in_flight), queued
            assert (queued.place == GATED) == (queued.gate is not None), queued
        assert all(len(pods) == len(dict.fromkeys(pods)) for pods in live.values())
        assert all(uid in self._pods for uid in self._in_flight)
        gated = {uid: queued for pods in self._gated.values() for uid, queued in pods.items()}
        assert gated == {uid: queued for uid, queued in self._pods.items() if queued.place == GATED}
        cohorts = [entry for entries in live.values() for entry in entries if isinstance(entry, Cohort)]
        self._waiting.check([queued for queued in self._pods.values() if queued.place == WAITING], cohorts)
