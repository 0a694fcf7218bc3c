# Create the units of arriving jobs, count their ends, and submit interrupted ones again. The reference is _core/replay/feed.pyx.
#
# A job of three Pods is one unit if it is a gang, and otherwise three. Jobs and Pods are indexes into the trace, and an array that ends in
# ``_J`` has an entry for each job. A batch queue takes each arriving job through ``player.gate``.
#
# A unit that was preempted or suspended needs another attempt. ``store.waits`` sums how long Pods wait for a node, and exists only if user
# code chooses the nodes; its ``change(n, time)`` starts n waits.


@cython.final
cdef class Feed:
    """Submits the jobs of the trace.

    The argument ``player`` has what Python code sees of the feed: the counts of jobs, and the callbacks of a batch queue. It is no field,
    because a reference cycle would keep the memory of a finished run until the next garbage collection.
    """

    cdef TraceView view           # reads the jobs
    cdef Instant instant          # the clock
    cdef Store store              # creates the Pods
    cdef int64_t arrival_ns       # when the next job arrives, or NO_TIME
    cdef uint64_t arrival_sequence  # as in the ``Event`` of that arrival
    cdef CancelTimers cancel_timers  # None unless jobs can be cancelled
    cdef int64_t cancel_ns        # when the next of them is due, or NO_TIME
    cdef dict setbacks            # as in ``TraceFeed``; None if no unit can have one
    cdef Fifo resubmissions       # of ``Resubmission``, the earliest first
    cdef int32_t *finished_pods_J  # how many Pods of each job have finished; NULL if each job has one Pod
    cdef bint has_dependencies    # whether some jobs wait for the end of others. ``index_dependencies`` explains the next three
    cdef int64_t[::1] awaited_J
    cdef const int64_t[::1] first_follower_J, follower_E

    # Only in an open run (open_run.pxi). Its dependencies are between the jobs' numbers, which these two arrays translate:
    cdef const int64_t *number_J
    cdef const int64_t *index_S
    cdef Fifo job_ends            # of ``JobEnd``

    def __cinit__(self, Store store, Memory memory):
        self.view = store.view
        self.instant = store.instant
        self.store = store
        self.arrival_ns = self.view.arrival_ns(0)
        if not self.view.has_single_pods:
            self.finished_pods_J = <int32_t *> memory.zeroed(self.view.job_count * sizeof(int32_t))
        self.has_dependencies = self.view.trace.after_E2 is not None
        if self.has_dependencies:
            self.awaited_J, self.first_follower_J, self.follower_E = index_dependencies(self.view.trace.after_E2, self.view.job_count)
        self.cancel_ns = NO_TIME
        if self.view.trace.cancel_after_ns_J is not None:
            self.allow_cancelling()

    def __dealloc__(self):
        PyMem_RawFree(self.resubmissions.buffer)
        PyMem_RawFree(self.job_ends.buffer)

    cdef inline Py_ssize_t number_of(self, Py_ssize_t job) noexcept nogil:
        return job if self.number_J == NULL else self.number_J[job]

    cdef inline bint is_blocked(self, Py_ssize_t job) noexcept nogil:
        """Return whether a job waits for the end of another."""
        return self.has_dependencies and self.awaited_J[self.number_of(job)] != 0

    cdef inline int admit_arrivals(self, JobFeed player) except -1 nogil:
        """Count the jobs whose time has come, and admit those that wait for no other job."""
        cdef Py_ssize_t job
        while self.arrival_ns <= self.instant.now_ns:
            job = self.take_arrival(player)
            if self.cancel_timers is not None and self.cancel_timers.after_ns_J[job] != NEVER:
                self.schedule_cancellation(player, job)
            if not self.is_blocked(job):
                self.admit(player, job)
        self.arrival_sequence = self.instant.kernel.sequence

    cdef int admit_followers(self, JobFeed player, Py_ssize_t job) except -1 nogil:
        """Admit the jobs that have arrived, and have waited only for the end of this one."""
        cdef Py_ssize_t edge, follower, number = self.number_of(job)
        for edge in range(self.first_follower_J[number], self.first_follower_J[number + 1]):
            follower = self.follower_E[edge]
            self.awaited_J[follower] -= 1
            if self.index_S != NULL:
                follower = self.index_S[follower]
            if follower < player.arrived_count and not self.is_blocked(follower):
                self.admit(player, follower)

    cdef inline int admit(self, JobFeed player, Py_ssize_t job) except -1 nogil:
        """Create the Pods of a job, or hand it to the batch queue."""
        if self.cancel_timers is not None and self.cancel_timers.is_over_J[job]:
            return 0
        if player.gate is None:
            return self.create_job(job)
        return call_gate(player, self.store, job)

    cdef inline Py_ssize_t take_arrival(self, JobFeed player) noexcept nogil:
        """Count the next job as arrived, and return it."""
        cdef Py_ssize_t job = player.arrived_count
        player.arrived_count += 1
        if self.store.waits is not None:
            self.store.waits.change(self.view.job_size(job), self.arrival_ns)
        self.arrival_ns = self.view.arrival_ns(job + 1)
        return job

    cdef inline int create_job(self, Py_ssize_t job) except -1 nogil:
        """Create all units of a job: one at the first Pod of a gang, and otherwise one for each Pod."""
        cdef int64_t arrival_ns = value_at(self.view.arrival_ns_J, job)  # the time until other jobs have ended counts as waiting
        if self.view.has_single_pods:
            return self.store.create(job, arrival_ns)  # the Pod's index is that of its job
        cdef Py_ssize_t first_pod = self.view.first_pod(job)
        cdef Py_ssize_t unit_count = self.view.job_size(job) // self.view.unit_size(job)
        cdef Py_ssize_t pod
        for pod in range(first_pod, first_pod + unit_count):
            self.store.create(pod, arrival_ns)

    cdef inline int on_end(self, JobFeed player, const Unit *unit, const Unit *last) except -1 nogil:
        """Count a unit that has finished, and stop after the last job. Submit an interrupted unit again.

        ``last`` has the Pods whose end has yet to be reported to a batch queue: the unit itself, or its last member.
        """
        cdef bint ends_job = False
        if is_interrupted(unit) and (self.setbacks is None or not self.gives_up(player, unit)):
            self.resubmit_later(player, unit)
        elif self.count_finished(unit):
            ends_job = True
            self.count_job_end(player, unit.job)
        if player.gate is not None:
            call_on_end(player, self.store, unit, last, ends_job)
        if ends_job and self.has_dependencies and (self.setbacks is None or not is_abandoned(player, unit.job)):
            self.admit_followers(player, unit.job)

    cdef inline int count_job_end(self, JobFeed player, Py_ssize_t job) except -1 nogil:
        player.ended_count += 1
        require(player.ended_count <= player.arrived_count, "more jobs have ended than have arrived")
        if self.cancel_timers is not None:
            self.mark_over(job)
        if self.instant.is_open:
            append[JobEnd](&self.job_ends, JobEnd(job))
        elif player.ended_count == self.view.job_count:
            self.instant.is_stopped = player.stops_when_done

    cdef bint gives_up(self, JobFeed player, const Unit *unit) except -1 with gil:
        """Count the interruption of a unit, and return whether its job has had too many."""
        count_setback(player, self.setbacks, unit.pod, unit.end_state)
        if is_abandoned(player, unit.job):
            player.progress.end(unit.pod)
        return is_abandoned(player, unit.job)

    cdef int on_member_end(self, JobFeed player, const Unit *member) except -1 nogil:
        """Count the end of one Pod of a gang. If the first was interrupted, evict the others. The gang ends with the last."""
        cdef Unit *gang = member.gang
        cdef Unit *other = gang.next_member if is_interrupted(gang) and not gang.notified_count else NULL
        gang.notified_count += 1
        if gang.notified_count == gang.size:
            return self.on_end(player, gang, member)
        if player.gate is not None:
            with gil:
                call_on_pod_ends(player, self.store, member)
        while other != NULL:
            self.store.end(other, PREEMPTED if gang.end_state == PREEMPTED else EVICTED)
            other = other.next_member

    cdef inline bint count_finished(self, const Unit *unit) noexcept nogil:
        """Count the Pods of a unit as finished, and return whether they were the last of their job."""
        if self.finished_pods_J == NULL:
            return True
        self.finished_pods_J[unit.job] += unit.size
        return self.finished_pods_J[unit.job] == self.view.job_size(unit.job)

    cdef int resubmit_later(self, JobFeed player, const Unit *unit) except -1 nogil:
        """Create the next attempt once the scheduler has seen this one end, unless a batch queue decides when."""
        if self.store.waits is not None:
            self.store.waits.change(1, self.instant.now_ns)
        if player.requeue is None:
            # ``latency_ns`` is the longest that the watch takes to show the end to the scheduler.
            append[Resubmission](&self.resubmissions, Resubmission(self.instant.now_ns + self.store.plan.latency_ns, unit.pod))

    cdef inline int64_t resubmission_ns(self) noexcept nogil:
        """Return when ``resubmit_next`` is due, or NO_TIME."""
        return (<Resubmission *> self.resubmissions.first).time_ns if self.resubmissions.count else NO_TIME

    cdef int resubmit_next(self) except -1 nogil:
        """Create the first preempted unit again. Its wait counts from its preemption."""
        cdef Resubmission due
        take(&self.resubmissions, &due)
        cdef int64_t preempted_ns = due.time_ns - self.store.plan.latency_ns
        if self.cancel_timers is None or not self.cancel_timers.is_over_J[self.view.job_of(due.pod)]:
            self.store.create(due.pod, preempted_ns)

    # ---- cancelling; cancelling.pxi ends the Pods --------------------------------------------------------------------------------

    cdef int allow_cancelling(self) except -1:
        self.cancel_timers = CancelTimers(self.view, self.store.memory)
        self.store.unit_P = <Unit **> self.store.memory.zeroed(self.view.pod_count * sizeof(Unit *))

    cdef int schedule_cancellation(self, JobFeed player, Py_ssize_t job) except -1 nogil:
        """Set the timer of a job that arrives, or end it now, so that no queue sees it."""
        cdef int64_t after_ns = self.cancel_timers.after_ns_J[job]
        return self.cancel_at(job, self.instant.now_ns + after_ns) if after_ns else self.end_without_pods(player, job)

    cdef int cancel_at(self, Py_ssize_t job, int64_t time_ns) except -1 nogil:
        push[Exit](&self.cancel_timers.timers, Exit(time_ns, job, NULL))
        self.cancel_ns = min(self.cancel_ns, time_ns)

    cdef inline void mark_over(self, Py_ssize_t job) noexcept nogil:
        """Drop the timers of a job, and create no more Pods for it."""
        self.cancel_timers.is_over_J[job] = True
        if self.cancel_ns != NO_TIME:
            self.cancel_ns = self.cancel_timers.first_ns()

    cdef int end_without_pods(self, JobFeed player, Py_ssize_t job) except -1 with gil:
        """Cancel a job of which no Pod exists."""
        player.cancelled[job] = self.instant.now_ns
        self.count_job_end(player, job)
        call_on_job_end(player, self.store, job)
        if self.has_dependencies:
            self.admit_followers(player, job)


cdef bint is_abandoned(JobFeed player, Py_ssize_t job) except -1 with gil:
    return job in player.abandoned
