"""The scheduling queue, like kube-scheduler's: it orders the pending Pods and decides when an unschedulable Pod is retried.

Each Pod has an *entry* (a ``QueuedPod``), whose ``info`` is the parsed Pod and whose ``place`` is one of these:

- ACTIVE: the Pod is ready to be popped.
- BACKOFF: it will be retried when its back-off ends, or earlier if no Pod is active.
- GATED: a PreEnqueue plugin holds it back. The entry's ``gate`` is then (plugin, message).
- WAITING: the Pod is unschedulable, and waits for an event that may help it.
- ERROR_BACKOFF: it backs off after an error instead of a rejection.
- IN_FLIGHT: it was popped, and its scheduling attempt has not ended.
- PARKED: it is set aside, while another Pod of its gang (a group that is scheduled together) is queued for the whole gang.
- GONE: it has left the queue.

A ``Cohort`` is one entry that stands for many unschedulable Pods. The *backlog*, an index of their requests, selects those that are worth
retrying. Entries leave the heaps lazily: each push gives the entry a new ``ticket``, and a heap item with any other ticket is stale.
Setting ``ticket`` to 0 therefore removes the entry from its heap.
The reference implementation is in tests/property/scheduler/test_scheduler_queue.py.
"""

from libc.stdint cimport INT64_MAX, int64_t

from kubesim._core.scheduler.heap cimport PodHeap
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.slots cimport EMPTY
from kubesim._core.scheduler.waiting cimport Cohort, Ordering, QueuedPod, Unschedulable, new_entry

from kubesim._core.scheduler import waiting as places

cdef enum:
    FLIGHT_EVENTS_MAX = 1024  # recorded events that no Pod in flight needs are dropped once there are more than this; shrinks to 1

cdef str ANY_EVENT = "any event"
cdef int64_t SECOND = 1_000_000_000
cdef object GONE = places.GONE, ACTIVE = places.ACTIVE, BACKOFF = places.BACKOFF, ERROR_BACKOFF = places.ERROR_BACKOFF
cdef object WAITING = places.WAITING, GATED = places.GATED, IN_FLIGHT = places.IN_FLIGHT, PARKED = places.PARKED


cdef object gate_key(tuple gate):
    """Return what may end a gate besides an update of its Pod: nothing (None), a change of one object, or any event with a hint."""
    _, message = gate
    return getattr(message, "awaited_object", ANY_EVENT)


cdef class Queue:
    """The compiled base class of ``SchedulingQueue``. Operations are O(log n) unless noted.

    Events that occur while Pods are in flight are kept in ``flight_events``, because they may help a Pod whose attempt then fails. Each is
    (uid, (event, old object, new object)), where a uid of "" means all Pods.

    Args:
        config: The scheduler's configuration, for the back-off durations and the periodic flush of unschedulable Pods.
        gate: Runs the PreEnqueue plugins on a Pod. It returns (plugin, message) if the Pod is gated, and otherwise None.
        hints: Evaluates the plugins' queueing hints, which decide whether an event may make a Pod schedulable.
        start_ns: The time from which the periods of the flush count.
        sort_key: Returns a Pod's sort key, or is None for the default order.
        backlog: The index of the unschedulable Pods' requests, or None.
    """

    def __init__(self, config, gate, hints, int64_t start_ns, sort_key, backlog):
        self.gate, self.hints, self.start_ns = gate, hints, start_ns
        self.flush_period_ns, self.waiting_max_ns = config.unschedulable_flush_ns, config.unschedulable_max_ns
        self.ordering = Ordering(sort_key, config.backoff_initial_ns, config.backoff_max_ns)
        self.waiting = Unschedulable(hints, backlog, self.ordering)
        self.pods, self.gated = {}, {}
        self.active, self.backoff, self.error_backoff = PodHeap(self.ordering), PodHeap(self.ordering), PodHeap(self.ordering)
        self.flight_events = []

    # ---- adding and removing Pods --------------------------------------------------------------------------------------------

    def __len__(self):
        return len(self.pods)

    def __iter__(self):
        return iter(self.pods.values())

    def get(self, uid):
        """Return a Pod that is in the queue or in flight, or None."""
        return self.pods.get(uid)

    cpdef int add(self, PodInfo info, int64_t now_ns) except -1:
        """Add a new pending Pod."""
        self.pods[info.uid] = queued = new_entry(QueuedPod, info, now_ns)
        return self.enqueue_active(queued)

    cpdef int update(self, PodInfo info, changes, old, int64_t now_ns) except -1:
        """Store the new state of a queued Pod. ``changes`` are the events that describe the update, and ``old`` is the old object."""
        cdef QueuedPod queued = self.pods[info.uid]
        events = [(event, old, info.obj) for event in changes]
        if queued.place is WAITING:
            self.waiting.update(queued, info)
            # A member of a cohort has skipped retries, so other plugins than those of its last attempt may reject it by now.
            if any([queued.slot != EMPTY or self.hints.may_help(queued, event) for event in events]):
                self.waiting.remove(queued)
                self.requeue(queued, now_ns)
            return 0
        before = queued.info
        queued.info = info
        if queued.place is IN_FLIGHT:
            self.flight_events.extend([(info.uid, event) for event in events])
        elif queued.place is GATED:
            self.enqueue_active(queued)
        elif before.facts.priority != info.facts.priority and queued.place is not PARKED:
            self.push(queued, queued.place)
        return 0

    def remove(self, uid):
        """Remove a Pod that was deleted, or bound by another scheduler. An unknown uid is ignored."""
        cdef QueuedPod queued = self.pods.pop(uid, None)
        if queued is not None:
            if queued.place is WAITING:
                self.waiting.remove(queued)
            elif queued.gate is not None:
                remove_gated(self, queued)
            queued.ticket = 0
            self.end_flight(queued, GONE)

    cpdef QueuedPod pop(self, int64_t now_ns):
        """Return the next Pod to schedule, or None. The Pod is in flight until ``done``, ``fail`` or ``park`` is called."""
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
                if (<Cohort> entry).sequence == EMPTY:  # the cohort has no Pods left
                    entry.ticket = 0  # removes it from its heap
                if queued is not None and self.gate is not None and self.gate(queued.info) is not None:
                    self.enqueue_active(queued)
                    continue
            if queued is not None:
                self.begin_flight(queued)
                return queued

    def has_active(self):
        return self.active.first() is not None

    def pop_equivalent(self, is_equivalent, Py_ssize_t count_max):
        """Pop and return up to ``count_max`` Pods from the active queue, stopping at the first that ``is_equivalent`` rejects."""
        cdef list found = []
        while len(found) < count_max:
            queued = self.active.first()
            if queued is None or type(queued) is Cohort or not is_equivalent(queued.info):
                break
            self.begin_flight(queued)
            found.append(queued)
        return found

    cpdef QueuedPod take(self, uid):
        """Pop one particular Pod, wherever it is in the queue. Return None if it is unknown, gated or in flight."""
        cdef QueuedPod queued = self.pods.get(uid)
        if queued is None or queued.place is GATED or queued.place is IN_FLIGHT:
            return None
        if queued.place is WAITING:
            self.waiting.remove(queued)
        self.begin_flight(queued)
        return queued

    cdef int begin_flight(self, QueuedPod queued) except -1:
        """Mark a Pod as in flight. Its heap item becomes stale, and events are recorded for it from now on."""
        queued.place, queued.ticket = IN_FLIGHT, 0
        queued.attempts += 1
        queued.flight_position = self.dropped_event_count + len(self.flight_events)
        self.flight_count += 1
        return 0

    cdef int end_flight(self, QueuedPod queued, place) except -1:
        """Give a Pod a new place, and drop the events that no Pod in flight needs any more. Amortized O(1)."""
        cdef Py_ssize_t count = len(self.flight_events)
        self.flight_count -= queued.place is IN_FLIGHT
        queued.place = place
        # Finding the first event that is needed visits every Pod, so that waits until there are more new events than Pods.
        if not count or (self.flight_count and count - self.kept_event_count <= FLIGHT_EVENTS_MAX + len(self.pods)):
            return 0
        cdef int64_t first_needed = self.dropped_event_count + count
        if self.flight_count:
            for queued in self.pods.values():
                if queued.place is IN_FLIGHT:
                    first_needed = min(first_needed, queued.flight_position)
        del self.flight_events[: first_needed - self.dropped_event_count]
        self.dropped_event_count, self.kept_event_count = first_needed, len(self.flight_events)
        return 0

    cpdef int done(self, uid) except -1:
        """Remove an in-flight Pod that was bound."""
        cdef QueuedPod queued = self.pods.pop(uid, None)
        return 0 if queued is None else self.end_flight(queued, GONE)

    def park(self, QueuedPod queued not None):
        """Set an in-flight Pod aside until ``take`` or ``activate``. Another Pod of its gang waits in the queue for the whole gang."""
        self.end_flight(queued, PARKED)

    cpdef int fail(self, QueuedPod queued, tuple plugins, int64_t now_ns, int64_t copies=1) except -1:
        """Requeue an in-flight Pod that ``plugins`` rejected. Empty ``plugins`` mean an error, which is retried after a back-off.

        The Pod is not retried until the backlog finds free resources for ``copies`` Pods with its requests. With ``copies=0``, only the
        queueing hints decide. With WHOLE_GANG, the backlog examines all members of its gang.
        """
        if queued.place is not IN_FLIGHT:  # it was removed meanwhile
            return 0
        uid = queued.info.uid
        recorded = self.flight_events[queued.flight_position - self.dropped_event_count :] if self.flight_events else ()
        events = [event for target_uid, event in recorded if target_uid in ("", uid)]
        self.end_flight(queued, GONE)  # until the lines below choose its place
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

    cdef bint needs_event_objects(self) except -1:
        """Return whether ``event`` may read the old and new objects of a Pod event. If not, the caller need not build them."""
        if self.waiting.single_count() or self.flight_count or self.gated:  # ``single_count``: the waiting Pods that are in no cohort
            return True
        return self.waiting.backlog is not None and self.waiting.backlog.depends_on_pods

    cpdef Py_ssize_t event(self, event, old, new, int64_t now_ns, except_uid="") except -1:
        """Requeue the waiting Pods that an event may help, except the one with the uid ``except_uid``; return how many entries moved."""
        return apply_event(self, event, old, new, now_ns, except_uid, INT64_MAX)

    def event_up_to(self, int64_t priority_max, event, old, new, int64_t now_ns):
        """Like ``event``, but leave the waiting Pods above a priority where they are."""
        return apply_event(self, event, old, new, now_ns, "", priority_max)

    def activate(self, uids):
        """Move these Pods to the active queue if they are unschedulable, backing off or parked. Other Pods are ignored."""
        cdef QueuedPod queued
        for uid in uids:
            queued = self.pods.get(uid)
            if queued is not None and queued.place in (WAITING, BACKOFF, ERROR_BACKOFF, PARKED):
                if queued.place is WAITING:
                    self.waiting.remove(queued)
                self.enqueue_active(queued)

    cpdef int flush(self, int64_t now_ns) except -1:
        """Requeue the Pods whose back-off has ended or that have been unschedulable for too long. Amortized O(log n) per Pod."""
        self.end_backoffs(self.backoff, now_ns)
        self.end_backoffs(self.error_backoff, now_ns)
        while self.waiting.size and self.flush_ns(self.waiting.oldest()) <= now_ns:
            queued = self.waiting.oldest()
            self.waiting.remove(queued)
            self.requeue(queued, now_ns)
        return 0

    cdef int end_backoffs(self, PodHeap heap, int64_t now_ns) except -1:
        while heap.size and heap.first() is not None and heap.items[0].backoff_until_ns <= now_ns:
            self.enqueue_active(heap.first())
        return 0

    cdef bint is_backing_off(self) except -1:
        return self.backoff.first() is not None or self.error_backoff.first() is not None

    cdef int64_t deadline_ns(self) except -2:
        """Return the time at which ``flush`` will next have a Pod to move, or -1 for never."""
        cdef int64_t first_ns = self.flush_ns(self.waiting.oldest()) if self.waiting.size else -1
        return earlier_ns(self.error_backoff, earlier_ns(self.backoff, first_ns))

    def next_deadline_ns(self):
        """Return the time at which ``flush`` will next have a Pod to move if nothing else happens, or None for never."""
        cdef int64_t first_ns = self.deadline_ns()
        return None if first_ns < 0 else first_ns

    cpdef bint has_ready(self, int64_t now_ns) except -1:
        """Return whether the active or the back-off queue has an entry. ``pop`` may still find no Pod to retry in a cohort."""
        self.flush(now_ns)
        return self.active.first() is not None or self.backoff.first() is not None

    # ---- moving between the heaps --------------------------------------------------------------------------------------------

    cdef int enqueue_active(self, QueuedPod queued) except -1:
        """Run PreEnqueue for an entry, and add it to the active heap or to the gated Pods."""
        if queued.gate is not None:
            remove_gated(self, queued)
        queued.gate = None if self.gate is None or type(queued) is Cohort else self.gate(queued.info)
        if queued.gate is None:
            return self.push(queued, ACTIVE)
        queued.place, queued.ticket = GATED, 0
        queued.plugins = (queued.gate[0],)  # the plugin that gates the Pod
        self.gated.setdefault(gate_key(queued.gate), {})[queued.info.uid] = queued
        return 0

    cdef int requeue(self, QueuedPod queued, int64_t now_ns) except -1:
        """Move an entry to the back-off heap if its back-off has not ended, and otherwise to the active heap."""
        return self.push(queued, BACKOFF) if self.backoff_end_ns(queued) > now_ns else self.enqueue_active(queued)

    cdef int push(self, QueuedPod queued, place) except -1:
        """Add an entry to the heap for ``place``: ACTIVE, BACKOFF or ERROR_BACKOFF. Any earlier heap item of it becomes stale."""
        self.ticket += 1
        queued.place, queued.ticket = place, self.ticket
        if place is ACTIVE:
            return self.active.push(queued, 0)  # 0: there is no back-off
        return (self.backoff if place is BACKOFF else self.error_backoff).push(queued, self.backoff_end_ns(queued))

    cdef int64_t backoff_end_ns(self, QueuedPod queued) noexcept:
        """Return when an entry's back-off ends. As upstream, it lasts through the whole second in which it expires."""
        cdef int64_t backoff_ns = self.ordering.backoff_ns(queued)
        return ((queued.timestamp_ns + backoff_ns) // SECOND + 1) * SECOND if backoff_ns else 0

    cdef int64_t flush_ns(self, QueuedPod queued) noexcept:
        """Return the time of the first periodic flush after an entry has been unschedulable for longer than the maximum."""
        cdef int64_t limit_since_start_ns = queued.timestamp_ns + self.waiting_max_ns - self.start_ns
        return self.start_ns + (limit_since_start_ns // self.flush_period_ns + 1) * self.flush_period_ns


cdef Py_ssize_t apply_event(Queue queue, event, old, new, int64_t now_ns, except_uid, int64_t priority_max) except -1:
    cdef QueuedPod queued
    cdef Py_ssize_t moved = 0
    if queue.waiting.members or queue.waiting.size:  # there are Pods in cohorts, or waiting entries
        for queued in queue.waiting.helped_by(event, old, new, except_uid):
            if queued.info.facts.priority <= priority_max:
                queue.waiting.remove(queued)
                queue.requeue(queued, now_ns)
                moved += 1
    if not (queue.flight_count or queue.gated):
        return moved
    if queue.hinted_events is None:
        queue.hinted_events = queue.hints.events()
    if event not in queue.hinted_events:
        return moved
    event_record = (event, old, new)
    if queue.flight_count:
        queue.flight_events.append(("", event_record))
    return moved + ungate(queue, event_record) if queue.gated else moved


cdef Py_ssize_t ungate(Queue queue, tuple event_record) except -1:
    """Run PreEnqueue again for the gated Pods that an event concerns, and return how many became active."""
    cdef QueuedPod queued
    cdef list concerned = [queued for queued in queue.gated.get(ANY_EVENT, {}).values() if queue.hints.may_help(queued, event_record)]
    cdef dict waiters = queue.gated.get(queue.hints.changed_object(event_record))
    if waiters is not None:
        queued = next(iter(waiters.values()))
        if queue.gate(queued.info) != queued.gate:  # otherwise the object still holds back all of them
            concerned.extend(waiters.values())
    for queued in concerned:
        queue.enqueue_active(queued)
    return sum([queued.place is ACTIVE for queued in concerned])


cdef int remove_gated(Queue queue, QueuedPod queued) except -1:
    key = gate_key(queued.gate)
    del queue.gated[key][queued.info.uid]
    if not queue.gated[key]:
        del queue.gated[key]
    queued.gate = None
    return 0


cdef inline int64_t earlier_ns(PodHeap heap, int64_t time_ns) except -2:
    """Return the earlier of ``time_ns`` and the end of the first back-off in a heap. -1 means never."""
    if heap.size and heap.first() is not None and (time_ns < 0 or heap.items[0].backoff_until_ns < time_ns):
        return heap.items[0].backoff_until_ns
    return time_ns
