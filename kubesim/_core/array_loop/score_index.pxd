# Declarations for score_index.pyx, which explains the terms. A *row* is the index of a node, and a set of rows (``_B``) has a bit for each.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint64_t

from kubesim._core.array_loop.rungs cimport CHECKED_MAX, Rung
from kubesim._core.scheduler.kernels cimport Amounts, Kernels, Query, Term, Totals

cdef enum:
    NO_ANSWER = -1    # the result of a search that has given up
    KINDS_MAX = 64    # each kind costs every search some time
    RUNG_COUNT = 101  # one for each score
    LADDER_COUNT = 3  # of each kind: one for each sign of the skew, and one for the empty nodes


cdef struct Ladder:
    double lowest_skew, highest_skew  # no node here is outside this range
    uint64_t occupied[2]              # the set of the rungs that have a node
    Rung rungs[RUNG_COUNT]


cdef struct Kind:
    Py_ssize_t first_row
    Py_ssize_t size               # its number of nodes, padded for the kernel
    uint64_t classes              # the classes of Pods that may use its nodes, as bits
    double *allocatable           # by resource and slot. The slots are all equal, so every rung can use this array
    float *unit                   # likewise
    double cpu_percent            # the percentage of a node that an amount of 1 is
    double memory_percent
    uint64_t *empty_B             # its empty nodes
    Py_ssize_t empty_count
    double used_max[CHECKED_MAX]  # during a search, by resource: the Pod fits on no node that uses more
    Ladder ladders[LADDER_COUNT]


cdef struct Place:  # where a node is
    Kind *kind
    Ladder *ladder  # NULL if the node can take no further Pod
    int32_t rung
    int32_t slot
    bint is_stale   # whether it has changed since it was put there


cdef struct Cursor:  # the next rung of a ladder that a search would score
    int64_t ceiling         # of that rung; 0 once the ladder has none left
    int64_t lowest_ceiling  # of rung 0
    int rung
    Ladder *ladder
    Kind *kind


cdef struct TermCopy:
    Term *term
    Py_ssize_t resource


cdef struct IndexCounts:  # how often each path was taken, by which the tests know that they reach it
    int64_t found_row, found_no_row, gave_up, too_costly, other_resource
    int64_t no_linear_score, too_many_kinds, missing_resource


@cython.final
@cython.no_gc
cdef class ScoreIndex:
    # What the caller owns, and keeps up to date:
    cdef const Kernels *kernels
    cdef const Amounts *amounts_R
    cdef const int32_t *base_N
    cdef Py_ssize_t resource_count, row_count, block_count

    # The scores:
    cdef double cpu_weight, memory_weight  # in the score of NodeResourcesFit; their sum is 1
    cdef bint prefers_full                 # whether its strategy is MostAllocated
    cdef bint has_skew                     # whether the balance score compares cpu with memory

    # The nodes:
    cdef list memory  # owns all arrays but those of the rungs
    cdef Kind *kinds[KINDS_MAX]
    cdef Py_ssize_t kind_count
    cdef Place *place_N
    cdef int32_t *stale_rows
    cdef Py_ssize_t stale_count

    # The present search:
    cdef Query query      # the caller's, with the arrays of one rung
    cdef TermCopy *terms  # those of the query's three lists
    cdef Py_ssize_t term_count
    cdef Totals totals    # of one rung; its values are 0 between two rungs
    cdef Cursor cursors[KINDS_MAX * LADDER_COUNT]
    cdef Py_ssize_t cursor_count
    cdef int32_t best_total
    cdef int32_t *ties    # the rows with that total. The negative number ``~row`` stands for all empty rows of that row's kind
    cdef Py_ssize_t tie_count

    # Estimated costs:
    cdef Py_ssize_t pass_row_count  # the number of rows by which a full pass is priced
    cdef int64_t row_cost     # of scoring one node for the present Pod
    cdef int64_t cost         # of the present search so far
    cdef int64_t mean_cost    # of recent searches
    cdef bint is_mean_old     # whether the next search replaces that mean
    cdef int64_t credit       # what ``accepts`` has saved up since the last search
    cdef readonly IndexCounts counts

    # The interface:
    cdef void use_scores(self, int strategy, int64_t cpu_weight, int64_t memory_weight, bint has_skew) noexcept
    cdef bint add_nodes(self, const Kernels *kernels, const Amounts *amounts_R, const int32_t *base_N, const uint64_t *classes_N) except -1
    cdef void note_change(self, Py_ssize_t row) noexcept nogil
    cdef bint accepts(self, const Query *query, Py_ssize_t change_count) noexcept nogil
    cdef Py_ssize_t search(self, const Query *query, const uint64_t *allowed_B, uint64_t classes, uint64_t *best_B) except -2 nogil
