# The present time, and the events that the parts of the loop have scheduled for it. events.pxi runs them.
# An *instant* is one value of the virtual clock. ``Feed`` submits the jobs of the trace. A unit is a gang, or one Pod of any other job.

cdef enum:  # the actions of an ``Event``
    CANCEL   # the jobs end whose ``cancel_after`` has passed
    ARRIVE   # the feed admits the jobs whose time has come
    SEND     # the watch puts the new writes in transit
    DELIVER  # the scheduler and the kubelets see the writes that were in transit
    WAKE     # the scheduler runs a batch of attempts
    NOTIFY   # the feed is told that a unit has ended

# The loop handles signals and shows its progress at intervals. It reads no real clock, so it counts work units: a simple event is one, and
# a search adds one for every few operations, such as visits to a block of nodes or to a waiting unit.
cdef enum:
    WORK_BETWEEN_CHECKS = 32_768
    OPERATIONS_PER_WORK_UNIT = 8
    WORK_PER_SHORTCUT = 3  # one call of a shortcut does the work of several events


@cython.final
cdef class Instant:
    """The only state that all parts of the loop share."""

    cdef EventQueue kernel     # has the events of faults and of a batch queue
    cdef int64_t now_ns        # since the start of the trace
    cdef Fifo events           # the ``Event`` items that are due now, the oldest first
    cdef Py_ssize_t work_left  # until the next check for signals
    cdef bint is_stopped       # whether the run has paused for a choice, or has reached its end
    cdef bint is_open          # whether jobs can be added during the run (open_run.pxi)
    cdef bint holds_decision   # whether such a run stops before a batch queue acts

    def __dealloc__(self):
        PyMem_RawFree(self.events.buffer)

    cdef inline int schedule(self, int action, Unit *unit) except -1 nogil:
        """Add an event, which runs after those that are due already."""
        append[Event](&self.events, Event(action, unit, self.kernel.sequence))

    cdef inline void count_operations(self, size_t operation_count) noexcept nogil:
        self.work_left -= <Py_ssize_t> (operation_count // OPERATIONS_PER_WORK_UNIT)
