# The Pods that exist. Each write to them is recorded in the log, and passed to the watch. The reference is _core/replay/store.pyx.
#
# An *attempt* is one life of a unit. The writes to an attempt are CREATED, any number of
# STATUS_UPDATED, BOUND, STARTED if it gets to run, and ENDED. A ``record_`` method makes a write without the watch, for a shortcut that
# delivers it by itself.
#
# The watch delivers each write a little later. So a pending unit has a linked list of the versions of its status, from ``unit.seen``, which
# the scheduler has received, to ``unit.status``, the newest. A status's ``counts`` stand for the message "0/N nodes are available: ...".
#
# ``unit.pod`` is the index of a unit's first Pod in the trace, and ``unit.number`` that of its attempt in the log. Arrays in ``_P`` have an
# entry per Pod, and in ``_N`` per row. ``Feed`` creates the Pods of each job, unless a batch queue holds the job back.
# A unit is a gang, or one Pod of any other job. A row is a node's index.


@cython.final
cdef class Store:
    """Stands in for the apiserver, and owns the records of all units and their statuses."""

    cdef Plan plan             # the nodes and the settings
    cdef Memory memory         # allocates arrays, and frees them with the run
    cdef TraceView view        # reads the jobs and the Pods of the trace
    cdef Instant instant       # the clock, and the events that are due now
    cdef Watch watch           # delays the writes on their way to the scheduler and the kubelets
    cdef Log log               # the table of all attempts, which becomes the results
    cdef FreeList units        # the ``Unit`` records that can be used again
    cdef FreeList statuses     # likewise the ``Status`` records
    cdef list on_bind          # the callbacks of a batch queue, or None
    cdef WaitSum waits         # sums the waits for a user who chooses the nodes, or None
    cdef int64_t *shown_row_P  # each Pod's row in an array that Python code reads; NULL until that is asked for
    cdef Unit **unit_P         # at a unit's first Pod, its attempt that has not ended; NULL unless jobs can be cancelled
    cdef PolledQueue batch_queue  # None if there is none, or only quotas
    cdef bint gives_members    # whether each Pod of a gang gets a record of its own

    def __cinit__(self, TraceView view, Watch watch, Memory memory):
        self.plan = view.plan
        self.memory = memory
        self.view = view
        self.instant = watch.instant
        self.watch = watch
        self.log = Log(self.plan, memory, view.pod_count)
        self.gives_members = self.plan.shares_gpus or self.plan.priority_count > 1
        self.units = FreeList(first=NULL, record_bytes=sizeof(Unit), header_bytes=UNIT_HEADER_BYTES, used_count=0)
        self.statuses = FreeList(first=NULL, record_bytes=sizeof(Status), header_bytes=sizeof(Link), used_count=0)

    cdef inline int create(self, Py_ssize_t pod, int64_t waits_since_ns) except -1 nogil:
        """Create an attempt of the unit whose first Pod is ``pod``."""
        self.watch.publish(CREATED, self.record_creation(pod, waits_since_ns))

    cdef Unit *record_creation(self, Py_ssize_t pod, int64_t waits_since_ns) except NULL nogil:
        cdef Unit *unit = self.new_unit(pod, waits_since_ns)
        unit.size = self.view.unit_size(unit.job)
        self.log.add(unit, self.instant.now_ns)
        if self.unit_P != NULL:
            self.unit_P[pod] = unit
        if unit.size > 1 and self.gives_members:
            self.add_members(unit)
        return unit

    cdef Unit *new_trial_gang(self, Py_ssize_t pod) except NULL nogil:
        """Return the records of a gang that is only tried, and so has no attempt in the log."""
        cdef Unit *gang = self.new_unit(pod, self.instant.now_ns)
        gang.size = self.view.unit_size(gang.job)
        gang.number = 0
        self.add_members(gang)
        return gang

    cdef void free_trial_gang(self, Unit *gang) noexcept nogil:
        gang.end_state = COMPLETED
        self.free_last_status(gang)
        self.free_unit(gang)

    cdef int add_members(self, Unit *gang) except -1 nogil:
        """Give each Pod of a gang a record of its own."""
        cdef Py_ssize_t index
        cdef Unit *last = gang
        gang.stand_in = NULL
        gang.notified_count = 0
        gang.delivered_count = 0
        for index in range(gang.size):
            last.next_member = self.new_unit(gang.pod + index, gang.waits_since_ns)
            last = last.next_member
            last.size = 1
            last.gang = gang
            last.number = gang.number + index

    cdef inline Unit *new_unit(self, Py_ssize_t pod, int64_t waits_since_ns) except NULL nogil:
        """Return the record of a pending Pod. The caller sets its ``size`` and ``number``."""
        require(0 <= pod < self.view.pod_count, "a Pod outside the trace is created")
        cdef Unit *unit = <Unit *> take_record(&self.units, self.memory)
        unit.pod = pod
        unit.job = self.view.job_of(pod)
        unit.row = NO_ROW
        unit.nominated_row = NO_ROW
        unit.devices = 0
        unit.attempt_count = 0
        unit.failure_count = 0
        unit.state_to_report = UNSCHEDULED
        unit.end_state = NOT_ENDED
        unit.is_working = False
        unit.is_in_cohort = False
        unit.must_retry = False
        unit.is_tried = False
        unit.next_member = NULL
        unit.gang = NULL
        unit.waits_since_ns = waits_since_ns
        unit.family = NULL
        unit.seen = <Status *> take_record(&self.statuses, self.memory)
        unit.status = unit.seen
        unit.status.counts.candidates = -1  # so that it differs from the counts of any failure
        unit.status.nominated_row = NO_ROW
        self.view.read_shape(&unit.shape, pod)
        return unit

    # ---- the scheduler's writes --------------------------------------------------------------------------------------------------

    cdef int write_failure(self, Unit *unit, const RejectionCounts *counts, int reasons, Py_ssize_t nominated_row) except -1 nogil:
        """Patch the status of a unit that has failed. ``reasons`` has a bit for each thing that some row lacks.

        As upstream, the patch has only the parts that differ from what the scheduler has seen. Any other part keeps its newest value.
        """
        if are_equal_counts(counts, &unit.seen.counts):
            counts = &unit.status.counts
        elif not are_equal_counts(counts, &unit.status.counts):
            self.log.write(unit, STATE, UNSCHEDULABLE)
            # The log stores the reason's text as a number. ``mask`` identifies the rows that the selectors and tolerations allow.
            self.log.write(unit, WAIT_REASON, self.log.cause_number(unit.shape.info.mask, reasons))
        if nominated_row == unit.seen.nominated_row:
            nominated_row = unit.status.nominated_row
        self.write_status(unit, counts, nominated_row)

    cdef int write_status(self, Unit *unit, const RejectionCounts *counts, Py_ssize_t nominated_row) except -1 nogil:
        """Give a pending unit a new status, unless it has that one, or was cancelled."""
        require(unit.row == NO_ROW, "a bound unit gets the status of a pending one")
        if has_ended(unit) or (nominated_row == unit.status.nominated_row and are_equal_counts(counts, &unit.status.counts)):
            return 0
        cdef Status *status = <Status *> take_record(&self.statuses, self.memory)
        status.counts = counts[0]
        status.nominated_row = nominated_row
        unit.status.next = status
        unit.status = status
        self.watch.publish(STATUS_UPDATED, unit)

    cdef inline int write_node(self, const Unit *unit, Py_ssize_t member, Py_ssize_t row) except -1 nogil:
        """Record the row of one of a unit's Pods, which are numbered from 0. ``write_binding`` follows the last one."""
        require(self.log.entries(unit.number, NODE)[member] == NEVER, "a Pod is bound twice")
        self.log.entries(unit.number, NODE)[member] = self.plan.number_N[row]  # the log numbers the nodes in the order of their names
        if self.shown_row_P != NULL:
            self.shown_row_P[unit.pod + member] = row
        if self.on_bind is not None:
            self.call_on_bind(unit.pod + member, row)

    cdef int call_on_bind(self, Py_ssize_t pod, Py_ssize_t row) except -1 with gil:
        if self.batch_queue is not None:
            self.batch_queue.on_pod_bound(pod, row)
        for callback in self.on_bind:
            callback(pod, self.plan.names_N[row])

    cdef inline int write_binding(self, Unit *unit) except -1 nogil:
        self.record_binding(unit)
        self.watch.publish(BOUND, unit)

    cdef inline void record_binding(self, const Unit *unit) noexcept nogil:
        self.log.write(unit, BOUND_NS, self.instant.now_ns)
        self.log.write(unit, STATE, STARTING)
        if self.waits is not None:
            self.waits.end_by_binding(unit.waits_since_ns, 1)

    # ---- the start and the end ---------------------------------------------------------------------------------------------------

    cdef inline int mark_running(self, Unit *unit) except -1 nogil:
        if self.log.entries(unit.number, READY_NS)[0] != NEVER:  # its node has booted again, and it keeps its start time
            self.log.write(unit, STATE, RUNNING)
            return self.watch.publish(READINESS_CHANGED, unit)
        self.record_running(unit)
        self.watch.publish(STARTED, unit)

    cdef inline void record_running(self, const Unit *unit) noexcept nogil:
        self.log.write(unit, STATE, RUNNING)
        self.log.write(unit, READY_NS, self.instant.now_ns)

    cdef inline int end(self, Unit *unit, int state) except -1 nogil:
        """End an attempt, unless it has ended. The feed is told of that before the watch delivers it, which frees the record."""
        if has_ended(unit):
            return 0
        if unit.gang != NULL and not has_ended(unit.gang):  # the first of its members to end decides how a gang ends
            unit.gang.end_state = state
        self.record_end(unit, state)
        self.watch.publish(ENDED, unit)
        self.instant.schedule(NOTIFY, unit)

    cdef inline void record_end(self, Unit *unit, int state) noexcept nogil:
        require(unit.row != NO_ROW or state == CANCELLED, "a unit ends without a node")
        unit.end_state = state
        if self.unit_P != NULL:
            self.unit_P[unit.pod if unit.gang == NULL else unit.gang.pod] = NULL
        cdef Unit *member = unit.next_member if unit.size > 1 else NULL
        while member != NULL:
            member.end_state = state
            member = member.next_member
        self.log.write(unit, ENDED_NS, self.instant.now_ns)
        self.log.write(unit, STATE, state)
        if state == COMPLETED:
            self.log.completed_count += unit.size

    cdef inline void clear_shown_rows(self, const Unit *unit) noexcept nogil:
        """Show Python code that the Pods of a unit have left their nodes."""
        cdef Py_ssize_t pod
        if self.shown_row_P != NULL:
            for pod in range(unit.pod, unit.pod + unit.size):
                self.shown_row_P[pod] = NO_ROW

    # ---- freeing what the watch has delivered ------------------------------------------------------------------------------------

    cdef inline void advance_seen_status(self, Unit *unit) noexcept nogil:
        """Replace ``unit.seen`` by the version that was written after it."""
        require(unit.seen != unit.status, "a status is delivered that was not written")
        cdef Status *outdated = unit.seen
        unit.seen = outdated.next
        free_record(&self.statuses, outdated)

    cdef inline void free_last_status(self, Unit *unit) noexcept nogil:
        """Free the statuses of a unit and its members once the binding is delivered, since only pending Pods need one."""
        while unit != NULL:
            require(unit.seen == unit.status, "a binding is delivered before an older status")
            free_record(&self.statuses, unit.status)
            unit.seen = NULL
            unit = unit.next_member

    cdef inline void free_unit(self, Unit *unit) noexcept nogil:
        """Free a unit whose end is delivered, with its members. If those end one by one, the last frees all."""
        if unit.end_state == CANCELLED:
            unit.holder_count -= 1
            if unit.holder_count:
                return
        if unit.gang != NULL:
            unit = unit.gang
            unit.delivered_count += 1
            if unit.delivered_count < unit.size:
                return
        require(unit.number != FREED, "a unit is freed twice")
        require(has_ended(unit), "a unit is freed before its end")
        require(not unit.is_working and not unit.exit_serial, "a unit is freed while its kubelet runs it")
        cdef Unit *member
        while unit != NULL:
            require(not unit.is_in_cohort and unit.nominated_row == NO_ROW, "a unit is freed while the scheduler holds it")
            member = unit.next_member
            unit.number = FREED
            free_record(&self.units, unit)
            unit = member

    cdef void check_empty(self) noexcept nogil:
        """After the last job, only the units whose end has yet to be delivered may have a record."""
        cdef Py_ssize_t index
        cdef Py_ssize_t expected_count = 0
        cdef const Unit *unit
        for index in range(self.watch.writes.count):
            unit = (<Write *> self.watch.writes.first)[index].unit
            if unit.gang != NULL:
                unit = unit.gang
            while unit != NULL:
                expected_count += 1
                unit = unit.next_member
        require(self.units.used_count <= expected_count, "the record of a unit has leaked")
        require(self.statuses.used_count == 0, "the record of a status has leaked")
