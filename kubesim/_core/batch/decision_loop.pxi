# When the queue decides: the state of its decision, and the timers that run its steps. dispatcher.pyx includes this file.
#
# For example, a job arrives while the queue is IDLE. ``wake`` requests a decision, and a step is DUE. That step makes the queue DECIDING,
# and releases a unit. The next step is DELAYED while the scheduler binds that unit. If another job arrives meanwhile, its request waits:
# the delayed step finishes the decision, and only then does a new one begin. A unit is a gang, or one Pod of any other job.

cdef enum:
    # The priority of a decision's steps in the event loop. They run after the other events of the same time, including deadlines.
    LAST = 2000
    # Events of this priority and above, which includes LAST, run as usual, but idle detection ignores them.
    BACKGROUND_PRIORITY = 1000
    NORMAL_PRIORITY = 0

cdef enum DecisionState:
    IDLE      # the next step begins a decision, if one is requested
    DECIDING  # each step carries out one action of the strategy
    PAUSED    # a decision has begun, and waits for the user to choose; no step is scheduled in this state

cdef enum StepState:
    UNSCHEDULED
    DUE      # the step runs at the end of this instant
    DELAYED  # the step waits for the scheduler to act, and no request makes it run sooner


@cython.final
cdef class DecisionLoop:
    """Calls ``queue.step`` to begin or to continue a decision.

    Args:
        queue: The ``Dispatcher``.
        player: Supplies the event loop, and the time at which the trace begins.
        interval_ns: The time between decisions; 0 for a decision at each arrival and completion.
        is_polled: Whether the player calls ``step``, in place of the event loop.
        on_alarm: Called by the timers that ``wake`` and ``wake_in_background`` set. It must call ``request``.
    """

    cdef DecisionState state
    cdef StepState next_step
    cdef bint is_requested  # another decision is needed; this is independent of ``state``
    cdef PolledQueue queue
    cdef EventQueue kernel
    cdef int64_t origin_ns  # the kernel's time at which the trace begins
    cdef int64_t interval_ns
    cdef int64_t alarm_ns   # the time of the last timer that ``wake`` has set
    cdef bint is_polled
    cdef object on_step, on_alarm, on_delay_end  # the bound methods that timers call, created once

    def __init__(self, PolledQueue queue not None, player, int64_t interval_ns, bint is_polled, on_alarm):
        self.state = IDLE
        self.next_step = UNSCHEDULED
        self.queue = queue
        self.kernel = player.kernel
        self.origin_ns = player.origin_ns
        self.interval_ns = interval_ns
        self.alarm_ns = -1
        self.is_polled = is_polled
        self.on_step = (<object> queue).step
        self.on_alarm = on_alarm
        self.on_delay_end = self._end_delay

    cdef inline int64_t now_ns(self) noexcept:
        """Return the time since the trace began."""
        return self.kernel.now_ns - self.origin_ns

    # ---- requests ------------------------------------------------------------------------------------------------------------

    cdef inline int request(self) except -1:
        """Begin a decision in this instant, or after the one that is under way."""
        self.is_requested = True
        return self.schedule_step()

    cdef int wake(self, int64_t delay_ns) except -1:
        """Request a decision after a delay. With a decision interval, round the time up to a multiple of that interval."""
        cdef int64_t time_ns = self.now_ns() + delay_ns
        if self.interval_ns:
            time_ns = (time_ns + self.interval_ns - 1) // self.interval_ns * self.interval_ns
        if time_ns == self.now_ns():
            return self.request()
        if time_ns != self.alarm_ns:  # consecutive requests for the same time share one timer
            self.alarm_ns = time_ns
            self.kernel.insert(self.origin_ns + time_ns, NORMAL_PRIORITY, self.on_alarm, ())
        return 0

    cdef inline int wake_at_next_interval(self) except -1:
        return self.wake(1)  # 1 ns is rounded up to the next interval

    cdef int wake_in_background(self) except -1:
        """Request a decision at the next interval, without keeping the run going until then."""
        cdef int64_t next_ns = (self.now_ns() // self.interval_ns + 1) * self.interval_ns
        self.kernel.insert(self.origin_ns + next_ns, BACKGROUND_PRIORITY, self.on_alarm, ())
        return 0

    # ---- the transitions of a decision ---------------------------------------------------------------------------------------

    cdef inline void take_request(self) noexcept:
        """Clear the request as a decision begins, so that any later event requests another decision."""
        self.is_requested = False

    cdef inline void decide(self) noexcept:
        self.state = DECIDING

    cdef inline void pause(self) noexcept:
        """Stop the simulation, so that the user can choose."""
        self.state = PAUSED
        self.kernel.stop_requested = True

    cdef inline void finish(self) noexcept:
        self.state = IDLE

    cdef inline void abandon(self) noexcept:
        """Drop the current decision, so that the next step begins a new one."""
        self.state = IDLE
        self.is_requested = True

    # ---- the transitions of a step -------------------------------------------------------------------------------------------

    cdef int schedule_step(self) except -1:
        """Schedule a step for the end of this instant, unless one is scheduled already or the queue is paused."""
        if self.next_step != UNSCHEDULED or self.state == PAUSED:
            return 0
        self.next_step = DUE
        if self.is_polled:
            self.queue.is_step_due = True
        else:
            self.kernel.insert(self.kernel.now_ns, LAST, self.on_step, ())
        return 0

    cdef int step_after(self, int64_t delay_ns) except -1:
        """Continue the current decision after a delay, which gives the scheduler time to act."""
        if not delay_ns:
            return self.schedule_step()
        self.next_step = DELAYED
        self.kernel.insert(self.kernel.now_ns + delay_ns, NORMAL_PRIORITY, self.on_delay_end, ())
        return 0

    def _end_delay(self):
        self.next_step = UNSCHEDULED
        self.schedule_step()

    cdef inline void begin_step(self) noexcept:
        self.next_step = UNSCHEDULED
        self.queue.is_step_due = False
