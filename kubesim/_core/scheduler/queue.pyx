"""The scheduling queue, as ``SchedulingQueue`` describes it. The reference is in tests/property/test_scheduler_queue.py."""

from libc.stdint cimport int64_t

from kubesim._core.scheduler.backlog cimport EMPTY
from kubesim._core.scheduler.heap cimport PodHeap
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.waiting cimport Cohort, Ordering, QueuedPod, Unschedulable, new_entry

from kubesim._core.scheduler import waiting as places

cdef enum:
    EVENTS_KEPT = 1024  # recorded events that no Pod in flight needs are dropped when there are so many

cdef int64_t SECOND = 1_000_000_000
cdef object GONE = places.GONE, ACTIVE = places.ACTIVE, BACKOFF = places.BACKOFF, ERROR_BACKOFF = places.ERROR_BACKOFF
cdef object WAITING = places.WAITING, GATED = places.GATED, IN_FLIGHT = places.IN_FLIGHT, PARKED = places.PARKED


cdef object gate_group(QueuedPod queued):
    """The plugin whose events may let a gated Pod in; None if only an update of the Pod can."""
    return None if getattr(queued.gate[1], "needs_pod_update", False) else queued.gate[0]


cdef class Queue:
    """``queue.pxd`` describes the arguments. Operations are O(log n) unless they say otherwise."""

    def __init__(self, config, gate, hints, int64_t start_ns, sort_key, backlog):
        self.gate, self.hints, self.start_ns = gate, hints, start_ns
        self.flush_period_ns, self.waiting_max_ns = config.unschedulable_flush_ns, config.unschedulable_max_ns
        self.ordering = Ordering(sort_key, config.backoff_initial_ns, config.backoff_max_ns)
        self.waiting = Unschedulable(hints, backlog, self.ordering)
        self.pods, self.gated, self.in_flight = {}, {}, {}
        self.active, self.backoff, self.error_backoff = PodHeap(self.ordering), PodHeap(self.ordering), PodHeap(self.ordering)
        self.recorded = []

    # ---- in and out ----------------------------------------------------------------------------------------------------------

    def __len__(self):
        return len(self.pods)

    def __iter__(self):
        return iter(self.pods.values())

    def get(self, uid):
        """The Pod, wherever in the queue or in flight, or None."""
        return self.pods.get(uid)

    cpdef int add(self, PodInfo info, int64_t now_ns) except -1:
        """Add a new pending Pod."""
        self.pods[info.uid] = queued = new_entry(QueuedPod, info, now_ns)
        return self.enter(queued)

    cpdef int update(self, PodInfo info, changes, old, int64_t now_ns) except -1:
        """A Pod of the queue was changed; ``changes`` are its own events."""
        cdef QueuedPod queued = self.pods[info.uid]
        events = [(event, old, info.obj) for event in changes]
        if queued.place is WAITING:
            self.waiting.update(queued, info)
            if any([self.hints.may_help(queued, event) for event in events]):
                self.waiting.remove(queued)
                self.requeue(queued, now_ns)
            return 0
        before, queued.info = queued.info, info
        if queued.place is IN_FLIGHT:
            self.recorded.extend([(info.uid, event) for event in events])
        elif queued.place is GATED:
            self.enter(queued)
        elif before.facts.priority != info.facts.priority and queued.place is not PARKED:
            self.push(queued, queued.place)
        return 0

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
            entry = self.active.first()
            if entry is None:
                entry = self.backoff.first()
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
        return self.active.first() is not None

    def pop_alike(self, is_alike, Py_ssize_t count_max):
        """The Pods that ``pop`` would give next, as long as they are active and alike."""
        cdef list found = []
        while len(found) < count_max:
            queued = self.active.first()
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

    cpdef int fail(self, QueuedPod queued, tuple plugins, int64_t now_ns, int64_t copies=1) except -1:
        """The Pod in flight was rejected by ``plugins``, or without any had an error, which is retried after a back-off.

        The screen holds it until ``copies`` of it fit. With 0 it is not screened.
        """
        if queued.place is not IN_FLIGHT:  # it was removed meanwhile
            return 0
        uid = queued.info.uid
        recorded = self.recorded[self.in_flight[uid] - self.recorded_start :] if self.recorded else ()
        events = [event for about, event in recorded if about in ("", uid)]
        self.land(uid)
        queued.timestamp_ns, queued.plugins = now_ns, plugins
        if not plugins:
            queued.error_count += 1
            return self.push(queued, ERROR_BACKOFF)
        queued.failure_count += 1
        queued.error_count = 0
        if events and any([self.hints.may_help(queued, event) for event in events]):
            return self.requeue(queued, now_ns)
        return self.waiting.add(queued, copies)

    # ---- events --------------------------------------------------------------------------------------------------------------

    cdef bint reads_objects(self) except -1:
        """Whether ``event`` may look at the objects of an event of a Pod."""
        if self.waiting.single_count() or self.in_flight or self.gated:
            return True
        return self.waiting.backlog is not None and self.waiting.backlog.follows_pods

    cpdef Py_ssize_t event(self, event, old, new, int64_t now_ns, but="") except -1:
        """Requeue the waiting Pods that an event may help, except the one with the uid ``but``; return how many entries moved."""
        cdef QueuedPod queued
        cdef Py_ssize_t moved = 0
        for queued in self.waiting.helped_by(event, old, new, but) if self.waiting.members or self.waiting.size else ():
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
        self.end_backoffs(self.backoff, now_ns)
        self.end_backoffs(self.error_backoff, now_ns)
        while self.waiting.size and self.flush_ns(self.waiting.oldest()) <= now_ns:
            queued = self.waiting.oldest()
            self.waiting.remove(queued)
            self.requeue(queued, now_ns)
        return 0

    cdef int end_backoffs(self, PodHeap heap, int64_t now_ns) except -1:
        while heap.size and heap.first() is not None and heap.items[0].end_ns <= now_ns:
            self.enter(heap.first())
        return 0

    cdef bint is_backing_off(self) except -1:
        return self.backoff.first() is not None or self.error_backoff.first() is not None

    cdef int64_t deadline_ns(self) except -2:
        """When ``flush`` will next have something to do; -1 for never."""
        cdef int64_t first_ns = self.flush_ns(self.waiting.oldest()) if self.waiting.size else -1
        return earlier_ns(self.error_backoff, earlier_ns(self.backoff, first_ns))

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
        return self.active.first() is not None or self.backoff.first() is not None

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
        if place is ACTIVE:
            return self.active.push(queued, 0)
        return (self.backoff if place is BACKOFF else self.error_backoff).push(queued, self.backoff_end_ns(queued))

    cdef int64_t backoff_end_ns(self, QueuedPod queued) noexcept:
        """Rounded down to a whole second, as upstream does."""
        return (queued.timestamp_ns + self.ordering.backoff_ns(queued)) // SECOND * SECOND

    cdef int64_t flush_ns(self, QueuedPod queued) noexcept:
        """The first check after the Pod has waited for longer than the maximum."""
        cdef int64_t over_ns = queued.timestamp_ns + self.waiting_max_ns - self.start_ns
        return self.start_ns + (over_ns // self.flush_period_ns + 1) * self.flush_period_ns


cdef inline int64_t earlier_ns(PodHeap heap, int64_t time_ns) except -2:
    """The earlier of a time, which is -1 for never, and the end of the first back-off in a heap."""
    if heap.size and heap.first() is not None and (time_ns < 0 or heap.items[0].end_ns < time_ns):
        return heap.items[0].end_ns
    return time_ns
