# Carry out a strategy's actions: start, suspend or reject units. dispatcher.pyx includes this file.
# A unit is a gang, or one Pod of any other job.


@cython.final
cdef class Executor:
    """Acts on the replay, and schedules the decision's next step for when the scheduler will have reacted."""

    cdef JobFeed player
    cdef Strategy strategy
    cdef Jobs jobs
    cdef DecisionLoop loop
    cdef Bookkeeper books
    cdef ForbiddenUnits forbidden
    cdef LivelockGuard guard
    cdef object demand             # see ``Dispatcher.demand``
    cdef int64_t latency_ns        # the delay until the scheduler sees a write
    cdef int64_t cycle_ns          # the duration of one scheduling cycle
    cdef Py_ssize_t released_unit  # the unit that the scheduler is placing, or -1
    cdef bint confines_gpus        # the scheduler may give ``released_unit`` only its reserved GPUs

    def __init__(self, JobFeed player not None, Bookkeeper books not None, ForbiddenUnits forbidden, LivelockGuard guard, timing):
        self.player = player
        self.strategy = books.strategy
        self.jobs = books.jobs
        self.loop = books.loop
        self.books = books
        self.forbidden = forbidden
        self.guard = guard
        self.latency_ns = timing.latency_ns
        self.cycle_ns = timing.cycle_ns
        self.released_unit = -1

    cdef inline int start(self, Action action) except -1:
        """Release a unit, and give the scheduler the time to place it."""
        if self.strategy.gpus is not None:
            self.confine_gpus(self.strategy.gpus)
        self.release(action.unit, self.limits_of(action))
        self.released_unit = action.unit
        return self.loop.step_after(self.placement_ns(action.unit))

    cdef inline bint is_scheduler_late(self) except -1:
        """At the step after a start, return whether the scheduler has yet to place that unit."""
        return self.released_unit >= 0 and self.jobs.state_P[self.released_unit] == SUBMITTED

    cdef int confine_gpus(self, dict gpus) except -1:
        """Restrict the next Pods that the scheduler places to these GPUs. None lifts the restriction."""
        self.books.nodes.confine_gpus(gpus)
        self.confines_gpus = gpus is not None
        self.strategy.gpus = None
        return 0

    cdef inline object limits_of(self, Action start):
        """Return the ``limits`` for ``release``: None for any nodes, a limit for each node, or the rows to use."""
        if start.verb == START:
            return None
        return self.strategy.limit_N if start.verb == START_WITHIN_LIMITS else self.strategy.rows

    cdef inline int64_t placement_ns(self, Py_ssize_t unit) noexcept:
        """Return the time for two writes (creation and binding) to be seen, and for one scheduling cycle per Pod."""
        cdef int64_t cycle_count = size_of(self.jobs, unit) + self.guard.extra_cycles()
        return 2 * self.latency_ns + cycle_count * self.cycle_ns

    cdef int release(self, Py_ssize_t unit, limits) except -1:
        """Hand a unit to the scheduler. ``limits``, unless None, restrict its nodes as in ``Player.confine``."""
        if self.demand is not None:
            self.demand.withdraw(unit)
        self.books.set_state(unit, SUBMITTED)
        if limits is not None:
            self.player.confine(unit, limits.copy())
        if self.forbidden.has(unit):  # its Pods were created when the queue gave it up
            return self.forbidden.allow(unit)
        self.player.release(unit)
        return 0

    cdef int suspend_victims(self) except -1:
        """Suspend the running units that the strategy has chosen as victims."""
        cdef Progress progress = self.jobs.progress
        cdef Py_ssize_t unit, index
        cdef bint has_progressed
        self.guard.has_suspended = True
        for unit in self.strategy.victims:
            has_progressed = progress.suspend(unit)
            self.guard.note_suspension(has_progressed)
            for index in range(size_of(self.jobs, unit)):
                self.player.interrupt(progress.pod_at(unit, index), SUSPENDED)
        self.guard.check_progress()
        return self.loop.step_after(2 * self.latency_ns)

    cdef int reject(self, Py_ssize_t unit) except -1:
        """Cancel the job of a unit. The next step frees its resources, if it runs."""
        self.loop.schedule_step()
        self.player.reject(self.jobs.job_P[unit])
        return 0
