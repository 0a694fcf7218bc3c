"""The scheduling queue, as ``kubesim.scheduler.queue`` describes it. The reference is tests/property/test_scheduler_queue.py."""

from libc.stdint cimport int64_t

from kubesim._core.scheduler.backlog cimport EMPTY
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.waiting cimport Cohort, Ordering, QueuedPod, Unschedulable, new_entry

import collections
import heapq

from kubesim._core.scheduler import waiting as places

cdef enum:
    EVENTS_KEPT = 1024  # recorded events that no Pod in flight needs are dropped when there are so many

cdef int64_t SECOND = 1_000_000_000
cdef object GONE = places.GONE, ACTIVE = places.ACTIVE, BACKOFF = places.BACKOFF, ERROR_BACKOFF = places.ERROR_BACKOFF
cdef object WAITING = places.WAITING, GATED = places.GATED, IN_FLIGHT = places.IN_FLIGHT, PARKED = places.PARKED
cdef object heappush = heapq.heappush, heappop = heapq.heappop, deque = collections.deque


cdef object gate_group(QueuedPod queued):
    """The plugin whose events may let a gated Pod in; None if only an update of the Pod can."""
    return None if getattr(queued.gate[1], "needs_pod_update", False) else queued.gate[0]


cdef class Queue:
    """``gate(info)`` returns (plugin, message) to keep a Pod out; None lets all in. Operations are O(log n) unless said otherwise."""

    def __init__(self, config, gate, hints, int64_t start_ns, sort_key, screen):
        self.gate, self.hints, self.start_ns = gate, hints, start_ns
        self.flush_period_ns, self.waiting_max_ns = config.unschedulable_flush_ns, config.unschedulable_max_ns
        self.ordering = Ordering(sort_key, config.backoff_initial_ns, config.backoff_max_ns)
        self.waiting = Unschedulable(hints, screen, self.ordering)
        self.pods, self.gated, self.in_flight = {}, {}, {}
        self.active, self.backoff, self.error_backoff, self.recorded = [], [], [], []

    # ---- in and out ----------------------------------------------------------------------------------------------------------

    def __len__(self):
        return len(self.pods)

    def __iter__(self):
        return iter(self.pods.values())

    def get(self, uid):
        """The Pod, wherever in the queue or in flight, or None."""
        return self.pods.get(uid)

    cpdef int add(self, PodInfo info, int64_t now_ns) except -1:
        """A Pod without a node was seen first."""
        self.pods[info.uid] = queued = new_entry(QueuedPod, info, now_ns)
        return self.enter(queued)

    def update(self, PodInfo info not None, changes, old, int64_t now_ns):
        """A Pod of the queue was changed; ``changes`` are its own events."""
        cdef QueuedPod queued = self.pods[info.uid]
        events = [(event, old, info.obj) for event in changes]
        if queued.place is WAITING:
            self.waiting.update(queued, info)
            if any([self.hints.may_help(queued, event) for event in events]):
                self.waiting.remove(queued)
                self.requeue(queued, now_ns)
            return
        before, queued.info = queued.info, info
        if queued.place is IN_FLIGHT:
            self.recorded.extend([(info.uid, event) for event in events])
        elif queued.place is GATED:
            self.enter(queued)
        elif before.facts.priority != info.facts.priority and queued.place is not PARKED:
            self.push(queued, queued.place)

    def remove(self, uid):
        """The Pod is gone, or bound by another scheduler; unknown ones are ignored."""
        cdef QueuedPod queued = self.pods.pop(uid, None)
        if queued is not None:
            if queued.place is WAITING:
                self.waiting.remove(queued)
            elif queued.place is IN_FLIGHT:
                self.land(uid)
            elif queued.gate is not None:
                del self.gated[gate_group(queued)][uid]
            queued.place, queued.ticket = GONE, 0

    cpdef QueuedPod pop(self, int64_t now_ns):
        """The next Pod to try; it is in flight until ``done``, ``fail`` or ``park``. None when there is none."""
        cdef QueuedPod entry, queued
        self.flush(now_ns)
        while True:
            entry = self.first_active()
            if entry is None:
                entry = head(self.backoff)
            if entry is None:
                return None
            queued = entry
            if type(entry) is Cohort:
                queued = self.waiting.take_from(<Cohort> entry, now_ns)
                if (<Cohort> entry).sequence == EMPTY:
                    entry.ticket = 0
                if queued is not None and self.gate is not None and self.gate(queued.info) is not None:
                    self.enter(queued)
                    continue
            if queued is not None:
                self.take_off(queued)
                return queued

    def has_active(self):
        """Whether ``pop_alike`` has anything to look at."""
        return self.first_active() is not None

    def pop_alike(self, is_alike, Py_ssize_t count_max):
        """The Pods that ``pop`` would give next, as long as they are active and alike."""
        cdef list found = []
        while len(found) < count_max:
            queued = self.first_active()
            if queued is None or type(queued) is Cohort or not is_alike(queued.info):
                break
            self.take_off(queued)
            found.append(queued)
        return found

    cpdef QueuedPod take(self, uid):
        """Take a Pod out of turn, as ``pop`` would; None if it is unknown, gated or in flight."""
        cdef QueuedPod queued = self.pods.get(uid)
        if queued is None or queued.place is GATED or queued.place is IN_FLIGHT:
            return None
        if queued.place is WAITING:
            self.waiting.remove(queued)
        self.take_off(queued)
        return queued

    cdef int take_off(self, QueuedPod queued) except -1:
        """Its entry in a heap becomes stale, and events are recorded for it from now on."""
        queued.place, queued.ticket = IN_FLIGHT, 0
        queued.attempts += 1
        self.in_flight[queued.info.uid] = self.recorded_start + len(self.recorded)
        return 0

    cdef int land(self, uid) except -1:
        """Stop recording for a Pod; unknown ones are ignored."""
        self.in_flight.pop(uid, None)
        if self.recorded and (not self.in_flight or len(self.recorded) > EVENTS_KEPT):
            first = next(iter(self.in_flight.values()), self.recorded_start + len(self.recorded))
            del self.recorded[: first - self.recorded_start]
            self.recorded_start = first
        return 0

    cpdef int done(self, uid) except -1:
        """The Pod in flight was bound. It leaves the queue."""
        cdef QueuedPod queued = self.pods.pop(uid, None)
        if queued is not None:
            queued.place = GONE
        return self.land(uid)

    def park(self, QueuedPod queued not None):
        """The Pod in flight waits until ``take`` or ``activate``: another Pod of its gang waits in its place."""
        self.land(queued.info.uid)
        queued.place = PARKED

    def fail(self, QueuedPod queued not None, tuple plugins not None, int64_t now_ns, int64_t copies=1):
        """The Pod in flight was rejected by ``plugins``; by none of them means an error, which is tried again after back-off.

        The screen holds it until ``copies`` of it fit. With 0 it is not screened.
        """
        if queued.place is not IN_FLIGHT:  # it was removed meanwhile
            return
        uid = queued.info.uid
        events = [event for about, event in self.recorded[self.in_flight[uid] - self.recorded_start :] if about in ("", uid)]
        self.land(uid)
        queued.timestamp_ns, queued.plugins = now_ns, plugins
        if not plugins:
            queued.error_count += 1
            self.push(queued, ERROR_BACKOFF)
            return
        queued.failure_count += 1
        queued.error_count = 0
        if events and any([self.hints.may_help(queued, event) for event in events]):
            self.requeue(queued, now_ns)
        else:
            self.waiting.add(queued, copies)

    # ---- events --------------------------------------------------------------------------------------------------------------

    cdef bint reads_objects(self) except -1:
        """Whether ``event`` may look at the objects of an event of a Pod."""
        if self.waiting.single_count() or self.in_flight or self.gated:
            return True
        return self.waiting.screen is not None and self.waiting.screen.follows_pods

    cpdef Py_ssize_t event(self, event, old, new, int64_t now_ns, but="") except -1:
        """Something happened: move the waiting Pods that it may help, ``but`` one (its uid); how many entries moved."""
        cdef QueuedPod queued
        cdef Py_ssize_t moved = 0
        for queued in self.waiting.helped_by(event, old, new, but) if self.waiting.members or len(self.waiting.entries) else ():
            self.waiting.remove(queued)
            self.requeue(queued, now_ns)
            moved += 1
        if not (self.in_flight or self.gated):
            return moved
        if self.hinted is None:
            self.hinted = self.hints.events()
        if event not in self.hinted:
            return moved
        happened = (event, old, new)
        if self.in_flight:
            self.recorded.append(("", happened))
        for pods in [pods for plugin, pods in self.gated.items() if plugin is not None]:  # O(these Pods)
            for queued in [each for each in pods.values() if self.hints.may_help(each, happened)]:
                self.enter(queued)
                moved += queued.place is ACTIVE
        return moved

    def activate(self, uids):
        """Try these Pods as soon as possible if they wait for an event, the end of a back-off or their gang; others are left alone."""
        cdef QueuedPod queued
        for uid in uids:
            queued = self.pods.get(uid)
            if queued is not None and queued.place in (WAITING, BACKOFF, ERROR_BACKOFF, PARKED):
                if queued.place is WAITING:
                    self.waiting.remove(queued)
                self.enter(queued)

    cpdef int flush(self, int64_t now_ns) except -1:
        """Move what has waited long enough; amortized O(log n) per moved Pod."""
        cdef QueuedPod queued
        for heap in (self.backoff, self.error_backoff) if self.backoff or self.error_backoff else ():
            while head(heap) is not None and heap[0][0] <= now_ns:
                self.enter(heappop(heap)[3])
        while len(self.waiting.entries):
            queued = next(iter(self.waiting.entries))
            if self.flush_ns(queued) > now_ns:
                break
            self.waiting.remove(queued)
            self.requeue(queued, now_ns)
        return 0

    cdef bint is_backing_off(self) except -1:
        return head(self.backoff) is not None or head(self.error_backoff) is not None

    cdef int64_t deadline_ns(self) except -2:
        cdef int64_t first_ns = self.flush_ns(next(iter(self.waiting.entries))) if len(self.waiting.entries) else -1
        for heap in (self.backoff, self.error_backoff) if self.backoff or self.error_backoff else ():
            if head(heap) is not None and (first_ns < 0 or heap[0][0] < first_ns):
                first_ns = heap[0][0]
        return first_ns

    @property
    def backs_off(self):
        """Whether a Pod waits for the end of its back-off."""
        return self.is_backing_off()

    def next_deadline_ns(self):
        """When ``flush`` will have something to do, if nothing else happens; None: never."""
        cdef int64_t first_ns = self.deadline_ns()
        return None if first_ns < 0 else first_ns

    cpdef bint has_ready(self, int64_t now_ns) except -1:
        """Whether ``pop`` would give a Pod, or has a cohort to screen."""
        self.flush(now_ns)
        return self.first_active() is not None or head(self.backoff) is not None

    # ---- places --------------------------------------------------------------------------------------------------------------

    cdef int enter(self, QueuedPod queued) except -1:
        """Let the gates decide, then enter the active heap."""
        if queued.gate is not None:
            self.gated[gate_group(queued)].pop(queued.info.uid, None)
        queued.gate = None if self.gate is None or type(queued) is Cohort else self.gate(queued.info)
        if queued.gate is None:
            return self.push(queued, ACTIVE)
        queued.place, queued.ticket, queued.plugins = GATED, 0, (queued.gate[0],)
        self.gated.setdefault(gate_group(queued), {})[queued.info.uid] = queued
        return 0

    cdef int requeue(self, QueuedPod queued, int64_t now_ns) except -1:
        """To the back-off if it is not over, else to the active heap."""
        return self.push(queued, BACKOFF) if self.backoff_end_ns(queued) > now_ns else self.enter(queued)

    cdef int push(self, QueuedPod queued, place) except -1:
        self.ticket += 1
        queued.place, queued.ticket = place, self.ticket
        if place is not ACTIVE:
            entry = (self.backoff_end_ns(queued), self.ordering.key(queued), self.ticket, queued)
            heappush(self.backoff if place is BACKOFF else self.error_backoff, entry)
            return 0
        if self.only is not None and self.only.ticket == self.only_ticket:
            self.push_active(self.only)
        self.only = None
        if self.active or self.ordering.sort_key is not None:  # a plugin's key may depend on when it is asked
            return self.push_active(queued)
        self.only, self.only_ticket = queued, queued.ticket
        return 0

    cdef int push_active(self, QueuedPod queued) except -1:
        key = self.ordering.key(queued)
        if self.latest is None or self.latest_key != key:
            self.latest_key, self.latest = key, deque()
            heappush(self.active, (key, queued.ticket, self.latest))
        self.latest.append((queued.ticket, queued))
        return 0

    cdef QueuedPod first_active(self):
        """The next Pod to try, after dropping stale entries."""
        cdef tuple entry
        if self.only is not None:
            if self.only.ticket == self.only_ticket:
                return self.only
            self.only = None
        while self.active:
            entries = (<tuple> self.active[0])[2]
            while len(entries):
                entry = entries[0]
                if (<QueuedPod> entry[1]).ticket == <int64_t> entry[0]:
                    return <QueuedPod> entry[1]
                entries.popleft()
            heappop(self.active)
            if self.latest is entries:
                self.latest = None
        return None

    cdef int64_t backoff_end_ns(self, QueuedPod queued) noexcept:
        """Cut to a whole second."""
        return (queued.timestamp_ns + self.ordering.backoff_ns(queued)) // SECOND * SECOND

    cdef int64_t flush_ns(self, QueuedPod queued) noexcept:
        """The first check after the Pod has waited for longer than the maximum."""
        cdef int64_t over_ns = queued.timestamp_ns + self.waiting_max_ns - self.start_ns
        return self.start_ns + (over_ns // self.flush_period_ns + 1) * self.flush_period_ns


cdef QueuedPod head(list heap):
    """The head of a back-off heap, after dropping stale entries."""
    cdef tuple entry
    while heap:
        entry = heap[0]
        if (<QueuedPod> entry[3]).ticket == <int64_t> entry[2]:
            return <QueuedPod> entry[3]
        heappop(heap)
    return None
