# Declarations for frontiers.pyx, by which a search skips subtrees of waiting Pods and gangs (*entries*). A *frontier* lists the smallest
# requests in a subtree, each as a *bound*. If no bound fits on a node, no entry does.
# A bound *covers* the entries that need at least as much. A *family* is the gangs that share a record of failures to fit (*refusals*).
cimport cython
from libc.stdint cimport int32_t, uint64_t

cdef enum:
    REFUSED_MAX = 8  # shrinks to 1


cdef struct Bound:  # it is followed in memory by its amounts; see ``amounts_of``
    uint64_t classes  # a bit for each class of entries that it covers; the entries of a class may use the same nodes
    void *family      # NULL, or the refusals that some gangs of unequal Pods share. Only bounds of one family are compared or merged


cdef struct Frontier:  # it is followed in memory by its bounds, those with a family first, and then by ascending amounts
    Frontier *next   # in a list of spare frontiers, or in that of the blocks' headers
    Frontier **link  # the list of spare frontiers that it returns to
    Py_ssize_t count  # 0 if the subtree has too many families, and must always be searched


cdef struct Subtree:  # what each node of a tree stores for this module. It starts as zeros
    Frontier *frontier  # NULL until it is built
    int32_t size        # the number of entries
    int32_t miss_count  # the searches that have entered it and found nothing, since it last changed


@cython.final
cdef class Frontiers:
    cdef Py_ssize_t width, bound_bytes  # the number of amounts of a bound, and its size with them
    cdef Frontier *first     # the header of the first block of memory
    cdef void *draft         # the frontier that is being built (``Draft`` in frontier_drafts.pxi), or NULL before the first ``begin``
    cdef int32_t size_min    # a smaller subtree gets no frontier
    cdef int32_t misses_min  # after so many misses, a subtree gets its frontier
    # The state of one search:
    cdef double *limits      # for each amount, the most that can fit. It exists once a frontier does
    cdef bint has_limits     # whether the caller has filled ``limits`` for this search
    cdef const Bound *refused[REFUSED_MAX]  # a ring of the last bounds that have not fitted
    cdef Py_ssize_t refused_count

    cdef bint begin(self) noexcept nogil
    cdef Bound *new_entry(self) noexcept nogil
    cdef void add_frontier(self, const Frontier *frontier) noexcept nogil
    cdef void finish(self, Subtree *subtree) noexcept nogil
    cdef void drop(self, Subtree *subtree) noexcept nogil
    cdef const Bound *next_candidate(self, const Frontier *frontier, const Bound *refused) noexcept nogil

    cdef inline void begin_search(self) noexcept nogil:
        """Call this whenever the room on the nodes, or a tree, may have changed."""
        self.has_limits = False
        self.refused_count = 0

    cdef inline bint lacks_frontier(self, const Subtree *subtree) noexcept nogil:
        """Return whether a subtree is large enough for a frontier, and has none."""
        return subtree.size >= self.size_min and subtree.frontier == NULL

    cdef inline bint note_miss(self, Subtree *subtree) noexcept nogil:
        """Count a search that has found nothing in a subtree. Return whether the caller should build its frontier now."""
        if not self.lacks_frontier(subtree):
            return False
        subtree.miss_count += 1
        return subtree.miss_count >= self.misses_min

    cdef inline void note_change(self, Subtree *subtree) noexcept nogil:
        """Call this when a subtree gains or loses entries, or one of them changes."""
        subtree.miss_count = 0
        if subtree.frontier != NULL:
            self.drop(subtree)


cdef inline double *amounts_of(const Bound *bound) noexcept nogil:
    return <double *> (bound + 1)


cdef inline bint has_bounds(const Subtree *subtree) noexcept nogil:
    return subtree.frontier != NULL and subtree.frontier.count != 0
