# Run a loop one instant at a time, so that its caller can add jobs in between. submit.pxi has the methods that users call.
#
# The loop's trace begins as unused capacity. A submitted job waits in a heap, and is written into the trace when it arrives, so that the
# trace stays in order of arrival. So a job has two identifiers: ``number`` counts the submissions, and ``index`` the arrivals. Its *kind*
# is what many jobs share: its Pod template, whether it is a gang, and its requests of other resources than cpu and memory.
#
# Behind a batch queue, an instant in which Pods exit or jobs are cancelled has two halves: those ends, and the queue's decision. The run is
# *held* between them, so a job that is submitted or cancelled at an end joins that instant. Any other instant is *closed*, which means run
# to its end, as soon as it begins.
#
# With queue="fifo", the shortcut in open_fifo.pxi takes the place of the batch queue.
#
# Array suffixes: S jobs by number, J jobs by index, K kinds, P Pods, R resources, F fields. A row is a node's index.

cpdef enum:  # the fields of a submitted job
    JOB_ARRIVAL_NS, JOB_DURATION_NS, JOB_LIMIT_NS, JOB_CANCEL_NS, JOB_CPU, JOB_MEMORY, JOB_KIND, JOB_SIZE, JOB_OWNER
    JOB_GIVEN_POD  # its first Pod in ``given_PR``, or NEVER if it has the requests of its kind
    JOB_FIELD_COUNT

cpdef enum:  # the fields of a kind
    KIND_TEMPLATE  # the index in the loop's trace
    KIND_GANG
    KIND_REQUESTS  # the first of its requests, which are those of the resources after cpu and memory

cdef enum:
    NOTED_BITS = 4  # see ``OpenLoop.note_request``

cdef int64_t LAST_NS = 100 * 365 * 86_400 * <int64_t> SECOND  # no replay runs for longer


cdef inline void set_value(Column column, Py_ssize_t index, int64_t value, Py_ssize_t last_index=0) noexcept:
    (<int64_t *> (column.start + index * column.stride + last_index * column.last_stride))[0] = value


cdef class OpenLoop:
    """The submitted jobs, and the loop that runs them. The subclass in studies/replay/submissions/run.py builds that loop."""

    cdef ArrayLoop loop
    cdef Heap future                     # of ``Exit``: the arrival and the number of each job that is not in the trace yet
    cdef Heap cancelled_arrivals         # the same for those of them that are cancelled on arrival
    cdef list unreported                 # the numbers of the jobs that have joined the ends of a held instant; None without any
    cdef public int64_t[:, ::1] job_SF
    cdef public int64_t[:, ::1] kind_KF
    cdef public const int64_t[:, ::1] given_PR  # the requests of the trace that the run began with
    cdef public Py_ssize_t job_count, pod_count, pod_capacity
    cdef public dict kind_numbers, owner_numbers  # caches, by the values that the caller has passed
    cdef int64_t[::1] number_J
    cdef int64_t[::1] index_S            # INT64_MAX until the job arrives
    cdef uint8_t[::1] gang_J             # the trace's own array, of which the loop reads a copy
    cdef object add_progress             # ``Progress.add_job``, or None if the loop has no such record
    cdef int64_t noted_R[RESOURCES_MAX][1 << NOTED_BITS]  # some of the requests that the scores know of

    cdef readonly int64_t now_ns
    cdef int64_t closed_ns               # the last instant that has run to its end, or -1
    cdef bint is_held
    cdef int64_t rejected_before_hold    # the scheduler's failed attempts before the held instant
    cdef readonly bint is_advancing      # it stays set after an exception, and the run can then only be read
    cdef public bint is_changing         # whether its parts do not fit together now; it stays set too, and the run is then of no use

    # With the fifo shortcut:
    cdef bint is_head_blocked            # whether the head of the queue is known to fit nowhere
    cdef Py_ssize_t head_row             # while the run is held: the only row on which the head fits if that is known, or NO_ROW
    cdef Py_ssize_t roomy_row            # where ``suits_shortcut`` has found room last, and begins its next search

    # For ``last_attempt_of``, as far as that has read the log:
    cdef list previous_attempts          # for each attempt, the one before it of the same job, or -1
    cdef dict last_attempts              # by index

    def __cinit__(self):
        self.closed_ns = -1

    def __dealloc__(self):
        PyMem_RawFree(self.future.buffer)
        PyMem_RawFree(self.cancelled_arrivals.buffer)

    # ---- changing to a new loop ----------------------------------------------------------------------------------------------

    @property
    def position(self):
        """How far the run has come, as the arguments of ``play_to``."""
        return self.now_ns, self.closed_ns, self.is_held

    def begin(self, ArrayLoop loop not None, list answers):
        """Go back to time 0 in a new loop. ``answers`` records the choices of a score function, or is None without one."""
        cdef Py_ssize_t number
        cdef Chooser chooser = loop.scheduler.chooser
        self.number_J = loop.trace.number_J
        self.index_S = full(self.job_SF.shape[0], INT64_MAX, INT64)
        self.gang_J = loop.trace.gang_J.view("uint8")
        self.add_progress = None if loop.progress is None else loop.progress.add_job
        loop.feed.number_J = &self.number_J[0]
        loop.feed.index_S = &self.index_S[0]
        loop.store.on_bind = None if loop.gate is None else loop.on_bind
        chooser.answers = answers
        if self.loop is not None and chooser.scorer is not None:
            chooser.scorer.scored_count = self.loop.scored_count
        self.loop = loop
        self.now_ns = 0
        self.closed_ns = -1
        self.is_held = False
        self.is_head_blocked = False
        self.head_row = NO_ROW
        memset(self.noted_R, 0, sizeof(self.noted_R))
        self.previous_attempts = []
        self.last_attempts = {}
        self.future.count = 0
        self.cancelled_arrivals.count = 0
        for number in range(self.job_count):
            push[Exit](&self.future, Exit(self.job_SF[number, <int> JOB_ARRIVAL_NS], number, NULL))
            if self.job_SF[number, <int> JOB_CANCEL_NS] == 0:
                self.expect_end_on_arrival(number)

    def play_to(self, int64_t now_ns, int64_t closed_ns, bint is_held):
        """Run to a ``position`` that an earlier loop has reached. The ends up to there are dropped, since the caller has had them."""
        cdef bint has_instant_begun = is_held or closed_ns == now_ns
        cdef int64_t last_ns = now_ns if has_instant_begun else now_ns - 1
        cdef Fifo *ends = &self.loop.feed.job_ends
        while not (self.is_held and is_held and self.now_ns == now_ns):
            if self.is_held:
                self.close_instant()
            elif self.next_ns(counts_background=True) <= last_ns:
                self.begin_instant(self.next_ns(counts_background=True))
            else:
                break
            ends.count = 0
            ends.first = ends.buffer
        self.now_ns = now_ns
        self.closed_ns = closed_ns

    # ---- the jobs ------------------------------------------------------------------------------------------------------------

    cdef inline int64_t request_of(self, const int64_t *job, Py_ssize_t member, Py_ssize_t resource) noexcept:
        if job[<int> JOB_GIVEN_POD] != NEVER:
            return self.given_PR[job[<int> JOB_GIVEN_POD] + member, resource]
        if resource < ALWAYS_SCORED:
            return job[<int> JOB_CPU + resource]
        return self.kind_KF[job[<int> JOB_KIND], <int> KIND_REQUESTS + resource - <int> ALWAYS_SCORED]

    def all_suit_shortcut(self):
        """Return whether each job so far ``suits_shortcut``."""
        cdef Py_ssize_t number
        return all([suits_shortcut(self, &self.job_SF[number, 0]) for number in range(self.job_count)])

    cdef inline int admit_jobs(self) except -1:
        """Write the jobs that arrive now into the trace."""
        cdef Exit due  # its ``serial`` is the job's number
        while self.future.count and (<Exit *> self.future.buffer).time_ns <= self.now_ns:
            pop(&self.future, &due)
            self.index_S[due.serial] = self.loop.view.job_count
            self.number_J[self.loop.view.job_count] = due.serial
            self.write_job(&self.job_SF[due.serial, 0])
            self.loop.feed.arrival_ns = self.now_ns
        while self.cancelled_arrivals.count and (<Exit *> self.cancelled_arrivals.buffer).time_ns <= self.now_ns:
            pop(&self.cancelled_arrivals, &due)

    cdef int write_job(self, const int64_t *job) except -1:
        """Append a job, which is a row of ``job_SF``, to the loop's trace."""
        cdef TraceView view = self.loop.view
        cdef Scores scores = self.loop.scheduler.chooser.scores
        cdef const int64_t *kind = &self.kind_KF[job[<int> JOB_KIND], 0]
        cdef Py_ssize_t member, resource, index = view.job_count
        cdef int64_t amount
        set_value(view.arrival_ns_J, index, job[<int> JOB_ARRIVAL_NS])
        set_value(view.duration_ns_J, index, job[<int> JOB_DURATION_NS])
        set_value(view.time_limit_ns_J, index, job[<int> JOB_LIMIT_NS])
        self.loop.feed.cancel_timers.after_ns_J[index] = job[<int> JOB_CANCEL_NS]
        set_value(view.template_J, index, kind[<int> KIND_TEMPLATE])
        set_value(view.owner_J, index, job[<int> JOB_OWNER])
        if not view.has_single_pods:
            self.gang_J[index] = kind[<int> KIND_GANG]
            set_value(view.gang_J, index, kind[<int> KIND_GANG])
            set_value(view.size_J, index, job[<int> JOB_SIZE])
            set_value(view.first_pod_J, index, view.pod_count)
        for member in range(job[<int> JOB_SIZE]):
            if not view.has_single_pods:
                set_value(view.job_P, view.pod_count, index)
            for resource in range(view.resource_count):
                amount = self.request_of(job, member, resource)
                set_value(view.requests_PR, view.pod_count, amount, resource)
                if scores is not None:
                    self.note_request(scores, resource, amount)
            view.pod_count += 1
        view.job_count += 1
        if self.add_progress is not None:
            self.add_progress(index, kind[<int> KIND_GANG], job[<int> JOB_DURATION_NS], job[<int> JOB_LIMIT_NS])

    cdef inline void note_request(self, Scores scores, Py_ssize_t resource, int64_t amount) noexcept:
        """Show a request to the scores, unless they have seen it lately. Most runs have only a few distinct ones."""
        cdef int64_t *noted = &self.noted_R[resource][scrambled(amount) >> (64 - <int> NOTED_BITS)]
        if noted[0] != amount:
            noted[0] = amount
            scores.note_late_request(resource, amount)

    # ---- cancelling ----------------------------------------------------------------------------------------------------------

    cdef int cancel_job(self, Py_ssize_t number) except -1:
        """Lower the ``cancel_after`` of a job that has not ended, so that it ends in the first instant that is not closed."""
        cdef int64_t time_ns = max(self.now_ns, self.closed_ns + 1)
        cdef int64_t *job = &self.job_SF[number, 0]
        cdef int64_t after_ns = max(time_ns - job[<int> JOB_ARRIVAL_NS], 0)
        if NEVER < job[<int> JOB_CANCEL_NS] <= after_ns:
            return 0
        job[<int> JOB_CANCEL_NS] = after_ns
        if self.index_S[number] == INT64_MAX:
            self.expect_end_on_arrival(number)
        else:
            self.loop.feed.cancel_at(self.index_S[number], time_ns)
        return self.join_held_instant()

    cdef inline bint has_job_ended(self, Py_ssize_t number) noexcept:
        return self.index_S[number] != INT64_MAX and self.loop.feed.cancel_timers.is_over_J[self.index_S[number]]

    cdef int expect_end_on_arrival(self, Py_ssize_t number) except -1:
        push[Exit](&self.cancelled_arrivals, Exit(self.job_SF[number, <int> JOB_ARRIVAL_NS], number, NULL))

    cdef inline int64_t next_end_ns(self) noexcept:
        """Return the time of the next exit or cancellation, or NO_TIME."""
        cdef int64_t time_ns = min(self.loop.kubelets.exit_ns, self.loop.feed.cancel_ns)
        return min(time_ns, (<Exit *> self.cancelled_arrivals.buffer).time_ns) if self.cancelled_arrivals.count else time_ns

    cdef int join_held_instant(self) except -1:
        """Carry out a new cancellation of the held instant. A new loop would do so in its first half, and must have the same past."""
        if not self.is_held or self.next_end_ns() != self.now_ns:
            return 0
        self.is_advancing = True
        self.admit_jobs()
        self.loop.instant.schedule(CANCEL, NULL)
        if self.loop.feed.arrival_ns == self.now_ns:
            self.loop.instant.schedule(ARRIVE, NULL)
        self.run_loop(holds_decision=True)
        self.unreported = (self.unreported or []) + take_ended_numbers(self)
        self.is_advancing = False

    # ---- running -------------------------------------------------------------------------------------------------------------

    cdef int run_to_ends(self, int64_t until_ns) except -1:
        """Run until some jobs have ended, or until a time. The instant of that time begins only if it has an end."""
        cdef int64_t time_ns
        cdef bint is_due
        while True:
            if self.is_held:
                self.close_instant()
            else:
                time_ns = self.next_ns(counts_background=until_ns != NO_TIME)
                is_due = time_ns < until_ns or (time_ns == until_ns != NO_TIME and time_ns == self.next_end_ns())
                if not is_due:
                    if until_ns != NO_TIME:
                        self.now_ns = until_ns
                    return 0
                self.begin_instant(time_ns)
            if self.loop.feed.job_ends.count or self.now_ns == until_ns:
                return 0

    cdef inline int64_t next_ns(self, bint counts_background) noexcept:
        """Return the time of the next instant, or NO_TIME.

        Periodic events, such as the scheduler's retries, do not keep a run alive. If only they are left, they need ``counts_background``.
        """
        cdef int64_t time_ns = (<Exit *> self.future.buffer).time_ns if self.future.count else NO_TIME
        if self.loop.keeps_arrival_order:
            time_ns = min(time_ns, self.loop.kubelets.exit_ns)
        else:
            time_ns = min(time_ns, next_instant_ns(self.loop))
            if time_ns != NO_TIME or counts_background:
                time_ns = min(time_ns, next_decision_ns(self.loop), self.loop.scheduler.queue.flush_ns())
        return time_ns if time_ns <= LAST_NS else NO_TIME

    cdef int begin_instant(self, int64_t time_ns) except -1:
        """Move to an instant, and run its first half if the run is to be held there, or else all of it."""
        cdef bint has_queue = self.loop.keeps_arrival_order or self.loop.store.batch_queue is not None
        self.now_ns = time_ns
        if not has_queue or self.next_end_ns() != time_ns:
            return self.close_instant()
        self.is_held = True
        self.rejected_before_hold = self.loop.scheduler.rejected_count
        if self.loop.keeps_arrival_order:
            return end_pods_at_once(self)
        self.admit_jobs()
        return self.run_loop(holds_decision=True)

    cdef int close_instant(self) except -1:
        """Run the present instant to its end, with the jobs that arrive in it."""
        cdef ArrayLoop loop = self.loop
        cdef bint was_held = self.is_held
        self.is_held = False
        self.closed_ns = self.now_ns
        self.admit_jobs()
        if loop.keeps_arrival_order:
            return start_pods_at_once(self)
        if was_held and loop.feed.arrival_ns == self.now_ns:  # ``advance_clock`` has not seen these arrivals
            loop.instant.schedule(ARRIVE, NULL)
        return self.run_loop(holds_decision=False)

    cdef inline int run_loop(self, bint holds_decision) except -1:
        """Run the events of the present instant. With ``holds_decision``, stop before the batch queue decides."""
        self.loop.horizon_ns = self.now_ns
        self.loop.instant.holds_decision = holds_decision
        self.loop.instant.is_stopped = False
        self.loop.run_to_stop(None)

    # ---- reading -------------------------------------------------------------------------------------------------------------

    @property
    def is_idle(self):
        """Whether nothing is left to run."""
        return not self.is_advancing and self.next_event_ns() == NO_TIME

    cdef inline int64_t next_event_ns(self) noexcept:
        if self.loop.ended_count == self.job_count and self.unreported is None:
            return NO_TIME
        return self.now_ns if self.is_held else self.next_ns(counts_background=False)

    cdef dict job(self, number):
        """Return the state and the times of a job, as ``JobOutcomes`` would find them. Raises IndexError if there is no such job."""
        check_number(self, number)
        cdef Log log = self.loop.store.log
        cdef const int64_t *job = &self.job_SF[<Py_ssize_t> number, 0]
        cdef int64_t index = self.index_S[<Py_ssize_t> number]
        cdef int64_t started_ns = NO_TIME, ended_ns = 0
        cdef Py_ssize_t finished_count = 0, attempt = self.last_attempt_of(index)
        cdef str state = "Pending", final_state = "Completed"
        while attempt >= 0:
            if log.entries(attempt, BOUND_NS)[0] != NEVER:
                started_ns = min(started_ns, log.entries(attempt, BOUND_NS)[0])
                if log.entries(attempt, ENDED_NS)[0] == NEVER:
                    state = "Running"
            if log.entries(attempt, STATE)[0] in (COMPLETED, TIMED_OUT):
                finished_count += 1
                ended_ns = max(ended_ns, log.entries(attempt, ENDED_NS)[0])
            if log.entries(attempt, STATE)[0] == TIMED_OUT:
                final_state = "TimedOut"
            attempt = self.previous_attempts[attempt]
        if index in self.loop.cancelled:
            state = "Cancelled"
            ended_ns = self.loop.cancelled[index]
        elif finished_count == job[<int> JOB_SIZE]:
            state = final_state
        else:
            ended_ns = NO_TIME
        return {
            "state": state,
            "arrival": seconds_of(job[<int> JOB_ARRIVAL_NS]),
            "started": None if started_ns == NO_TIME else seconds_of(started_ns),
            "ended": None if ended_ns == NO_TIME else seconds_of(ended_ns),
        }

    cdef Py_ssize_t last_attempt_of(self, int64_t index) except -2:
        """Return the latest attempt of a job's Pods, or -1. ``previous_attempts`` leads to the others."""
        cdef Log log = self.loop.store.log
        cdef Py_ssize_t attempt
        for attempt in range(len(self.previous_attempts), log.count):  # link the attempts that are new since the last call
            job = self.loop.view.job_of(log.entries(attempt, POD)[0])
            self.previous_attempts.append(self.last_attempts.get(job, -1))
            self.last_attempts[job] = attempt
        return self.last_attempts.get(index, -1)

    def leaving_pods(self):
        """Return (Pod, row) for each Pod that has ended, and that the scheduler still counts."""
        cdef Write write
        cdef Py_ssize_t member
        cdef list pods = []
        for write in (<Write *> self.loop.watch.writes.first)[: self.loop.watch.writes.count]:
            if write.change != ENDED or write.unit.row == NO_ROW:
                continue
            for member in range(write.unit.size):
                node = self.loop.store.log.entries(write.unit.number, NODE)[member]
                pods.append((write.unit.pod + member, self.loop.plan.row_by_number[node]))
        return pods

    def read_with(self, trace, function):
        """Return ``function()``. During that call, the loop shows ``now_ns`` as its time, and ``trace`` in place of its own."""
        cdef ArrayLoop loop = self.loop
        own_trace = loop.trace
        cdef int64_t own_ns = loop.instant.now_ns
        cdef Py_ssize_t own_count = loop.view.job_count
        loop.trace = trace
        loop.view.job_count = self.job_count
        set_clock(loop, loop.instant, self.now_ns)
        try:
            return function()
        finally:
            loop.trace = own_trace
            loop.view.job_count = own_count
            set_clock(loop, loop.instant, own_ns)


include "open_fifo.pxi"
