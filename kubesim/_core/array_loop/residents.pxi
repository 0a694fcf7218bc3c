# The *residents* of each row (node): the Pods that are bound to it, in the order in which preemption tries to spare them.
#
# A *rank* is the position of a priority among those of the trace, with 0 for the lowest. A row has a *level* for each rank that has Pods
# on it, so the cost depends on the Pods of one node, and not on the number of priorities. A level sums up its Pods and all lower ones.
# For example, a row has the list A, B (rank 70, 5 cores together), C (rank 12, 1 core), D, E (rank 0, 2 cores together):
#
#     level    0       1     2     3
#     rank             0     12    70
#     first    NULL    D     C     A
#     cores    0       2     3     8
#
# Two ranks are below 40. So a Pod of that rank reads in level 2 that it could evict the Pods from C on, and would gain 3 cores.

cdef int64_t NOT_STARTED = INT64_MAX  # the ``start_seconds`` of a Pod that does not run yet, which makes it the first victim of its rank

cdef enum:
    FIRST_RANKS = 16  # how many ranks a row has room for at first, a power of two; shrinks to 2
    NO_RANK = 0x7FFFFFFF


cdef struct Level:
    Unit *first  # as upstream sorts victims, the Pods of a rank that started earlier come first
    double used_C[REASONS_MAX]  # the sum of the requests from ``first`` to the end of the list


cdef struct Levels:  # of one row
    int32_t *ranks   # those of the levels from 1 on, and then NO_RANK at least once
    Level *items
    int32_t count    # the index of the highest level
    int32_t capacity  # the length of ``ranks``, a multiple of FIRST_RANKS
    Unit *last       # the least important Pod


@cython.final
cdef class Residents:
    """Only a run with several priorities has these lists."""

    cdef Memory memory     # allocates the levels
    cdef Levels *levels_N  # of each row
    cdef Level empty       # level 0 of the rows that have never had a Pod
    cdef Py_ssize_t size   # the number of rows

    def __cinit__(self, Py_ssize_t size, Memory memory):
        cdef Py_ssize_t row
        self.memory = memory
        self.size = size
        self.levels_N = <Levels *> memory.zeroed(size * sizeof(Levels))
        for row in range(size):
            self.levels_N[row].items = &self.empty

    cdef inline Level *below(self, Py_ssize_t row, int64_t rank) noexcept nogil:
        """Return the level that sums up a row's Pods of a lower priority."""
        return &self.levels_N[row].items[count_below(&self.levels_N[row], rank)]

    cdef bint has_pods_below(self, int64_t priority) noexcept nogil:
        """Return whether some Pod on any row has a lower priority."""
        cdef Py_ssize_t row
        for row in range(self.size):
            if self.levels_N[row].last != NULL and self.levels_N[row].last.shape.info.priority < priority:
                return True
        return False

    cdef inline int add(self, Unit *pod) except -1 nogil:
        """Append a Pod that has just got its row to the Pods of its rank."""
        pod.start_seconds = NOT_STARTED
        pod.next = self.below(pod.row, rank_of(pod)).first
        pod.previous = self.levels_N[pod.row].last if pod.next == NULL else pod.next.previous
        self.insert(pod)

    cdef int insert(self, Unit *pod) except -1 nogil:
        """Put a Pod between the neighbours to which it points. That also undoes the last ``remove`` that is not undone yet."""
        cdef Levels *levels = &self.levels_N[pod.row]
        if levels.count + 1 >= levels.capacity:
            self.grow(levels)
        cdef Py_ssize_t index = count_below(levels, rank_of(pod))
        if levels.ranks[index] != rank_of(pod):
            insert_level(levels, index, rank_of(pod))
        if not has_equal_rank(pod, pod.previous):
            levels.items[index + 1].first = pod
        adjoin(levels, pod.previous, pod)
        adjoin(levels, pod, pod.next)
        count_above(levels, index, pod, 1)

    cdef void remove(self, const Unit *pod) noexcept nogil:
        cdef Levels *levels = &self.levels_N[pod.row]
        cdef Py_ssize_t index = count_below(levels, rank_of(pod))
        adjoin(levels, pod.previous, pod.next)
        count_above(levels, index, pod, -1)
        if levels.items[index + 1].first == pod:
            levels.items[index + 1].first = pod.next
            if not has_equal_rank(pod, pod.next):
                remove_level(levels, index)

    cdef inline void move_ahead_of_unstarted(self, Unit *pod) noexcept nogil:
        """Sort a Pod that has started. Pods start in the order of their binding, so it passes only those that ended without running."""
        cdef Levels *levels = &self.levels_N[pod.row]
        cdef Unit *passed
        while has_equal_rank(pod, pod.previous) and pod.previous.start_seconds == NOT_STARTED:
            passed = pod.previous
            adjoin(levels, passed.previous, pod)
            adjoin(levels, passed, pod.next)
            adjoin(levels, pod, passed)
            if not has_equal_rank(pod, pod.previous):
                levels.items[count_below(levels, rank_of(pod)) + 1].first = pod

    cdef int grow(self, Levels *levels) except -1 nogil:
        """Give a row room for more levels. Its former arrays are freed with the run."""
        cdef Levels old = levels[0]
        cdef Py_ssize_t index
        levels.capacity = max(2 * old.capacity, <int32_t> FIRST_RANKS)
        levels.ranks = <int32_t *> self.memory.zeroed(levels.capacity * (sizeof(int32_t) + sizeof(Level)))
        levels.items = <Level *> (levels.ranks + levels.capacity)
        memcpy(levels.items, old.items, (old.count + 1) * sizeof(Level))
        for index in range(levels.capacity):
            levels.ranks[index] = old.ranks[index] if index < old.count else NO_RANK


cdef inline Py_ssize_t count_below(const Levels *levels, int32_t rank) noexcept nogil:
    """Return how many of a row's ranks are lower. Vector instructions compare them all faster than a search could branch."""
    cdef int32_t count = 0
    cdef Py_ssize_t index
    for index in range(levels.capacity & -<int> FIRST_RANKS):  # the mask shows the compiler that no single ranks are left over
        count += levels.ranks[index] < rank
    return count


cdef inline void insert_level(Levels *levels, Py_ssize_t index, int32_t rank) noexcept nogil:
    """Add a level without Pods of its own above the one at ``index``."""
    memmove(levels.ranks + index + 1, levels.ranks + index, (levels.count - index) * sizeof(int32_t))
    memmove(levels.items + index + 1, levels.items + index, (levels.count - index + 1) * sizeof(Level))
    levels.ranks[index] = rank
    levels.count += 1


cdef inline void remove_level(Levels *levels, Py_ssize_t index) noexcept nogil:
    """Undo ``insert_level``."""
    levels.count -= 1
    memmove(levels.ranks + index, levels.ranks + index + 1, (levels.count - index + 1) * sizeof(int32_t))
    memmove(levels.items + index + 1, levels.items + index + 2, (levels.count - index) * sizeof(Level))


cdef inline void count_above(Levels *levels, Py_ssize_t index, const Unit *pod, int sign) noexcept nogil:
    """Count a Pod's requests in the levels above the one at ``index``. With a ``sign`` of -1, take them off."""
    cdef Py_ssize_t higher
    for higher in range(index + 1, levels.count + 1):
        add_amounts(levels.items[higher].used_C, pod.shape.request_C, sign)


cdef inline bint has_equal_rank(const Unit *pod, const Unit *neighbour) noexcept nogil:
    return neighbour != NULL and rank_of(neighbour) == rank_of(pod)


cdef inline void adjoin(Levels *levels, Unit *one, Unit *following) noexcept nogil:
    """Make two Pods neighbours. NULL stands for an end of the list."""
    if one != NULL:
        one.next = following
    if following == NULL:
        levels.last = one
    else:
        following.previous = one


cdef inline void add_amounts(double *total_C, const double *amount_C, int sign) noexcept nogil:
    cdef Py_ssize_t column
    for column in range(REASONS_MAX):  # a constant length lets the compiler use a few vector instructions
        total_C[column] += sign * amount_C[column]
