# The methods of a ``SteppedReplay`` that are called for each job, and so are compiled. open_run.pxi defines the terms.
#
# Only plain numbers in their usual range are converted here. Any other value goes to a method of ``run`` that begins with ``read_``
# (studies/replay/submissions/run.py), which applies the rules of a table.

cdef object NUMPY_INTEGER = INT64.type.__base__.__base__  # numpy.integer
cdef object NUMPY_SPAN = dtype("timedelta64").type  # an integer to numpy, but not a number of seconds
cdef object NUMPY_FLOAT32 = dtype("float32").type
cdef double YEAR_SECONDS = 365 * 86_400
cdef double SPAN_SECONDS_MAX = 1e6  # a longer float has too few digits for nanoseconds, and a table rounds it
cdef double USUAL_AMOUNT_RANGE = 2.0**24  # the largest usual amount over the smallest: 16,777 cores, or 16 TiB
cdef double NOT_PLAIN = -1
cdef double AMOUNT_TOLERANCE = 2e-7  # as in a table, an amount this close to a whole number is not rounded up
cdef str INTERRUPTED = "an exception has interrupted the replay; call reset to start again"


cdef inline double plain_number(value) except? -1:
    """Return an integer or a float, and NOT_PLAIN for any other value."""
    cdef int has_overflowed = 0
    if type(value) is float:
        return <double> value
    if type(value) is int:
        return PyLong_AsLongLongAndOverflow(value, &has_overflowed)  # which is -1 after an overflow
    return number_of_numpy(value)


cdef double number_of_numpy(value) except? -1:
    if isinstance(value, float) or is_numpy_integer(value):
        return <double> value
    return float(str(value)) if type(value) is NUMPY_FLOAT32 else NOT_PLAIN  # as in a table, it is the number that it prints as


cdef inline bint is_numpy_integer(value) except -1:
    return isinstance(value, NUMPY_INTEGER) and type(value) is not NUMPY_SPAN


cdef inline int64_t nanoseconds_of(double seconds) noexcept:
    cdef int64_t whole = <int64_t> seconds
    return whole * SECOND + <int64_t> rint((seconds - whole) * 1e9)


cdef inline double seconds_of(int64_t time_ns) noexcept:
    return time_ns / 1e9


cdef inline int64_t read_span(OpenLoop run, str column, value, double seconds_min) except? -2:
    """Return a duration, a time limit or a ``cancel_after`` in nanoseconds, or NEVER."""
    if value is None:
        return NEVER
    cdef double seconds = plain_number(value)
    if seconds_min <= seconds < SPAN_SECONDS_MAX:
        return nanoseconds_of(seconds)
    if seconds_min <= seconds < YEAR_SECONDS and seconds == rint(seconds):
        return <int64_t> seconds * SECOND
    return run.read_cell(column, value)


cdef inline int64_t read_amount(OpenLoop run, str column, value, double unit, double amount_min) except -1:
    """Return millicores or bytes. ``unit`` is how many of them a 1 stands for, and the usual range begins at ``amount_min``."""
    if value is None:
        return 0
    cdef double amount = plain_number(value) * unit
    if amount and not amount_min <= amount < amount_min * USUAL_AMOUNT_RANGE:
        return run.read_cell(column, value)
    cdef double nearest = rint(amount)
    return <int64_t> (nearest if fabs(amount - nearest) <= AMOUNT_TOLERANCE * amount else ceil(amount))


cdef inline int64_t read_size(OpenLoop run, value) except -1:
    if value is None:
        return 1
    cdef double size = plain_number(value)
    return <int64_t> size if 1 <= size < 2**20 and size == rint(size) else <int64_t> run.read_cell("instances", value)


cdef int64_t read_time(OpenLoop run, str name, value) except -1:
    """Return a time in nanoseconds, which is now or later.

    A time has passed only if it is earlier both as a float and in nanoseconds. The clock of another simulator may have more digits than
    those, and after a year a float has fewer.
    """
    cdef double seconds = plain_number(value)
    cdef int64_t time_ns
    if 0 <= seconds < 100 * YEAR_SECONDS:
        time_ns = nanoseconds_of(seconds)
    else:
        time_ns = run.read_time(name, value)
        seconds = seconds_of(time_ns)
    cdef double now_seconds = seconds_of(run.now_ns)
    if seconds < now_seconds and time_ns < run.now_ns:
        raise ValueError(f"{name} is {value!r}, which has passed; expected {now_seconds!r} or later")
    return run.now_ns if seconds == now_seconds else max(time_ns, run.now_ns)


cdef Py_ssize_t read_kind(OpenLoop run, const int64_t *job, dict columns) except -1:
    """Return the number of a job's kind. ``columns`` are those that ``submit`` does not name."""
    cdef bint is_endless = job[<int> JOB_DURATION_NS] < 0
    cdef bint has_several_pods = job[<int> JOB_SIZE] > 1
    # Whether a job can obey its topology also depends on its size and its requests.
    cdef tuple demand = (job[<int> JOB_SIZE], job[<int> JOB_CPU], job[<int> JOB_MEMORY]) if "topology" in columns else ()
    # A table tells 1 from True, so the key has the types.
    key = (is_endless, has_several_pods, demand, *columns.items(), *[type(value) for value in columns.values()])
    try:
        number = run.kind_numbers.get(key)
    except TypeError:  # a value such as a dict of labels cannot be hashed
        return run.read_kind(is_endless, has_several_pods, demand, columns)
    if number is None:
        number = run.kind_numbers[key] = run.read_kind(is_endless, has_several_pods, demand, columns)
    return number


cdef Py_ssize_t read_owner(OpenLoop run, owner) except -1:
    """Return the number of an owner. Only strings and integers are cached, since equal values of other types may mean other owners."""
    if not (isinstance(owner, str) or type(owner) is int or is_numpy_integer(owner)):
        return run.read_owner(owner)
    number = run.owner_numbers.get(owner)
    if number is None:
        number = run.owner_numbers[owner] = run.read_owner(owner)
    return number


cdef inline int make_room_for(OpenLoop run, const int64_t *job) except -1:
    """Change to a new loop if the present one cannot take a job."""
    cdef bint lacks_room = run.job_count == run.job_SF.shape[0] or run.pod_count + job[<int> JOB_SIZE] > run.pod_capacity
    cdef bint is_first_with_several_pods = job[<int> JOB_SIZE] > 1 and run.loop.view.has_single_pods
    if lacks_room or is_first_with_several_pods:
        run.grow(job[<int> JOB_SIZE])
    if run.loop.keeps_arrival_order and not suits_shortcut(run, job):
        run.leave_shortcut()


cdef inline int check_unused(ReplayCalls replay) except -1:
    """Raise RuntimeError if another call of the replay has yet to return."""
    if replay.caller == NULL:
        return 0
    if replay.caller != PyThreadState_Get():
        raise RuntimeError("another thread is using this replay; use it from one thread at a time")
    raise RuntimeError("the replay is running, so a function that it calls cannot change it; call reset, step, submit or advance outside")


cdef inline int begin_reading(ReplayCalls replay) except -1:
    """Keep other threads out until the caller has restored ``replay.caller``."""
    if replay.caller != PyThreadState_Get():
        check_unused(replay)
    if replay.open_run is not None and replay.open_run.is_changing:
        raise RuntimeError(INTERRUPTED)
    replay.caller = PyThreadState_Get()


cdef inline OpenLoop idle_run(ReplayCalls replay):
    """Return the open run of a replay. Raises RuntimeError unless the caller may change it now."""
    if replay.open_run is None:
        raise RuntimeError("only a replay with decisions=None takes jobs; with other decisions, call step")
    check_unused(replay)
    if replay.open_run.is_advancing or replay.open_run.is_changing:
        raise RuntimeError(INTERRUPTED)
    return replay.open_run


cdef inline Py_ssize_t add_job(OpenLoop run, const int64_t *job, name) except -1:
    """Add a job that nothing can refuse any more, and return its number."""
    cdef Py_ssize_t number = run.job_count
    run.is_changing = True
    push[Exit](&run.future, Exit(job[<int> JOB_ARRIVAL_NS], number, NULL))
    memcpy(&run.job_SF[number, 0], job, <int> JOB_FIELD_COUNT * sizeof(int64_t))
    run.job_count += 1
    run.pod_count += job[<int> JOB_SIZE]
    if name is not None:
        run.names.choose(number, name)
    if job[<int> JOB_CANCEL_NS] == 0:
        run.expect_end_on_arrival(number)
    run.is_changing = False
    if job[<int> JOB_CANCEL_NS] == 0:
        run.join_held_instant()
    return number


cdef inline int check_number(OpenLoop run, number) except -1:
    if not 0 <= number < run.job_count:
        raise IndexError(f"there is no job {number}; {run.job_count:,} have been submitted, and their numbers count from 0")


cdef inline list take_ended_numbers(OpenLoop run):
    """Return the numbers of the jobs that have ended since the last call, in ascending order."""
    cdef Fifo *ends = &run.loop.feed.job_ends
    cdef JobEnd end
    if not ends.count:
        return []
    take(ends, &end)
    cdef list numbers = [run.number_J[end.job]]  # usually the only one, and growing an empty list costs more
    if ends.count:
        while ends.count:
            take(ends, &end)
            numbers.append(run.number_J[end.job])
        numbers.sort()
    return numbers


@cython.auto_pickle(False)
cdef class ReplayCalls:
    """The base of ``SteppedReplay``. It holds the run, and lets only one call at a time change it.

    Any call of Python code may switch threads, or run a user's function or a signal handler. ``caller`` is set and cleared here, where
    none of these can come in between.
    """

    cdef readonly object _run
    cdef OpenLoop open_run      # the same run if it is an open run, else None
    cdef PyThreadState *caller  # the thread whose call has yet to return, or NULL

    def _kubesim_hold(self, run):
        self._run = run
        self.open_run = run if isinstance(run, OpenLoop) else None

    @property
    def _kubesim_is_in_call(self):
        return self.caller != NULL

    def _kubesim_change(self, function, *arguments):
        """Return ``function(*arguments)``, which may replace the run."""
        check_unused(self)
        self.caller = PyThreadState_Get()
        try:
            return function(*arguments)
        finally:
            self.caller = NULL

    def _kubesim_read(self, str method, *arguments):
        """Call a method of the run that only reads it. A function that the replay calls may do so too."""
        cdef PyThreadState *outer_caller = self.caller
        begin_reading(self)
        try:
            return getattr(self._run, method)(*arguments)
        finally:
            self.caller = outer_caller

    def _kubesim_step(self, choice):
        if self.open_run is not None:
            raise RuntimeError("a replay with decisions=None has no decision to make; call advance, job, free or results")
        check_unused(self)
        self.caller = PyThreadState_Get()
        try:
            decision = self._run.decisions.step(choice)
            if decision is None:
                self._run.end()
            return decision
        finally:
            self.caller = NULL

    @property
    def time(self):
        """The current time, in seconds since the start of the trace."""
        return self._run.player.now_ns / 1_000_000_000 if self.open_run is None else seconds_of(self.open_run.now_ns)

    def submit(
        self, *, arrival=None, duration=None, cpu=None, memory=None, instances=None, time_limit=None, cancel_after=None, owner=None,
        name=None, **columns
    ):
        """Add a job, and return its number. This needs ``decisions=None``.

        The arguments are the columns of a table of jobs, and None is an empty cell. ``arrival`` defaults to ``time``.

        Raises:
            ValueError: For a bad value, or an arrival that has passed. The run stays unchanged.
        """
        cdef OpenLoop run = idle_run(self)
        cdef int64_t job[<int> JOB_FIELD_COUNT]
        cdef int64_t arrival_ns
        cdef bint is_plain
        self.caller = PyThreadState_Get()
        try:
            arrival_ns = run.now_ns if arrival is None else read_time(run, "arrival", arrival)
            job[<int> JOB_ARRIVAL_NS] = max(arrival_ns, run.closed_ns + 1)  # an instant that is closed takes no more jobs
            job[<int> JOB_DURATION_NS] = read_span(run, "duration", duration, seconds_min=0)
            job[<int> JOB_LIMIT_NS] = read_span(run, "time_limit", time_limit, seconds_min=1)
            job[<int> JOB_CANCEL_NS] = read_span(run, "cancel_after", cancel_after, seconds_min=0)
            job[<int> JOB_CPU] = read_amount(run, "cpu", cpu, unit=1000, amount_min=1)
            job[<int> JOB_MEMORY] = read_amount(run, "memory", memory, unit=1, amount_min=2.0**20)
            job[<int> JOB_SIZE] = read_size(run, instances)
            job[<int> JOB_GIVEN_POD] = NEVER
            if name is not None:
                name = run.read_name(name)
            job[<int> JOB_OWNER] = 0 if owner is None else read_owner(run, owner)
            is_plain = not columns and job[<int> JOB_DURATION_NS] >= 0
            job[<int> JOB_KIND] = 0 if is_plain else read_kind(run, job, columns)
            make_room_for(run, job)
            return add_job(run, job, name)
        finally:
            self.caller = NULL

    def cancel(self, number):
        """End a job now, or on its arrival, by lowering its ``cancel_after``. ``advance`` then returns it. This needs ``decisions=None``.

        Nothing happens to a job that has ended or is cancelled.

        Raises:
            IndexError: There is no such job.
        """
        cdef OpenLoop run = idle_run(self)
        number = PyNumber_Index(number)
        check_number(run, number)
        if run.has_job_ended(number):
            return
        self.caller = PyThreadState_Get()
        try:
            if run.loop.keeps_arrival_order:
                run.leave_shortcut()
            run.cancel_job(number)
            # A Pod that the scheduler has retried in this instant should have seen the job's room, which changes its ``wait_reason``.
            has_retried = run.is_held and run.loop.scheduler.rejected_count != run.rejected_before_hold
            if has_retried and run.has_job_ended(number):
                run.repeat_past()
        finally:
            self.caller = NULL

    def job(self, number):
        """Return the ``state`` of a submitted job, and its ``arrival``, ``started`` and ``ended``. Raises IndexError if it is unknown."""
        if self.open_run is None:
            raise RuntimeError("only a replay with decisions=None has job")
        number = PyNumber_Index(number)
        cdef PyThreadState *outer_caller = self.caller
        begin_reading(self)
        try:
            return self.open_run.job(number)
        finally:
            self.caller = outer_caller

    def advance(self, until=None):
        """Run to the next instant at which jobs end, and return their numbers in ascending order. This needs ``decisions=None``.

        If no job ends up to the time ``until``, return ``[]`` at that time. Without ``until``, return ``[]`` if no job can end any more.
        """
        cdef OpenLoop run = idle_run(self)
        cdef int64_t until_ns
        cdef list numbers
        self.caller = PyThreadState_Get()
        try:
            until_ns = NO_TIME if until is None or plain_number(until) == INFINITY else read_time(run, "until", until)
            if run.unreported is not None:
                numbers = sorted(run.unreported)
                run.unreported = None
                return numbers
            if until_ns == run.now_ns != run.next_end_ns() or (until_ns == NO_TIME and run.loop.ended_count == run.job_count):
                return []
            run.is_advancing = True
            run.run_to_ends(until_ns)
            run.is_advancing = False
            return take_ended_numbers(run)
        finally:
            self.caller = NULL

    @property
    def next_time(self):
        """The ``until`` with which ``advance`` runs the next event, or infinity if there is none. It is always later than ``time``."""
        cdef OpenLoop run = idle_run(self)
        cdef int64_t time_ns = run.next_event_ns()
        if time_ns == NO_TIME:
            return INFINITY
        if run.is_held or time_ns != run.next_end_ns():  # ``advance`` stops before such an instant
            time_ns += 1
        cdef double seconds = seconds_of(time_ns)
        while nanoseconds_of(seconds) < time_ns or seconds <= seconds_of(run.now_ns):  # a late float is too coarse for a nanosecond
            seconds = nextafter(seconds, INFINITY)
        return seconds
