# Run the units that are bound, and report their starts and exits. The references are _core/replay/kubelets.pyx and progress.pyx.
#
# ``start`` sets a timer, an ``Exit``, and gives it and the unit the same serial number. If the unit is preempted, its number is cleared,
# which cancels the timer without a search. Statuses are written at the end of an *instant*, one value of the clock. Arrays in ``_J`` have
# an entry per job, and in ``_P`` per Pod.
#
# A unit exits when its containers finish or reach their time limit. The store also records it as ended if it is preempted or suspended. An
# *attempt* is one life of a unit. ``store.log`` is the table of all attempts, in which ``unit.number`` is an index, and a time that is not
# set is NEVER. A unit is a gang, or one Pod of any other job.

# How long at least one unit of a job has run. Units that run from 10 to 30 and from 20 to 50 make one period, of -10 + 50 = 40.
cdef struct JobTime:
    Py_ssize_t working_count  # the job's units whose containers run now
    int64_t running_ns        # the ends of the periods in which that count was above 0, minus their starts


@cython.final
cdef class Kubelets:
    """The kubelets of all nodes."""

    cdef TraceView view              # reads the jobs and the Pods of the trace
    cdef Instant instant             # the clock, and the events that are due now
    cdef Store store                 # stands in for the apiserver
    cdef ProgressTracker tracker     # handles checkpoints and suspensions; None if each attempt simply runs for its job's duration
    cdef NodeFaults faults           # None if the run has none
    cdef Fifo reports                # of ``Report``: the statuses to write at the end of this instant
    cdef Heap exits                  # of ``Exit``. A cancelled one stays until it is the first
    cdef Py_ssize_t cancelled_count  # how many of those are cancelled
    cdef int64_t last_serial         # that of the newest ``Exit``
    cdef int64_t exit_ns             # the time of the first ``Exit``, or NO_TIME
    cdef JobTime *time_J             # NULL if each job has one Pod, since the log then has its time
    cdef int64_t *lost_ns_P          # how long each Pod has run in attempts that were preempted; NULL with only one priority

    def __cinit__(self, Store store, Memory memory):
        self.view = store.view
        self.instant = store.instant
        self.store = store
        self.exit_ns = NO_TIME
        if not self.view.has_single_pods:
            self.time_J = <JobTime *> memory.zeroed(self.view.job_count * sizeof(JobTime))
        if store.plan.priority_count > 1:
            self.lost_ns_P = <int64_t *> memory.zeroed(self.view.pod_count * sizeof(int64_t))

    def __dealloc__(self):
        PyMem_RawFree(self.reports.buffer)
        PyMem_RawFree(self.exits.buffer)

    cdef inline int start(self, Unit *unit) except -1 nogil:
        self.report(unit, RUNNING)
        self.start_work(unit)

    cdef inline int start_work(self, Unit *unit) except -1 nogil:
        """Start the work of a unit, and set the timer of its exit."""
        require(not unit.is_working, "a unit starts twice")
        self.set_working(unit, True)
        cdef int64_t run_ns = self.choose_exit(unit) if self.tracker is None else self.tracker.record_start(unit)
        if run_ns < 0:  # it runs for ever
            return 0
        # An exit that lies beyond 64 bits must still keep the replay from being idle.
        run_ns = min(run_ns, NO_TIME - 1 - self.instant.now_ns)
        self.last_serial += 1
        unit.exit_serial = self.last_serial
        push[Exit](&self.exits, Exit(self.instant.now_ns + run_ns, self.last_serial, unit))
        self.exit_ns = self.first_exit().time_ns

    cdef inline int64_t choose_exit(self, Unit *unit) noexcept nogil:
        """Set a unit's ``exit_state``, and return how long it will run. That is negative if it has no duration and no time limit."""
        cdef int64_t duration_ns = value_at(self.view.duration_ns_J, unit.job)
        cdef int64_t limit_ns = value_at(self.view.time_limit_ns_J, unit.job)
        unit.exit_state = COMPLETED
        if limit_ns < 0:
            return duration_ns
        # A Pod's ``activeDeadlineSeconds`` is a whole number, and at least 1.
        limit_ns = max((limit_ns + SECOND - 1) // SECOND, 1) * SECOND
        if 0 <= duration_ns <= limit_ns:
            return duration_ns
        unit.exit_state = TIMED_OUT
        return limit_ns

    cdef inline int exit_next(self) except -1 nogil:
        """Let the unit exit whose timer is due."""
        cdef Unit *unit = self.take_exit()
        cdef int state = unit.exit_state if self.tracker is None else self.tracker.record_exit(unit)
        if self.faults is None:
            return self.report(unit, state)
        cdef Unit *pod = first_record(unit)  # beside faults, each Pod has its own status
        for _ in range(unit.size):
            self.report(pod, state)
            pod = pod.next_member

    cdef inline Unit *take_exit(self) noexcept nogil:
        """Stop the unit whose timer is due, and return it."""
        cdef Exit timer
        pop(&self.exits, &timer)
        cdef Unit *unit = timer.unit
        require(timer.serial == unit.exit_serial, "a cancelled timer fires")
        require(timer.time_ns == self.instant.now_ns, "a unit exits late")
        self.stop(unit)
        return unit

    cdef inline int on_end(self, Unit *unit) except -1 nogil:
        """React to an end that the store has recorded. A unit that was preempted or suspended has yet to be stopped."""
        if is_interrupted(unit):
            self.kill(unit)
        if self.tracker is not None:
            self.tracker.record_end(unit)

    cdef void kill(self, Unit *unit) noexcept nogil:
        """Stop a unit that was interrupted. Without a record of its progress, all the work of this attempt is lost."""
        cdef int64_t ready_ns = self.store.log.entries(unit.number, READY_NS)[0]
        cdef Py_ssize_t pod
        self.halt(unit)
        if self.tracker is None and ready_ns != NEVER:
            for pod in range(unit.pod, unit.pod + unit.size):
                self.lost_ns_P[pod] += self.instant.now_ns - ready_ns

    cdef inline void halt(self, Unit *unit) noexcept nogil:
        """Stop a unit before its exit."""
        if unit.exit_serial:
            self.cancelled_count += 1
        self.stop(unit)

    cdef inline void stop(self, Unit *unit) noexcept nogil:
        """Stop the work of a unit, and find the next exit that is not cancelled."""
        self.set_working(unit, False)
        unit.exit_serial = 0
        if self.cancelled_count:
            self.drop_cancelled_exits()
        if not self.exits.count:
            self.exit_ns = NO_TIME
            return
        cdef const Exit *next_exit = self.first_exit()
        self.exit_ns = next_exit.time_ns
        # Nothing has read that unit since it started, so load its first two cache lines early.
        prefetch(next_exit.unit)
        prefetch(&next_exit.unit.shape.request_C[1])

    cdef void drop_cancelled_exits(self) noexcept nogil:
        """Remove the cancelled timers from the top of the heap."""
        cdef Exit cancelled
        while self.cancelled_count and self.first_exit().serial != self.first_exit().unit.exit_serial:
            pop(&self.exits, &cancelled)
            self.cancelled_count -= 1

    cdef inline Exit *first_exit(self) noexcept nogil:
        require(self.exits.count > 0, "a timer is missing")
        return <Exit *> self.exits.buffer

    # ---- reports -----------------------------------------------------------------------------------------------------------------

    cdef inline int report(self, Unit *unit, int state) except -1 nogil:
        """Queue a status for the end of this instant. A later one replaces it, so a Pod that takes no time is never ready."""
        unit.state_to_report = state
        append[Report](&self.reports, Report(unit.number, unit))

    cdef inline int write_reports(self) except -1 nogil:
        """Write the queued statuses to the store."""
        cdef Report report
        cdef Unit *unit
        while self.reports.count:
            take(&self.reports, &report)
            unit = report.unit
            # If the unit was preempted in this instant, its record may be free by now, or belong to another unit.
            if unit.number != report.number or has_ended(unit):
                continue
            if unit.state_to_report == RUNNING:
                self.store.mark_running(unit)
            else:
                self.store.end(unit, unit.state_to_report)

    # ---- the times for the results -----------------------------------------------------------------------------------------------

    cdef inline void set_working(self, Unit *unit, bint is_working) noexcept nogil:
        """Note that a unit starts or stops working, and update its job's ``JobTime``."""
        cdef int change = is_working - unit.is_working
        unit.is_working = is_working
        if self.time_J == NULL:
            return
        cdef JobTime *job = &self.time_J[unit.job]
        if not job.working_count:  # a period begins
            job.running_ns -= self.instant.now_ns
        job.working_count += change
        if not job.working_count:  # a period ends
            job.running_ns += self.instant.now_ns

    cdef tuple totals(self):
        """Return four arrays: each Pod's running and lost nanoseconds, and each job's running nanoseconds and Pod-seconds of kept work."""
        cdef Py_ssize_t job, pod
        cdef size_t pod_bytes = self.view.pod_count * sizeof(int64_t)
        running_P = zeros(self.view.pod_count, INT64)
        lost_P = zeros(self.view.pod_count, INT64)
        done_J = zeros(self.view.job_count)
        cdef int64_t *running_ns_P = <int64_t *> memory_of(running_P, pod_bytes)
        cdef int64_t *lost_ns_P = <int64_t *> memory_of(lost_P, pod_bytes)
        cdef double *done_seconds_J = <double *> memory_of(done_J, self.view.job_count * sizeof(double))
        self.store.log.add_running_times(running_ns_P, self.instant.now_ns)
        if self.lost_ns_P != NULL:
            memcpy(lost_ns_P, self.lost_ns_P, pod_bytes)
        # Sum the nanoseconds first, so that the seconds are rounded as in the reference implementation.
        for pod in range(self.view.pod_count):
            done_seconds_J[self.view.job_of(pod)] += running_ns_P[pod] - lost_ns_P[pod]
        for job in range(self.view.job_count):
            done_seconds_J[job] /= SECOND
        running_J = running_P if self.time_J == NULL else self.job_running_times()
        return running_P, lost_P, running_J, done_J

    cdef object job_running_times(self):
        cdef Py_ssize_t job
        running_J = empty(self.view.job_count, INT64)
        cdef int64_t *running_ns_J = <int64_t *> memory_of(running_J, self.view.job_count * sizeof(int64_t))
        for job in range(self.view.job_count):
            running_ns_J[job] = self.time_J[job].running_ns
            if self.time_J[job].working_count:  # count the open period up to now
                running_ns_J[job] += self.instant.now_ns
        return running_J
