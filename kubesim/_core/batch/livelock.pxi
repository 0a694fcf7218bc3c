# Detect a queue that keeps deciding although no job makes progress, so that its replay still ends. dispatcher.pyx includes this file.
# A unit is a gang, or one Pod of any other job.
#
# There are three such cases, each with its limit:

cdef enum:
    NO_PROGRESS_MAX = 10_000   # the limit on consecutive suspensions of units that have made no progress
    IDLE_INTERVALS_MAX = 1000  # after so many intervals without an event or an expected end, the intervals no longer prolong a run
    RESTARTS_MAX = 10          # after so many decisions that suspend and then find the scheduler late, the scheduler gets more time


@cython.final
cdef class LivelockGuard:
    cdef JobFeed player
    cdef Jobs jobs
    cdef NodeResources resources
    cdef bint is_polled, has_faults
    cdef bint decides_unprompted       # with an interval or an allocator, decisions recur although no job arrives or ends
    cdef Py_ssize_t no_progress_count  # consecutive suspensions of units that had made no progress
    cdef bint has_suspended            # the current decision has suspended a unit
    cdef Py_ssize_t restart_count      # the decisions that a late scheduler has cut short since the last external event or timer
    cdef Py_ssize_t idle_count         # consecutive intervals without an event or an expected end

    def __init__(self, JobFeed player not None, Strategy strategy not None, int64_t interval_ns, bint is_polled):
        self.player = player
        self.jobs = strategy.jobs
        self.resources = strategy.resources
        self.is_polled = is_polled
        self.has_faults = player.faults is not None
        self.decides_unprompted = interval_ns != 0 or strategy.allocates

    cdef inline int note_change(self) except -1:
        """Note an event that the queue has not caused itself."""
        self.restart_count = 0
        return self.end_idle_intervals()

    # ---- suspensions without progress ----------------------------------------------------------------------------------------

    cdef inline void note_progress(self) noexcept:
        self.no_progress_count = 0

    cdef inline void note_suspension(self, bint has_progressed) noexcept:
        self.no_progress_count = 0 if has_progressed else self.no_progress_count + 1

    cdef int check_progress(self) except -1:
        if self.no_progress_count > NO_PROGRESS_MAX and self.decides_unprompted:
            raise ValueError("the queue keeps suspending jobs before they make progress; expected an interval above the restart cost")
        return 0

    # ---- a scheduler that is late for every decision -------------------------------------------------------------------------

    cdef inline void note_late_scheduler(self) noexcept:
        self.restart_count += self.has_suspended

    cdef inline Py_ssize_t extra_cycles(self) noexcept:
        """Return how many scheduling cycles the queue waits for a unit, beyond one for each of its Pods.

        Each suspension makes the scheduler retry the Pods that wait, so it can be late for every decision. If the ranks depend on which
        jobs run, the queue would then suspend units for ever. So the wait grows with each restart, until the scheduler is in time.
        """
        return max(0, self.restart_count - RESTARTS_MAX)

    # ---- idle intervals ------------------------------------------------------------------------------------------------------

    cdef bint is_wait_futile(self) except -1:
        """Count an interval, and return whether later ones can no longer bring the end of a unit nearer.

        A running unit that should end may be stuck: on a node without power, or at a speed of 0. Another decision may still start or
        suspend other units, so the queue continues for a while, unless no node takes Pods.
        """
        cdef Py_ssize_t row
        cdef Progress progress = self.jobs.progress
        # A timer is set for the next end of a unit, unless all are stuck. A polled queue runs in the array loop, which has its own timers.
        # There only a fault can keep a unit from working.
        if progress.exits.handle or (self.is_polled and (progress.ending_count or not self.has_faults)):
            self.end_idle_intervals()
            return False
        if not progress.ending_count and all([self.resources.is_closed(row) for row in range(self.resources.row_count)]):
            return True
        self.idle_count += 1
        self.player.has_idle_rounds = self.idle_count > IDLE_INTERVALS_MAX
        return self.player.has_idle_rounds

    cdef inline int end_idle_intervals(self) except -1:
        if self.idle_count:
            self.idle_count = 0
            self.player.has_idle_rounds = False
        return 0
