# The present time, and the events that the parts of the loop have scheduled for it. events.pxi runs them.
# An *instant* is one value of the virtual clock. The *feed* submits the jobs of the trace.

cdef enum:  # the actions of an ``Event``
    CANCEL   # the jobs end whose ``cancel_after`` has passed
    ARRIVE   # the feed admits the jobs whose time has come
    SEND     # the watch puts the new writes in transit
    DELIVER  # the scheduler and the kubelets see the writes that were in transit
    WAKE     # the scheduler runs a batch of attempts
    NOTIFY   # the feed hears that a unit has ended

# The loop handles signals and shows its progress after a certain amount of *work*. It reads no real clock, so it estimates that work:
# a simple event counts as 1, and each search adds its *steps*, such as the blocks or the waiting units that it has visited.
cdef enum:
    WORK_BETWEEN_CHECKS = 32_768
    STEPS_PER_WORK = 8
    WORK_PER_SHORTCUT = 3  # one step of a shortcut does the work of several events


@cython.final
cdef class Instant:
    """The only state that all parts of the loop share."""

    cdef EventQueue kernel     # has the events of faults and of a batch queue
    cdef int64_t now_ns        # since the start of the trace
    cdef Fifo events           # the ``Event`` items that are due now, the oldest first
    cdef Py_ssize_t work_left  # until the next check for signals
    cdef bint is_stopped       # whether the run has paused for a choice, or has reached its end
    cdef bint is_open          # whether the run takes jobs (open_run.pxi)
    cdef bint holds_decision   # whether such a run stops before a batch queue acts

    def __dealloc__(self):
        PyMem_RawFree(self.events.block)

    cdef inline int schedule(self, int action, Unit *unit) except -1 nogil:
        """Add an event, which runs after those that are due already."""
        append[Event](&self.events, Event(action, unit, self.kernel.sequence))

    cdef inline void count_steps(self, size_t step_count) noexcept nogil:
        self.work_left -= <Py_ssize_t> (step_count // STEPS_PER_WORK)
