# The Pods that are bound to each row (node), in the order in which preemption tries to spare them.
#
# A *priority level* is the position of a priority among those of the trace, with 0 for the lowest. A row keeps a prefix sum of the requests
# for each level that has Pods on it, so the cost depends on the Pods of one node, and not on the number of priorities. For example, a row
# has the list A, B (level 70, 5 cores together), C (level 12, 1 core), D, E (level 0, 2 cores together):
#
#     sum      0       1     2     3
#     level            0     12    70
#     first    NULL    D     C     A
#     cores    0       2     3     8
#
# Two levels are below 40. So a Pod of that level reads in sum 2 that it could evict the Pods from C on, and would gain 3 cores.

cdef int64_t NOT_STARTED = INT64_MAX  # the ``start_seconds`` of a Pod that does not run yet, which makes it the first victim of its level

cdef enum:
    FIRST_LEVELS = 16  # how many levels a row has room for at first, a power of two; shrinks to 2
    NO_LEVEL = 0x7FFFFFFF


cdef struct LevelSum:
    Unit *first  # as upstream sorts victims, the Pods of a level that started earlier come first
    double used_C[REASONS_MAX]  # the sum of the requests from ``first`` to the end of the list


cdef struct LevelSums:  # of one row
    int32_t *levels   # those of the sums from 1 on, and then NO_LEVEL at least once
    LevelSum *items
    int32_t count    # the index of the highest sum
    int32_t capacity  # the length of ``levels``, a multiple of FIRST_LEVELS
    Unit *last       # the least important Pod


@cython.final
cdef class Residents:
    """Only a run with several priorities or with faults has these lists."""

    cdef Memory memory     # allocates the sums
    cdef LevelSums *sums_N  # of each row
    cdef LevelSum empty   # sum 0 of the rows that have never had a Pod
    cdef Py_ssize_t size   # the number of rows
    cdef bint has_sums     # with a single level, no Pod is below another, and each row keeps only its list

    def __cinit__(self, Py_ssize_t size, Memory memory, bint has_sums):
        cdef Py_ssize_t row
        self.memory = memory
        self.size = size
        self.has_sums = has_sums
        self.sums_N = <LevelSums *> memory.zeroed(size * sizeof(LevelSums))
        for row in range(size):
            self.sums_N[row].items = &self.empty

    cdef inline LevelSum *below(self, Py_ssize_t row, int64_t level) noexcept nogil:
        """Return the sum over a row's Pods of a lower priority."""
        return &self.sums_N[row].items[count_below(&self.sums_N[row], level)]

    cdef bint has_pods_below(self, int64_t priority) noexcept nogil:
        """Return whether some Pod on any row has a lower priority."""
        cdef Py_ssize_t row
        for row in range(self.size):
            if self.sums_N[row].last != NULL and self.sums_N[row].last.shape.info.priority < priority:
                return True
        return False

    cdef inline int add(self, Unit *pod) except -1 nogil:
        """Append a Pod that has just got its row to the Pods of its level."""
        pod.start_seconds = NOT_STARTED
        pod.next = self.below(pod.row, level_of(pod)).first
        pod.previous = self.sums_N[pod.row].last if pod.next == NULL else pod.next.previous
        self.insert(pod)

    cdef int insert(self, Unit *pod) except -1 nogil:
        """Put a Pod between the neighbours to which it points. That also undoes the last ``remove`` that is not undone yet."""
        cdef LevelSums *sums = &self.sums_N[pod.row]
        adjoin(sums, pod.previous, pod)
        adjoin(sums, pod, pod.next)
        if not self.has_sums:
            return 0
        if sums.count + 1 >= sums.capacity:
            self.grow(sums)
        cdef Py_ssize_t index = count_below(sums, level_of(pod))
        if sums.levels[index] != level_of(pod):
            insert_sum(sums, index, level_of(pod))
        if not has_equal_level(pod, pod.previous):
            sums.items[index + 1].first = pod
        count_above(sums, index, pod, 1)

    cdef void remove(self, const Unit *pod) noexcept nogil:
        cdef LevelSums *sums = &self.sums_N[pod.row]
        adjoin(sums, pod.previous, pod.next)
        if not self.has_sums:
            return
        cdef Py_ssize_t index = count_below(sums, level_of(pod))
        count_above(sums, index, pod, -1)
        if sums.items[index + 1].first == pod:
            sums.items[index + 1].first = pod.next
            if not has_equal_level(pod, pod.next):
                remove_sum(sums, index)

    cdef inline void move_ahead_of_unstarted(self, Unit *pod) noexcept nogil:
        """Sort a Pod that has started. Pods start in the order of their binding, so it passes only those that ended without running."""
        cdef LevelSums *sums = &self.sums_N[pod.row]
        cdef Unit *passed
        while has_equal_level(pod, pod.previous) and pod.previous.start_seconds == NOT_STARTED:
            passed = pod.previous
            adjoin(sums, passed.previous, pod)
            adjoin(sums, passed, pod.next)
            adjoin(sums, pod, passed)
            if not has_equal_level(pod, pod.previous):
                sums.items[count_below(sums, level_of(pod)) + 1].first = pod

    cdef int grow(self, LevelSums *sums) except -1 nogil:
        """Give a row room for more sums. Its former arrays are freed with the run."""
        cdef LevelSums old = sums[0]
        cdef Py_ssize_t index
        sums.capacity = max(2 * old.capacity, <int32_t> FIRST_LEVELS)
        sums.levels = <int32_t *> self.memory.zeroed(sums.capacity * (sizeof(int32_t) + sizeof(LevelSum)))
        sums.items = <LevelSum *> (sums.levels + sums.capacity)
        memcpy(sums.items, old.items, (old.count + 1) * sizeof(LevelSum))
        for index in range(sums.capacity):
            sums.levels[index] = old.levels[index] if index < old.count else NO_LEVEL


cdef inline Py_ssize_t count_below(const LevelSums *sums, int32_t level) noexcept nogil:
    """Return how many of a row's levels are lower. Vector instructions compare them all faster than a search could branch."""
    cdef int32_t count = 0
    cdef Py_ssize_t index
    for index in range(sums.capacity & -<int> FIRST_LEVELS):  # the mask shows the compiler that no single levels are left over
        count += sums.levels[index] < level
    return count


cdef inline void insert_sum(LevelSums *sums, Py_ssize_t index, int32_t level) noexcept nogil:
    """Add a sum for a level without Pods, above the one at ``index``."""
    memmove(sums.levels + index + 1, sums.levels + index, (sums.count - index) * sizeof(int32_t))
    memmove(sums.items + index + 1, sums.items + index, (sums.count - index + 1) * sizeof(LevelSum))
    sums.levels[index] = level
    sums.count += 1


cdef inline void remove_sum(LevelSums *sums, Py_ssize_t index) noexcept nogil:
    """Undo ``insert_sum``."""
    sums.count -= 1
    memmove(sums.levels + index, sums.levels + index + 1, (sums.count - index + 1) * sizeof(int32_t))
    memmove(sums.items + index + 1, sums.items + index + 2, (sums.count - index) * sizeof(LevelSum))


cdef inline void count_above(LevelSums *sums, Py_ssize_t index, const Unit *pod, int sign) noexcept nogil:
    """Count a Pod's requests in the sums above the one at ``index``. With a ``sign`` of -1, take them off."""
    cdef Py_ssize_t higher
    for higher in range(index + 1, sums.count + 1):
        add_amounts(sums.items[higher].used_C, pod.shape.request_C, sign)


cdef inline bint has_equal_level(const Unit *pod, const Unit *neighbour) noexcept nogil:
    return neighbour != NULL and level_of(neighbour) == level_of(pod)


cdef inline void adjoin(LevelSums *sums, Unit *one, Unit *following) noexcept nogil:
    """Make two Pods neighbours. NULL stands for an end of the list."""
    if one != NULL:
        one.next = following
    if following == NULL:
        sums.last = one
    else:
        following.previous = one


cdef inline void add_amounts(double *total_C, const double *amount_C, int sign) noexcept nogil:
    cdef Py_ssize_t column
    for column in range(REASONS_MAX):  # a constant length lets the compiler use a few vector instructions
        total_C[column] += sign * amount_C[column]
