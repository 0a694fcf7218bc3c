# Remember the results of searches for a start, so that later searches can skip the times that have no room.
# conservative.pyx explains the terms.
#
# If the earliest start of a job of 100 s is t=900, no job with equal requests that takes as long or longer can start before t=900. That
# time is a *bound* for them. Further bookings only take room, so the bound holds until a node gains some. If a reservation then moves away
# from t=950, a job of 100 s may use its room from t=850 on, so the bound falls to that.

cdef enum:  # powers of two
    BOUND_SETS = 64  # shrinks to 2
    BOUNDS_PER_SET = 8  # shrinks to 2


cdef struct StartBound:
    int64_t epoch       # it is void unless this is the cache's present one
    int64_t shape, length_ns
    int64_t start_ns
    int64_t seen_gains  # ``GainLog.count`` when it was found


@cython.final
cdef class StartBounds:
    """A cache of bounds. Call ``look_up`` before a search, and ``record`` after it."""

    cdef GainLog gains
    cdef StartBound bounds[<int> BOUND_SETS][<int> BOUNDS_PER_SET]  # the shape selects the set
    cdef StartBound searched   # the epoch, and the unit of the last ``look_up``
    cdef int64_t job           # that unit's job if there are quotas, and otherwise -1
    cdef StartBound *replaced  # the entry that ``record`` overwrites, or NULL
    cdef size_t lookup_count

    def __init__(self, GainLog gains not None):
        self.gains = gains
        self.clear()

    cdef inline void clear(self) noexcept:
        """Forget all bounds, since room may be gained that is not logged."""
        self.searched.epoch += 1

    cdef inline int64_t look_up(self, int64_t shape, int64_t length_ns, int64_t job) noexcept:
        """Return a time before which a unit cannot start. With quotas, only the bounds of its own job hold."""
        if job != self.job:
            self.clear()
        self.job = job
        self.searched.shape = shape
        self.searched.length_ns = length_ns
        self.lookup_count += 1
        cdef StartBound *bounds = self.bounds[shape & (<int> BOUND_SETS - 1)]
        cdef StartBound *bound
        cdef StartBound *latest = NULL
        self.replaced = bounds + (self.lookup_count & (<int> BOUNDS_PER_SET - 1))
        for bound in bounds[: <int> BOUNDS_PER_SET]:
            if bound.epoch != self.searched.epoch:
                self.replaced = bound
                break
            if bound.shape != shape or bound.length_ns > length_ns:
                continue
            if bound.length_ns == length_ns:
                self.replaced = latest = bound
                break
            if latest == NULL or bound.start_ns > latest.start_ns:
                latest = bound
        if latest == NULL:
            return 0
        return min(latest.start_ns, self.gains.first_start_since(latest.seen_gains) - length_ns + 1)

    cdef inline void record(self, int64_t start_ns) noexcept:
        """Note the earliest start of the unit that was last looked up."""
        if self.replaced != NULL:
            self.searched.start_ns = start_ns
            self.searched.seen_gains = self.gains.count
            self.replaced[0] = self.searched
