# Declarations for score_index.pyx, which finds the best nodes for a Pod. That file and bucket_arrays.pxd explain the terms.
# A *row* is the index of a node. Array suffixes: N rows, R resources, and B the words of a set of rows, which has one bit for each row.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint64_t

from kubesim._core.array_loop.bucket_arrays cimport ARRAYS_PER_KIND, KINDS_MAX, BucketArray, NodeKind, SortedNodes
from kubesim._core.scheduler.kernels cimport Amounts, Kernels, Query, Term, Totals

cdef enum:
    NO_ANSWER = -1  # the result of a search that has given up


cdef struct Cursor:  # the next bucket of a bucket array that a search would score
    int64_t upper_bound   # of that bucket; 0 once the bucket array has none left
    int64_t lowest_bound  # that of bucket 0
    int bucket
    BucketArray *bucket_array
    NodeKind *kind


cdef struct TermCopy:  # one resource in the filter or in a score of ``ScoreIndex.query``
    Term *term
    Py_ssize_t resource


cdef struct IndexCounts:  # how often each outcome has occurred, so that the tests can check that they reach it
    int64_t found_row, found_no_row, gave_up, too_costly, other_resource
    int64_t no_linear_score, too_many_kinds, missing_resource


@cython.final
@cython.no_gc
cdef class ScoreIndex:
    cdef const Kernels *kernels
    cdef SortedNodes nodes
    cdef list memory  # owns all arrays except those of the buckets

    # The present search:
    cdef Query query      # a copy of the caller's query that points at the arrays of one bucket
    cdef TermCopy *terms  # the terms of its lists ``fit``, ``allocation`` and ``balance``, in that order
    cdef Py_ssize_t term_count
    cdef Totals totals    # the kernel's output for one bucket; reset to 0 after each bucket
    cdef Cursor cursors[KINDS_MAX * ARRAYS_PER_KIND]
    cdef Py_ssize_t cursor_count
    cdef int32_t best_total
    cdef int32_t *ties    # the rows with that total. The negative number ``~row`` stands for all empty rows of that row's kind
    cdef Py_ssize_t tie_count

    # The estimated costs, by which the index decides whether a search is worth it:
    cdef Py_ssize_t pass_row_count  # how many rows a full pass is assumed to score
    cdef int64_t row_cost     # of scoring one node for the present Pod
    cdef int64_t cost         # of the present search so far
    cdef int64_t mean_cost    # of recent searches
    cdef bint is_mean_old     # whether the cost of the next search replaces that mean
    cdef int64_t credit       # what searches would have saved on the Pods that ``accepts`` has seen since the last search
    cdef readonly IndexCounts counts

    # The interface:
    cdef void use_scores(self, int strategy, int64_t cpu_weight, int64_t memory_weight, bint has_skew) noexcept
    cdef bint add_nodes(self, const Kernels *kernels, const Amounts *amounts_R, const int32_t *base_N, const uint64_t *classes_N) except -1
    cdef void note_change(self, Py_ssize_t row) noexcept nogil
    cdef bint accepts(self, const Query *query, Py_ssize_t change_count) noexcept nogil
    cdef Py_ssize_t search(self, const Query *query, const uint64_t *allowed_B, uint64_t classes, uint64_t *best_B) except -2 nogil
