# Cache the results of searches for a start, so that later searches can skip the times that have no room.
# conservative.pyx explains the terms.
#
# If the earliest start of a job of 100 s is t=900, that time is a lower bound for all jobs with equal requests that take as long or longer.
# Further bookings only take room, so the bound holds until a node gains some. If a reservation then frees room from t=950 on, a job of 100
# s that starts after t=850 could use it, so the bound falls to t=850.
# A unit is a gang, or one Pod of any other job. Jobs that fit in the same places have the same shape.

cdef enum:  # powers of two
    BOUND_SETS = 64  # shrinks to 2
    BOUNDS_PER_SET = 8  # shrinks to 2


cdef struct StartBound:
    int64_t epoch       # the entry is valid only while this equals ``StartBounds.searched.epoch``
    int64_t shape, length_ns
    int64_t start_ns
    int64_t seen_gains  # ``GainLog.count`` when it was found


@cython.final
cdef class StartBounds:
    """A set-associative cache of bounds. Call ``look_up`` before a search, and ``record`` after it."""

    cdef GainLog gains
    cdef StartBound bounds[<int> BOUND_SETS][<int> BOUNDS_PER_SET]  # the shape selects the set
    cdef StartBound searched   # the current epoch, and the shape and length of the last ``look_up``
    cdef int64_t job           # the job of the last ``look_up`` if there are quotas, and otherwise -1
    cdef StartBound *replaced  # the entry that ``record`` overwrites, or NULL
    cdef size_t lookup_count

    def __init__(self, GainLog gains not None):
        self.gains = gains
        self.clear()

    cdef inline void clear(self) noexcept:
        """Invalidate all bounds. Call this when room may have become free without an entry in ``gains``."""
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
        # Unless the set has an invalid entry or one for this shape and length, its entries are replaced in rotation.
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
        cdef int64_t first_gain_ns = self.gains.first_start_since(latest.seen_gains)
        return min(latest.start_ns, first_gain_ns - length_ns + 1)  # the second is the first start that overlaps a gain

    cdef inline void record(self, int64_t start_ns) noexcept:
        """Note the earliest start of the unit that was last looked up."""
        if self.replaced != NULL:
            self.searched.start_ns = start_ns
            self.searched.seen_gains = self.gains.count
            self.replaced[0] = self.searched
