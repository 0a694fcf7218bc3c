# Cython declarations of the C code with which the scheduler filters and scores all nodes for one Pod. The headers document it.
# A *row* is the index of a node, and a *block* is 64 rows. A ``uint64_t *`` is a set of rows, with one bit per row.
# A row's *total* is 0 if the Pod does not fit, and otherwise 1 plus the weighted scores of the two resource plugins.
from libc.stddef cimport ptrdiff_t
from libc.stdint cimport int32_t, int64_t, uint8_t, uint64_t


cdef extern from "kernels.h" nogil:
    enum:
        BLOCK_ROWS, GROUP_ROWS, TERMS_MAX, SCORE_MAX, LEAST_ALLOCATED, MOST_ALLOCATED, CAPACITY_RATIO, NO_ROOM, ESTIMATE_PAIR

    ctypedef struct Term:  # one resource: the nodes' amounts, and the Pod's request
        const double *allocatable  # this and the other arrays are those of the resource's ``Amounts``
        const double *used
        const float *unit
        const float *free
        double request
        float rounded_request

    ctypedef struct Query:  # the input of NodeResourcesFit and NodeResourcesBalancedAllocation for one Pod
        const double *slots  # how many more Pods each row allows
        double slots_min     # rows with fewer slots are infeasible
        const int32_t *base  # each row's balance score without the Pod, or NO_ROOM if it has too few slots
        int64_t allocation_weight, balance_weight
        int strategy, fit_count, allocation_count, balance_count, scores_change, method, is_pair
        Term *fit         # the resources that the filter of NodeResourcesFit checks
        Term *allocation  # those that it scores
        Term *balance     # those that NodeResourcesBalancedAllocation scores
        int32_t *shape    # for CAPACITY_RATIO, the score of each utilization

    ctypedef struct Totals:  # the result of a query
        int32_t *values   # the total of each row
        int32_t *highest  # the highest total in each block
        uint64_t *fits    # the rows with a total above 0
        uint64_t *top     # the rows with their block's highest total; filled on demand

    ctypedef struct Part:  # feasible rows with equal scores from the other plugins
        const uint64_t *rows
        int64_t score

    ctypedef struct Scale:  # the coefficients that normalize a plugin's raw score
        double weight, outer, offset, slope, divisor, low, high

    ctypedef struct Kernels:  # the loops, compiled for one instruction set
        const char *name
        # The resource filter and scores of a range of rows:
        void (*base)(const Query *, int32_t *, ptrdiff_t, ptrdiff_t) noexcept nogil
        ptrdiff_t (*totals)(const Query *, const Totals *, ptrdiff_t, ptrdiff_t) noexcept nogil
        # Sets of rows:
        void (*pack)(uint64_t *, const uint8_t *, ptrdiff_t) noexcept nogil
        void (*keep_at_least)(uint64_t *, const double *, double, ptrdiff_t) noexcept nogil
        bint (*split)(uint64_t *, const uint64_t *, uint64_t *, ptrdiff_t) noexcept nogil
        ptrdiff_t (*count_rows)(const uint64_t *, ptrdiff_t) noexcept nogil
        ptrdiff_t (*nth_row)(const uint64_t *, ptrdiff_t) noexcept nogil
        # The arithmetic of the other score plugins:
        void (*assign)(double *, const uint64_t *, double, ptrdiff_t) noexcept nogil
        void (*add)(double *, const double *, double, double, ptrdiff_t) noexcept nogil
        void (*extremes)(const double *, const double *, Scale *, ptrdiff_t) noexcept nogil
        void (*add_scaled)(double *, const double *, const double *, const Scale *, ptrdiff_t) noexcept nogil
        # The rows with the highest sum of all scores:
        ptrdiff_t (*best_rows)(const Totals *, const Part *, int, uint64_t *, ptrdiff_t) noexcept nogil
        ptrdiff_t (*best_scored_rows)(const Totals *, const double *, uint64_t *, ptrdiff_t) noexcept nogil
        # The inputs and results of a user's score function:
        void (*gather)(double *, ptrdiff_t, const double *, const uint64_t *, ptrdiff_t) noexcept nogil
        double (*highest_packed)(const double *, ptrdiff_t) noexcept nogil
        void (*rows_at_least_packed)(uint64_t *, const uint64_t *, const double *, ptrdiff_t, double, ptrdiff_t) noexcept nogil
        double (*highest_in_block)(const double *, uint64_t) noexcept nogil

    size_t totals_bytes(ptrdiff_t capacity)
    void init_totals(Totals *, void *memory, ptrdiff_t capacity)


cdef extern from "amounts.h" nogil:
    ctypedef struct Usage:
        double *used
        float *free

    ctypedef struct Amounts:  # one resource on all rows
        double *allocatable
        float *unit
        Usage real
        bint is_on_all_nodes

    # The *nominal* usage counts a default for containers that request no cpu or memory. The ``real`` usage has only the stated requests.
    size_t amounts_bytes(ptrdiff_t capacity, bint has_nominal)
    void init_amounts(Amounts *, void *memory, ptrdiff_t capacity, bint has_nominal)
    void note_amount(Amounts *, int64_t amount)
    void set_usage(const Amounts *, Usage, ptrdiff_t row, double used)
    void set_amounts(Amounts *, ptrdiff_t row, int64_t allocatable, int64_t used, int64_t nominal)
    void set_term(Term *, const Amounts *, int64_t request, int32_t weight, bint is_nominal)
    bint choose_method(Query *)


cdef extern from "row_sets.h" nogil:
    size_t set_bytes(ptrdiff_t block_count)
    bint has_row(const uint64_t *, size_t row)
    void add_row(uint64_t *, size_t row)
    void remove_row(uint64_t *, size_t row)
    void flip_row(uint64_t *, size_t row)
    uint64_t *clear_rows(uint64_t *, ptrdiff_t block_count)
    uint64_t *copy_rows(uint64_t *, const uint64_t *, ptrdiff_t block_count)
    void unite(uint64_t *, const uint64_t *, ptrdiff_t block_count)
    void intersect(uint64_t *, const uint64_t *, ptrdiff_t block_count)
    void subtract(uint64_t *, const uint64_t *, ptrdiff_t block_count)
    bint overlap(const uint64_t *, const uint64_t *, ptrdiff_t block_count)
    ptrdiff_t first_row(const uint64_t *, ptrdiff_t block_count)
