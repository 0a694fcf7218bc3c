# The array loop's scheduler: it watches the writes to Pods, pops units from its queue, and binds or rejects each.
#
# A Pod's *shape* is its requests, priority and allowed rows. An attempt to schedule a Pod has one of three outcomes:
#
# 1. It fits on some row, and is bound to the best.
# 2. It would fit without some Pods of a lower priority. They are evicted, and it waits, nominated to their row.
# 3. It waits as unschedulable, perhaps in a *cohort*: a group of which only the units that may fit are retried.
#
# gang_cycle.pxi has the same for gangs.
#
# The watch takes time, so a nomination exists three times: ``unit.nominated_row`` is where the scheduler keeps room, ``unit.status`` is
# what was written last, and ``unit.seen`` is what the watch has delivered so far.
#
# The references are _core/replay/watcher.pyx, and batches.pyx, cycle.pyx and outcomes.pyx of _core/scheduler/.
#
# ``queue`` is the scheduling queue. A batch queue, like Slurm's, is something else: it sits in front of the scheduler, and decides when
# each job starts. An array in ``_N`` has an entry per row, and one in ``_B`` is a set of rows, with a bit for each.
# A unit is a gang, or one Pod of any other job. A row is a node's index.


@cython.final
cdef class Scheduler:
    """Runs scheduling attempts back to back, in batches. A batch takes no time, and no other event runs during it."""

    cdef Plan plan                   # the nodes and the settings
    cdef Instant instant             # the clock, and the events that are due now
    cdef Store store                 # takes the writes to Pods
    cdef Nodes nodes                 # the room on each row
    cdef Chooser chooser             # filters and scores the rows for one Pod
    cdef Queue queue                 # the pending units
    cdef Placer placer               # places a gang tentatively
    cdef VictimSearch victim_search  # preemption; None with only one priority
    cdef GangTrial gang_trial        # preemption for gangs; likewise
    cdef bint is_wake_scheduled      # whether a WAKE event is due
    cdef Py_ssize_t batch_left       # how many more Pods a batch may try that has stopped for a check of signals; otherwise 0

    # For a user who chooses the nodes:
    cdef bint pauses                 # whether to pause at each Pod that fits on some row
    cdef Unit *paused                # the Pod that waits for the user's choice, or NULL
    cdef uint8_t *feasible_N         # whether that Pod fits on each row

    # For a batch queue:
    cdef Py_ssize_t confined_pod     # the first Pod of the unit whose next attempt has limits, or -1
    cdef object limits               # how many Pods of that unit each row may take
    cdef uint8_t *is_forbidden_P     # by a unit's first Pod: whether it must not be bound or preempt; NULL until that is so for any
    cdef Unit **parked_P             # the forbidden units that would have been bound or have preempted, and so have left ``queue``
    cdef set forbidden_preemptors    # the first Pods of those that would have preempted, until the batch queue takes them
    cdef int64_t binding_count       # the Pods with a record of their own that were bound
    cdef const Unit *last_bound      # the Pod that was bound last; valid only during the callbacks of that binding

    # For the results:
    cdef Py_ssize_t placed_count      # the Pods that the scheduler has placed
    cdef Py_ssize_t rejected_count    # the attempts that have failed
    cdef Py_ssize_t preempting_count  # the attempts that have chosen victims
    cdef Py_ssize_t dead_end_count    # the attempts of gangs that did not fit within their limits

    def __cinit__(self, Store store, Nodes nodes, Memory memory, kernel):
        self.plan = store.plan
        self.instant = store.instant
        self.store = store
        self.nodes = nodes
        self.chooser = Chooser(nodes, store.view, memory, kernel)
        self.queue = Queue(Screen(nodes, store.view, memory), self.instant)
        self.placer = Placer(self.chooser, store.view)
        if self.plan.priority_count > 1:
            self.victim_search = VictimSearch(self.chooser, memory)
            self.gang_trial = GangTrial(self.placer, self.victim_search)
        self.confined_pod = -1

    # ---- what the watch delivers -------------------------------------------------------------------------------------------------

    cdef inline int on_created(self, Unit *unit) except -1 nogil:
        self.queue.activate(unit, self.instant.now_ns)
        self.wake()

    cdef int on_status(self, Unit *unit) except -1 nogil:
        """See the next version of a status. Adopt its nomination, and retry the Pods that the end of the former one may help."""
        cdef Py_ssize_t old_row = unit.seen.nominated_row
        self.store.advance_seen_status(unit)
        cdef Py_ssize_t row = unit.seen.nominated_row
        cdef bint has_changed = row != old_row
        cdef Unit *queued = unit.gang if unit.gang != NULL and unit.gang.stand_in == unit else unit
        if unit.row == NO_ROW:  # the unit may have been bound while this status was in transit
            if has_changed and unit.nominated_row == old_row:
                self.nodes.drop_nomination(unit)
            if row != NO_ROW and unit.nominated_row == NO_ROW:
                self.nodes.nominate(unit, row)
            if has_changed and row != NO_ROW and queued.is_in_cohort:
                self.queue.screen.force_retry(queued)
            if has_changed and old_row != NO_ROW:
                self.queue.on_more_room(level_of(unit), self.instant.now_ns)
        self.wake()

    cdef inline void on_started(self, Unit *unit) noexcept nogil:
        """Note the start time of a unit's Pods, in whole seconds as the API has it. Only preemption reads it."""
        if self.victim_search is None:
            return
        # The log is the table of results, in which ``number`` is the unit's index. The trace starts ``phase_ns`` after a whole second.
        cdef int64_t seconds = (self.store.log.entries(unit.number, READY_NS)[0] + self.plan.phase_ns) // SECOND
        cdef Unit *pod = first_record(unit)
        for _ in range(unit.size):
            self.nodes.note_start(pod, seconds)
            pod = pod.next_member

    cdef inline int on_ended(self, Unit *unit) except -1 nogil:
        """Free the room of a unit or of a member, and retry the waiting units that this may help."""
        if unit.row == NO_ROW:
            return forget_pending(self, unit)
        if unit.size > 1:
            forget_gang(self, unit)
        else:
            self.nodes.forget(unit)
        if self.queue.on_more_room(ANY_LEVEL, self.instant.now_ns):
            self.wake()

    # ---- batches -----------------------------------------------------------------------------------------------------------------

    cdef inline int wake(self) except -1 nogil:
        """Run a batch later in this instant, unless one is due already."""
        if not self.is_wake_scheduled:
            self.is_wake_scheduled = True
            self.instant.schedule(WAKE, NULL)

    cdef inline int on_wake(self) except -1 nogil:
        self.is_wake_scheduled = False
        self.run_batch()

    cdef inline int run_batch(self) except -1 nogil:
        """Try units until none is ready, or one waits for the user's choice. After ``batch_max`` Pods, other events get their turn."""
        self.try_units(PY_SSIZE_T_MAX if self.pauses else self.plan.batch_max)

    cdef int continue_batch(self) except -1 nogil:
        """Continue the batch that has stopped for a check of signals."""
        cdef Py_ssize_t pods_left = self.batch_left
        self.batch_left = 0
        self.try_units(pods_left)

    cdef int try_units(self, Py_ssize_t pods_left) except -1 nogil:
        """Try the units that are ready, until about ``pods_left`` Pods have been tried. A gang is never divided."""
        cdef Unit *unit = NULL
        while self.queue.pop(self.instant.now_ns, &unit):
            if is_removed(unit):  # it was cancelled, and has only now left its cohort
                self.store.free_unit(unit)
                continue
            pods_left -= unit.size
            self.try_unit(unit)
            if self.paused == unit:
                return 0
            if pods_left <= 0:  # the batch is full, so leave the rest to another
                if self.queue.has_ready(self.instant.now_ns):
                    self.wake()
                return 0
            if self.instant.work_left <= 0:  # it is time to check for signals
                self.batch_left = pods_left
                return 0

    cdef inline int try_unit(self, Unit *unit) except -1 nogil:
        """Bind a unit, reject it, or pause at it for the user's choice."""
        require(unit.row == NO_ROW and not unit.is_in_cohort, "a unit is tried that is bound, or still in a cohort")
        if has_ended(unit):  # it was cancelled, which the watch has yet to deliver
            return 0
        unit.attempt_count += 1
        # Subtract the estimated cost of this attempt from ``work_left``, which counts down to the next check for signals (Ctrl-C).
        self.instant.count_operations(unit.size * (OPERATIONS_PER_WORK_UNIT + self.nodes.block_count))
        if self.is_forbidden_P != NULL and self.is_forbidden_P[unit.pod] and self.park_if_placeable(unit):
            return 0
        if self.pauses and self.offer(unit):
            return 0
        if unit.pod == self.confined_pod and self.bind_within_limits(unit):
            return 0
        if is_preempting_gang(unit):
            attempt_members(self, self.gang_trial, unit)
        elif unit.size > 1:
            attempt_gang(self, unit)
        elif self.placer.has_topology(unit.pod):
            self.bind_in_domain(unit)
        else:
            # If the user chooses the nodes, a Pod gets here only after ``offer`` has found no row for it.
            self.attempt(unit, may_fit=not self.pauses)

    # ---- the user's choice -------------------------------------------------------------------------------------------------------

    cdef bint offer(self, Unit *pod) except -1 nogil:
        """Pause at a Pod if it fits on some row, and return whether it does."""
        self.nodes.begin_trying(pod)  # until ``end_trying``, the room that is kept for this Pod's nomination counts as free
        cdef bint fits = self.chooser.filter(&pod.shape, is_scored=False)
        self.nodes.end_trying(pod)
        if fits:
            self.instant.is_stopped = True
            self.paused = pod
            unpack_rows(self.feasible_N, self.chooser.rows_B, self.plan.row_count)
        return fits

    cdef inline int resume(self, Py_ssize_t row) except -1 nogil:
        """Bind the paused Pod to a row, or with NO_ROW to the scheduler's own choice. Then continue the batch."""
        cdef Unit *pod = self.paused
        self.paused = NULL
        if row == NO_ROW:
            self.attempt(pod, may_fit=True)
        else:
            self.bind(pod, row)
        self.instant.is_stopped = False
        self.run_batch()

    # ---- attempts ----------------------------------------------------------------------------------------------------------------

    cdef int attempt(self, Unit *pod, bint may_fit) except -1 nogil:
        """Bind a single Pod, or reject it."""
        cdef Cycle cycle
        cdef RejectionCounts counts
        self.nodes.begin_trying(pod)
        run_cycle(self.chooser, self.victim_search, pod, may_fit, &cycle, &counts)
        self.nodes.end_trying(pod)
        if cycle.row == NO_ROW:
            self.instant.count_operations(counts.candidates)
            return self.reject(pod, &counts, cycle.nominated_row)
        self.placed_count += 1
        self.bind(pod, cycle.row)

    cdef int bind_in_domain(self, Unit *pod) except -1 nogil:
        """Bind a single Pod that has a topology."""
        cdef Shape shape = pod.shape
        cdef bint fits = self.placer.place(&shape, pod.pod, 1, has_limits=False)
        require(fits, "a batch queue has released a Pod that fits in no domain")
        self.placed_count += 1
        self.settle(pod, self.placer.next_placement())
        self.store.write_binding(pod)

    cdef bint bind_within_limits(self, Unit *unit) except -1 with gil:
        """Bind a unit within the limits that the batch queue has set for this attempt. Return False if it does not fit there."""
        cdef Shape shape = unit.shape
        self.confined_pod = -1
        if not self.placer.place_on_trial(&shape, unit.pod, unit.size, self.limits):
            self.placer.undo(&shape, unit.pod)
            self.dead_end_count += unit.size > 1
            return False
        if unit.size > 1:
            bind_gang(self, unit)
        else:
            self.settle(unit, self.placer.next_placement())
            self.store.write_binding(unit)
        return True

    # ---- units that a batch queue forbids to place -------------------------------------------------------------------------------
    # The reference is ``PodOffers.forbid`` in studies/replay/offers.py.

    cdef int forbid(self, Py_ssize_t pod) except -1:
        cdef Py_ssize_t pod_count = self.store.view.pod_capacity
        if self.is_forbidden_P == NULL:
            self.parked_P = <Unit **> self.chooser.memory.zeroed(pod_count * sizeof(Unit *))
            self.is_forbidden_P = <uint8_t *> self.chooser.memory.zeroed(pod_count)
            self.forbidden_preemptors = set()
        self.is_forbidden_P[pod] = True

    cdef int allow(self, Py_ssize_t pod) except -1:
        require(self.is_forbidden_P != NULL and self.is_forbidden_P[pod], "a unit is allowed that was not forbidden")
        self.is_forbidden_P[pod] = False
        self.forbidden_preemptors.discard(pod)
        if self.parked_P[pod] != NULL:
            self.queue.activate(self.parked_P[pod], self.instant.now_ns)
            self.parked_P[pod] = NULL
            self.wake()

    cdef bint park_if_placeable(self, Unit *unit) except -1 with gil:
        """Set a unit aside if an attempt would bind it or preempt for it, and return whether that is so."""
        cdef Shape shape = unit.shape
        cdef RejectionCounts counts
        if is_preempting_gang(unit):
            return park_members_if_placeable(self, unit)
        cdef bint fits = self.placer.place_on_trial(&shape, unit.pod, unit.size, None)
        if not fits:
            diagnose(self.chooser, &shape, &counts)
        self.placer.undo(&shape, unit.pod)
        if fits:  # a trial counts as an attempt
            self.placed_count += unit.size
        elif not counts.candidates:
            self.rejected_count += 1
            return False
        else:
            self.preempting_count += 1
            self.forbidden_preemptors.add(unit.pod)
            keep_only_filter_counts(&counts)
            self.store.write_failure(unit, &counts, reason_bits(&counts), NO_ROW)
        self.parked_P[unit.pod] = unit
        return True

    # ---- outcomes ----------------------------------------------------------------------------------------------------------------

    cdef inline int bind(self, Unit *pod, Py_ssize_t row) except -1 nogil:
        self.assume(pod, row)
        self.store.write_binding(pod)

    cdef inline int assume(self, Unit *pod, Py_ssize_t row) except -1 nogil:
        """Take a single Pod's room on a row, and record its node."""
        self.settle(pod, Placement(row, self.nodes.occupy(row, &pod.shape)))

    cdef inline int settle(self, Unit *pod, Placement placement) except -1 nogil:
        """Give a single Pod or a member its node and its GPUs, whose room is taken already."""
        self.nodes.settle(pod, placement.row, placement.devices)
        self.last_bound = pod
        self.binding_count += 1
        pod.binding = self.binding_count
        self.store.write_node(pod, member=0, row=pod.row)
        if pod.devices and pod.shape.info.gpu_share:  # the Pod uses a part of one GPU, so record which one
            self.store.log.write(pod, SHARED_GPU, lowest_bit(pod.devices))

    cdef int reject(self, Unit *unit, RejectionCounts *counts, Py_ssize_t nominated_row) except -1 nogil:
        """Let a unit wait, and report why. If it has a row to be nominated to, evict the victims that were found there."""
        cdef int reasons = reason_bits(counts)
        unit.reasons = reasons
        unit.exclusion = counts.exclusion
        unit.failure_count += 1
        if nominated_row == NO_ROW:
            self.rejected_count += 1
            self.nodes.drop_nomination(unit)
        else:
            self.preempting_count += 1
            keep_only_filter_counts(counts)
        # Only a unit without a nomination may join a cohort. The count after the last column is that of the rows that lack only a GPU.
        if nominated_row == NO_ROW and unit.seen.nominated_row == NO_ROW:
            self.queue.wait_screened(unit, self.instant.now_ns, lacks_gpu=counts.now[self.nodes.width] > 0)
        else:
            self.queue.wait(unit, self.instant.now_ns)
        self.store.write_failure(unit, counts, reasons, nominated_row)
        if nominated_row != NO_ROW:
            self.preempt(unit, nominated_row)

    cdef int preempt(self, Unit *pod, Py_ssize_t row) except -1 nogil:
        """Nominate a Pod to a row, and evict its victims. If it has any, the Pods of a lower priority lose their nominations there."""
        cdef Unit *other = self.nodes.nominated_N[row] if self.victim_search.victims.count else NULL
        cdef Victim victim
        while other != NULL:
            if level_of(other) < level_of(pod):
                self.nodes.drop_nomination(other)  # which leaves its ``next`` as it is
                self.store.write_status(other, &other.status.counts, NO_ROW)
            other = other.next
        self.nodes.nominate(pod, row)
        while self.victim_search.victims.count:
            take(&self.victim_search.victims, &victim)
            require(victim.pod.row == row and level_of(victim.pod) < level_of(pod), "a victim is on another node, or of no lower priority")
            self.store.end(victim.pod, PREEMPTED)
