# The array loop's scheduling queue. The references are _core/scheduler/queue.pyx and waiting.pyx.
#
# As upstream, a new unit is ``active``. If it fails, it is ``waiting`` until room becomes free, or until the periodic flush of the
# unschedulable Pods finds that it has waited too long. It then goes through ``backoff`` to ``active`` again.
#
# Retrying every waiting unit whenever a Pod ends would take quadratic time. So units that have failed together form a *cohort*, a tree that
# moves through the queue as if it were one unit: its root. The *screen* takes out only the units that may fit. If that is C in the cohort
# (A, B, C, D), then C is tried, (A, B) waits again as if it had failed, and (D) keeps the cohort's place.
#
# A *priority level* is the position of a priority among those of the trace, with 0 for the lowest.
#
# A cohort's ``screened_at`` is the value of ``nodes.version``, a count of the changes to nodes, at which it fitted nowhere. A unit's
# ``attempt_count`` counts its real attempts. Its ``failure_count`` sets its back-off, and includes the retries that the screen has skipped.
# A unit is a gang, or one Pod of any other job.

cdef enum:
    DOUBLINGS_MAX = 40  # of a back-off

cdef extern from *:
    const int64_t ANY_LEVEL "INT64_MAX"


@cython.final
cdef class Queue:
    """The units that the scheduler has seen and not bound, in upstream's three parts."""

    cdef Plan plan                # the nodes and the settings
    cdef Instant instant          # the clock, and the events that are due now
    cdef Screen screen            # builds and searches the cohorts (cohorts.pxi)
    cdef Heap active              # of ``QueuedEntry``: ready to be tried
    cdef Heap backoff             # of ``QueuedEntry``: worth retrying, but they have failed a short time ago
    cdef Fifo waiting             # of ``WaitingEntry``: unschedulable, the oldest first
    cdef int64_t last_serial      # the serial number of the newest ``QueuedEntry``
    cdef Py_ssize_t member_count  # the units in cohorts, and the ``further_count`` of all waiting entries
    cdef Py_ssize_t cohort_member_count  # only the former. Neither counts the units that ``remove`` has left in their cohorts

    def __cinit__(self, Screen screen, Instant instant):
        self.plan = screen.nodes.plan
        self.instant = instant
        self.screen = screen

    def __dealloc__(self):
        PyMem_RawFree(self.active.buffer)
        PyMem_RawFree(self.backoff.buffer)
        PyMem_RawFree(self.waiting.buffer)

    cdef inline int activate(self, Unit *unit, int64_t queued_ns) except -1 nogil:
        self.add(&self.active, unit, queued_ns, backoff_end_ns=0)

    cdef inline int add(self, Heap *heap, Unit *unit, int64_t queued_ns, int64_t backoff_end_ns) except -1 nogil:
        self.last_serial += 1
        push[QueuedEntry](heap, QueuedEntry(sort_key_of(unit, backoff_end_ns), queued_ns, self.last_serial, unit))

    cdef inline bint pop(self, int64_t now_ns, Unit **unit) except -1 nogil:
        """Write the next unit to try, and return whether there is one. If no entry is active, one that backs off is tried early.

        It cannot return NULL for no unit: Cython would then take the GIL to look for an exception.
        """
        cdef Heap *heap
        cdef QueuedEntry entry
        while self.has_ready(now_ns):
            heap = &self.active if self.active.count else &self.backoff
            if not first_entry(heap).unit.is_in_cohort:
                pop(heap, &entry)
                unit[0] = entry.unit
                return True
            if self.take_from_cohort(heap, now_ns, unit):
                return True
        return False

    cdef inline bint has_ready(self, int64_t now_ns) except -1 nogil:
        """Move the entries whose back-off has ended or that have waited too long. Return whether a heap has an entry."""
        cdef QueuedEntry entry
        cdef WaitingEntry overdue
        while self.backoff.count and backoff_end_of(first_entry(&self.backoff)) <= now_ns:
            pop(&self.backoff, &entry)
            self.activate(entry.unit, entry.queued_ns)
        while self.flush_ns() <= now_ns:
            take(&self.waiting, &overdue)
            self.requeue(&overdue, now_ns)
        return self.active.count or self.backoff.count

    cdef inline int64_t flush_ns(self) noexcept nogil:
        """Return when the oldest waiting entry is retried without an event."""
        return (<WaitingEntry *> self.waiting.first).flush_ns if self.waiting.count else NO_TIME

    # ---- removing a cancelled unit -------------------------------------------------------------------------------------------

    cdef int remove(self, Unit *unit) except -1:
        """Take a unit out, if it is in the queue. As in the reference, one in a cohort stays there until a search returns it."""
        cdef WaitingEntry *entries = <WaitingEntry *> self.waiting.first
        cdef Py_ssize_t index
        if unit.is_in_cohort:
            self.member_count -= 1
            self.cohort_member_count -= 1
            self.screen.force_retry(unit)
            unit.holder_count += 1
            return 0
        for index in range(self.waiting.count):
            if entries[index].unit == unit:
                self.member_count -= entries[index].further_count
                self.waiting.count -= 1
                memmove(&entries[index], &entries[index + 1], (self.waiting.count - index) * sizeof(WaitingEntry))
                return 0
        remove_from_heap(&self.active, unit)
        remove_from_heap(&self.backoff, unit)

    # ---- back-off ------------------------------------------------------------------------------------------------------------

    cdef int64_t backoff_ns(self, int failure_count) noexcept nogil:
        """Return ``backoff_initial_ns * 2^(n - 1)`` after n failures, but at most ``backoff_max_ns``."""
        require(failure_count > 0, "a unit backs off that has not failed")
        cdef int doublings = min(failure_count - 1, DOUBLINGS_MAX)
        if self.plan.backoff_initial_ns > self.plan.backoff_max_ns >> doublings:
            return self.plan.backoff_max_ns
        return self.plan.backoff_initial_ns << doublings

    cdef int requeue(self, const WaitingEntry *entry, int64_t now_ns) except -1 nogil:
        """Add an entry that has waited to a heap. As upstream, its back-off lasts through the whole second in which it expires."""
        self.member_count -= entry.further_count
        cdef int64_t backoff_ns = self.backoff_ns(entry.unit.failure_count)
        # The trace, from whose start all times count, begins ``phase_ns`` after a whole second.
        cdef int64_t end_ns = next_tick_ns(time_after(entry.failed_ns, backoff_ns), SECOND, self.plan.phase_ns)
        if backoff_ns and end_ns > now_ns:
            return self.add(&self.backoff, entry.unit, entry.failed_ns, end_ns)
        return self.activate(entry.unit, entry.failed_ns)

    cdef inline bint on_more_room(self, int64_t level_max, int64_t now_ns) except -1 nogil:
        """Requeue the entries up to a priority level that the end of a Pod or of a nomination may help. Return whether there were any."""
        self.screen.round += 1  # the screen must forget which gangs it has refused
        return self.waiting.count > 0 and self.requeue_helped(level_max, now_ns)

    cdef bint requeue_helped(self, int64_t level_max, int64_t now_ns) except -1 nogil:
        """Do the work of ``on_more_room``. The other entries go round the list once, and so keep their order."""
        cdef Py_ssize_t count = self.waiting.count
        cdef WaitingEntry entry
        cdef bint may_be_helped
        self.instant.count_operations(count)  # this work brings the next check for signals, such as Ctrl-C, closer
        for _ in range(count):
            take(&self.waiting, &entry)
            # ``reasons`` is 0 if the unit's selectors allow no node, so that more room cannot help it.
            may_be_helped = self.cohort_member_count > 0 if entry.unit.is_in_cohort else entry.unit.reasons != 0
            if may_be_helped and level_of(entry.unit) <= level_max:
                self.requeue(&entry, now_ns)
            else:
                append(&self.waiting, entry)
        return self.waiting.count < count

    # ---- failures ------------------------------------------------------------------------------------------------------------

    cdef int wait(self, Unit *unit, int64_t now_ns) except -1 nogil:
        """Append an entry that has failed now. A flush runs once in each period, and takes those that have waited longer than allowed."""
        cdef int64_t overdue_ns = time_after(now_ns, self.plan.unschedulable_max_ns)
        # The periods count from the start of the scheduler, which is ``boot_ns`` before that of the trace.
        cdef int64_t flush_ns = next_tick_ns(overdue_ns, self.plan.unschedulable_flush_ns, self.plan.boot_ns)
        append[WaitingEntry](&self.waiting, WaitingEntry(flush_ns, now_ns, 0, unit))

    cdef void count_further_entries(self, Py_ssize_t count) noexcept nogil:
        """Let the newest waiting entry count as several. They would all be retried together, so only their number matters."""
        (<WaitingEntry *> self.waiting.first)[self.waiting.count - 1].further_count = count
        self.member_count += count

    cdef inline int wait_screened(self, Unit *unit, int64_t now_ns, bint lacks_gpu) except -1 nogil:
        """As ``wait``, but in a cohort if the unit has failed often or many wait, and if the screen can tell when to retry it.

        Outside a cohort, a unit is retried just as upstream would. ``lacks_gpu`` says that some node has enough of every resource, but
        cannot fit the request on its single GPUs.
        """
        cdef bint wants_cohort = unit.attempt_count > FIRST_ATTEMPTS or self.waiting.count + self.member_count >= FEW_PODS
        if not wants_cohort or not self.screen.admits(unit, lacks_gpu):
            return self.wait(unit, now_ns)
        if unit.family != NULL:  # the gang's failure also rules out similar, larger gangs
            note_refusal(self.screen, unit)
        self.member_count += 1
        self.cohort_member_count += 1
        self.wait_as_cohort(unit, unit.failure_count, now_ns)

    cdef int wait_as_cohort(self, Unit *root, int failure_count, int64_t now_ns) except -1 nogil:
        """Append a cohort that has failed now, or join it to the last entry."""
        cdef WaitingEntry *last = <WaitingEntry *> self.waiting.first + self.waiting.count - 1
        if not self.waiting.count or not self.can_join(last, root, failure_count, now_ns):
            return self.wait(as_cohort(root, failure_count, self.screen.nodes.version), now_ns)
        # The joined cohort may get another root, which takes over the values of the older part.
        cdef int64_t screened_at = last.unit.screened_at
        failure_count = last.unit.failure_count
        last.unit = as_cohort(self.screen.joined(last.unit, root), failure_count, screened_at)

    cdef inline bint can_join(self, const WaitingEntry *entry, const Unit *root, int failure_count, int64_t now_ns) noexcept nogil:
        """Return whether an entry is a cohort that will move through the queue exactly as the cohort of ``root``."""
        if not entry.unit.is_in_cohort or entry.failed_ns != now_ns or level_of(entry.unit) != level_of(root):
            return False
        return self.backoff_ns(entry.unit.failure_count) == self.backoff_ns(failure_count)

    cdef bint take_from_cohort(self, Heap *heap, int64_t now_ns, Unit **unit) except -1 nogil:
        """Take the first unit that is worth retrying out of the cohort at the top of a heap, and return whether there is one.

        The units before it count as having failed again, and the cohort keeps those after it.
        """
        cdef QueuedEntry emptied
        cdef Unit *root = first_entry(heap).unit
        cdef int failure_count = root.failure_count
        cdef int64_t screened_at = root.screened_at
        cdef Unit *found = self.screen.split(root, now_ns)
        self.instant.count_operations(self.screen.operation_count())
        if self.screen.after == NULL:
            pop(heap, &emptied)
        else:
            first_entry(heap).unit = as_cohort(self.screen.after, failure_count, screened_at)
        if self.screen.before != NULL:
            self.wait_as_cohort(self.screen.before, failure_count + 1, now_ns)
        if found != NULL and not is_removed(found):
            require(self.member_count > 0, "a unit leaves a cohort that it has not joined")
            self.member_count -= 1
            self.cohort_member_count -= 1
            found.failure_count = failure_count
        unit[0] = found
        return found != NULL


cdef inline bint is_removed(const Unit *unit) noexcept nogil:
    """Return whether the scheduler has seen the end of a unit in its queue. It has then freed the unit's status."""
    return unit.seen == NULL


cdef void remove_from_heap(Heap *heap, const Unit *unit) noexcept:
    cdef QueuedEntry emptied = QueuedEntry(-INT64_MAX, 0, 0, NULL)  # its key makes it rise to the top
    cdef Py_ssize_t index
    for index in range(heap.count):
        if first_entry(heap)[index].unit == unit:
            fill_gap(first_entry(heap), index, &emptied)
            pop(heap, &emptied)
            return


cdef inline int64_t sort_key_of(const Unit *unit, int64_t backoff_end_ns) noexcept nogil:
    """Return a number that sorts by the end of the back-off, and then by descending priority.

    Back-offs end on whole seconds, so subtracting a level, which is below 10^9, cannot change their order.
    """
    return backoff_end_ns - level_of(unit)


cdef inline int64_t backoff_end_of(const QueuedEntry *entry) noexcept nogil:
    """Invert ``sort_key_of``."""
    return entry.sort_key + level_of(entry.unit)


cdef inline QueuedEntry *first_entry(Heap *heap) noexcept nogil:
    return <QueuedEntry *> heap.buffer


cdef inline Unit *as_cohort(Unit *root, int failure_count, int64_t screened_at) noexcept nogil:
    """Store in a root the values that hold for its whole cohort."""
    root.failure_count = failure_count
    root.screened_at = screened_at
    return root


cdef inline int64_t time_after(int64_t time_ns, int64_t delay_ns) noexcept nogil:
    """Return the sum, or NO_TIME if that exceeds 64 bits."""
    return NO_TIME if delay_ns > NO_TIME - time_ns else time_ns + delay_ns


cdef inline int64_t next_tick_ns(int64_t time_ns, int64_t period_ns, int64_t lead_ns) noexcept nogil:
    """Return the first tick after ``time_ns`` of a periodic timer that was started ``lead_ns`` before the trace."""
    cdef int64_t since_tick_ns = time_after(time_ns, lead_ns) % period_ns
    return time_after(time_ns, period_ns - since_tick_ns)
