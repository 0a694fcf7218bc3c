# cython: nonecheck=False
# The checked build (``make debug``) turns ``nonecheck`` on, with which Cython refuses ``self.count += 1`` without the GIL.
"""Find the best nodes for a Pod without scoring all nodes.

A node's *total* is 1 plus its scores from NodeResourcesFit and NodeResourcesBalancedAllocation. The nodes are kept sorted into buckets. For
a Pod, each bucket has an upper bound of the totals of its nodes. This is a branch-and-bound search: the scheduler's vectorized score kernel
runs on the buckets from the highest bound down, and stops once no other can reach the best total. So the result, ties included, is that of
scoring all nodes.

Read the top of bucket_arrays.pxd first. It explains how a node's *kind* and *skew* select a bucket array, and its score a bucket there.

For example, with the default scores, a Pod requests 15 % of a node's cpu and 6 % of its memory. That lowers the mean free percentage by
10.5, so a node of bucket 70, whose mean is below 71, scores at most 60. The Pod also adds 9 to the skew. That can improve the balance where
the skew is negative, for a score of at most 77. Elsewhere it scores at most 73.

====  =========  ===========  ======  ======================  ==========
Node  Cpu used   Memory used  Bucket  Upper bound             Total
====  =========  ===========  ======  ======================  ==========
a     24 %       36 %         70      1 + 60 + 77 = 138       137
b     32 %       22 %         73      1 + 63 + 73 = 137       135
c     33 %       25 %         71      1 + 61 + 73 = 135       not scored
====  =========  ===========  ======  ======================  ==========

The search scores a, and then b, which might have tied with it. Node c cannot, and neither can any lower bucket.

To use the index, call ``use_scores`` and ``add_nodes`` once, and ``note_change`` for each node that changes. For each Pod, call
``accepts``, and then ``search``. Both decline if a full pass over the nodes would be faster. They estimate that by counting their work, not
by a clock.

tests/property/test_score_index.py compares the index with a full pass.

Array suffixes: N rows, R resources, and B the words of a set of rows, one for each *block* of 64 rows. A row is a node's index.
"""

cimport cython
from libc.math cimport fabs
from libc.stdint cimport int32_t, int64_t, uint64_t
from libc.string cimport memset

from kubesim._core.array_loop.bucket_arrays cimport CPU, EMPTY, MEMORY, SLACK, Position
from kubesim._core.array_loop.bucket_arrays cimport find_kinds, free_buckets, mark_stale, move_stale_nodes, padded
from kubesim._core.array_loop.buckets cimport BOUNDED_RESOURCES, Bucket, find_least_used
from kubesim._core.scheduler.kernels cimport BLOCK_ROWS, CAPACITY_RATIO, ESTIMATE_PAIR, MOST_ALLOCATED, SCORE_MAX
from kubesim._core.scheduler.kernels cimport TERMS_MAX, Amounts, Kernels, Query, Term, init_totals, totals_bytes
from kubesim._core.scheduler.kernels cimport add_row, clear_rows, has_row, overlap
from kubesim._core.scheduler.memory cimport allocate

cdef extern from *:
    int leading_zeros "__builtin_clzll"(unsigned long long) noexcept nogil

cdef enum:
    NO_BUCKET = -1

cdef enum:  # the estimated costs of some operations, in units of about a nanosecond
    BUCKET_COST = 50     # to score a bucket, apart from the cost of each node
    COMPARISON_COST = 1  # to compare a node's total with the best
    CURSOR_COST = 15     # to put a cursor on a bucket array
    MOVE_COST = 50       # to move a node to another bucket
    CHANGE_COST = 50     # without the index, to update one cached total
    BLOCK_COST = 6       # without the index, to find the best total of a block

cdef enum:
    RETRY_SHARE = 32  # while searches are too costly, occasional new tries may add 1/32 to the cost of the run
    MEAN_LENGTH = 16  # ``mean_cost`` is a moving mean over about this many searches


@cython.final
@cython.no_gc
cdef class ScoreIndex:
    """The nodes of one run, sorted by their scores. ``pass_row_count`` equals ``row_count``, unless a test wants to force searches."""

    def __cinit__(self, Py_ssize_t row_count, Py_ssize_t resource_count, Py_ssize_t pass_row_count):
        self.nodes.row_count = row_count
        self.nodes.resource_count = resource_count
        self.pass_row_count = pass_row_count
        self.nodes.block_count = (row_count + BLOCK_ROWS - 1) // BLOCK_ROWS
        self.is_mean_old = True
        self.memory = []
        self.nodes.position_N = <Position *> allocate(self.memory, row_count * sizeof(Position))
        self.nodes.stale_rows = <int32_t *> allocate(self.memory, row_count * sizeof(int32_t))
        self.ties = <int32_t *> allocate(self.memory, row_count * sizeof(int32_t))
        self.terms = <TermCopy *> allocate(self.memory, 3 * TERMS_MAX * sizeof(TermCopy))
        cdef Py_ssize_t size = self.nodes.block_count * BLOCK_ROWS
        init_totals(&self.totals, allocate(self.memory, totals_bytes(size)), size)

    def __dealloc__(self):
        free_buckets(&self.nodes)

    cdef void use_scores(self, int strategy, int64_t cpu_weight, int64_t memory_weight, bint has_skew) noexcept:
        """Set the strategy and the weights of NodeResourcesFit, and whether the balance score compares cpu with memory."""
        self.nodes.prefers_full = strategy == MOST_ALLOCATED
        self.nodes.has_skew = has_skew
        # The curve of RequestedToCapacityRatio may have any shape. Its weights stay 0, so that ``add_nodes`` declines.
        if strategy != CAPACITY_RATIO and cpu_weight + memory_weight:
            self.nodes.cpu_weight = <double> cpu_weight / (cpu_weight + memory_weight)
            self.nodes.memory_weight = <double> memory_weight / (cpu_weight + memory_weight)

    cdef bint add_nodes(self, const Kernels *kernels, const Amounts *amounts_R, const int32_t *base_N, const uint64_t *classes_N) except -1:
        """Take the arrays that the caller's queries point at. Return False if the index does not support these nodes or scores.

        For each row, ``classes_N`` has one bit for each class of Pods whose selectors and tolerations allow it.
        """
        cdef Py_ssize_t row
        self.kernels = kernels
        self.nodes.amounts_R = amounts_R
        self.nodes.base_N = base_N
        if not self.nodes.cpu_weight and not self.nodes.memory_weight:
            self.counts.no_linear_score += 1
            return False
        if not amounts_R[<int> CPU].is_on_all_nodes or not amounts_R[<int> MEMORY].is_on_all_nodes:
            self.counts.missing_resource += 1
            return False
        if not find_kinds(&self.nodes, classes_N, self.memory):
            self.counts.too_many_kinds += 1
            return False
        for row in range(self.nodes.row_count):
            self.note_change(row)
        return True

    cdef void note_change(self, Py_ssize_t row) noexcept nogil:
        """Record that a row's usage has changed. The next search moves the node, so an unused index costs little."""
        mark_stale(&self.nodes, row)

    cdef bint accepts(self, const Query *query, Py_ssize_t change_count) noexcept nogil:
        """Return whether a search is possible, and likely to be faster than updating ``change_count`` of the caller's cached totals."""
        cdef Py_ssize_t number
        for number in range(query.allocation_count):
            if resource_of(self, &query.allocation[number]) > MEMORY:  # the upper bounds cover only the scores of cpu and memory
                self.counts.other_resource += 1
                return False
        self.row_cost = 1 if query.method == ESTIMATE_PAIR else 2
        cdef int64_t unindexed_cost = min(pass_cost(self), min(change_count, self.pass_row_count) * CHANGE_COST)
        unindexed_cost += self.pass_row_count // BLOCK_ROWS * BLOCK_COST
        # After many Pods without a search, many nodes must be moved first. Wait until searches would have saved that much.
        cdef int64_t startup_cost = self.nodes.stale_count * MOVE_COST
        # Recent searches may have saved nothing. A new try may then waste a full pass, so it needs more credit.
        cdef bint is_retry = self.mean_cost >= unindexed_cost
        if is_retry:
            startup_cost += pass_cost(self)
        self.credit += max(unindexed_cost - self.mean_cost, unindexed_cost // RETRY_SHARE + 1)
        if self.credit < startup_cost:
            self.counts.too_costly += 1
            return False
        self.is_mean_old |= is_retry
        return True

    cdef Py_ssize_t search(self, const Query *query, const uint64_t *allowed_B, uint64_t classes, uint64_t *best_B) except -2 nogil:
        """Write the allowed rows with the highest total to ``best_B``, and return their number. Return NO_ANSWER if that is too costly.

        ``accepts`` must have just accepted the query. ``classes`` is the bit of the Pod's class, which each allowed row must have.
        """
        move_stale_nodes(&self.nodes)
        begin_search(self, query, classes)
        cdef bint has_finished = score_buckets(self, allowed_B)
        note_cost(self, self.cost if has_finished else self.cost + pass_cost(self))
        if not has_finished:
            self.counts.gave_up += 1
            return NO_ANSWER
        if not self.tie_count:
            self.counts.found_no_row += 1
            return 0
        self.counts.found_row += 1
        return write_ties(self, allowed_B, best_B)


cdef inline int64_t pass_cost(ScoreIndex index) noexcept nogil:
    return index.pass_row_count * index.row_cost


cdef inline void note_cost(ScoreIndex index, int64_t cost) noexcept nogil:
    """Add the cost of a search to the moving mean."""
    index.mean_cost = cost if index.is_mean_old else (index.mean_cost * (MEAN_LENGTH - 1) + cost) // MEAN_LENGTH
    index.is_mean_old = False
    index.credit = 0


cdef inline Py_ssize_t resource_of(ScoreIndex index, const Term *term) noexcept nogil:
    """Return the resource of a term of the caller's query."""
    cdef Py_ssize_t resource = 0
    while index.nodes.amounts_R[resource].allocatable != term.allocatable:
        resource += 1
    return resource


# ---- the upper bounds ------------------------------------------------------------------------------------------------------------


cdef inline int allocation_gain(ScoreIndex index, double cpu_percent, double memory_percent) noexcept nogil:
    """Return an upper bound of a node's score of NodeResourcesFit minus its bucket's index, for a Pod that requests these percentages.

    With LeastAllocated, the result is 0 or negative.
    """
    cdef double mean = index.nodes.cpu_weight * cpu_percent + index.nodes.memory_weight * memory_percent
    cdef double change = mean if index.nodes.prefers_full else -mean
    # The score is below index + 1 + change. Adding SCORE_MAX keeps the number positive, so that the conversion rounds down.
    return <int> (SCORE_MAX + 1 - SLACK + change) - SCORE_MAX


cdef inline int balance_bound(const BucketArray *bucket_array, double pod_skew, bint scores_change) noexcept nogil:
    """Return the highest score of NodeResourcesBalancedAllocation in a bucket array.

    A node's balance is floor(100 - |skew| / 2). The score is the balance ``after`` the Pod is added, or with ``scores_change``
    floor((150 + after - before) / 2). Both are highest on the node whose skew is nearest to the opposite of the Pod's.
    """
    cdef double skew = min(max(-pod_skew, bucket_array.lowest_skew), bucket_array.highest_skew)
    if not scores_change:
        return <int> (SCORE_MAX - fabs(skew + pod_skew) / 2 + SLACK)
    # Rounding ``before`` down adds less than 1 to the difference.
    return <int> ((151 + (fabs(skew) - fabs(skew + pod_skew)) / 2) / 2 + SLACK)


# ---- a search --------------------------------------------------------------------------------------------------------------------


cdef void begin_search(ScoreIndex index, const Query *query, uint64_t classes) noexcept nogil:
    """Put a cursor on each bucket array in which the Pod may fit."""
    cdef double request_R[BOUNDED_RESOURCES]
    cdef Py_ssize_t number
    cdef NodeKind *kind
    cdef double cpu_percent, memory_percent
    copy_query(index, query)
    memset(request_R, 0, sizeof(request_R))
    for number in range(query.fit_count):
        if index.terms[number].resource < BOUNDED_RESOURCES:
            request_R[index.terms[number].resource] = query.fit[number].request
    index.best_total = 1  # the lowest total of a node on which the Pod fits
    index.tie_count = 0
    index.cursor_count = 0
    for kind in index.nodes.kinds[: index.nodes.kind_count]:
        if kind.classes & classes and set_used_max(index, kind, request_R):
            cpu_percent = request_R[<int> CPU] * kind.percent_per_millicore
            memory_percent = request_R[<int> MEMORY] * kind.percent_per_byte
            add_cursors(index, kind, cpu_percent, memory_percent)
    index.cost = index.nodes.kind_count * ARRAYS_PER_KIND * CURSOR_COST + index.nodes.block_count


cdef inline void copy_query(ScoreIndex index, const Query *query) noexcept nogil:
    """Copy the fields of a query that the kernel reads. Copying the whole struct, with its long and mostly unused lists, is slower."""
    cdef Query *copy = &index.query
    copy.allocation_weight = query.allocation_weight
    copy.balance_weight = query.balance_weight
    copy.strategy = query.strategy
    copy.scores_change = query.scores_change
    copy.method = query.method
    copy.is_pair = query.is_pair
    index.term_count = 0
    copy.fit_count = copy_terms(index, copy.fit, query.fit, query.fit_count)
    copy.allocation_count = copy_terms(index, copy.allocation, query.allocation, query.allocation_count)
    copy.balance_count = copy_terms(index, copy.balance, query.balance, query.balance_count)


cdef inline int copy_terms(ScoreIndex index, Term *copies, const Term *terms, int count) noexcept nogil:
    cdef int number
    for number in range(count):
        copies[number] = terms[number]
        index.terms[index.term_count] = TermCopy(&copies[number], resource_of(index, &terms[number]))
        index.term_count += 1
    return count


cdef inline bint set_used_max(ScoreIndex index, NodeKind *kind, const double *request_R) noexcept nogil:
    """Set ``kind.used_max`` for a Pod. Return False if the Pod would not even fit on an empty node of that kind."""
    cdef Py_ssize_t resource
    for resource in range(min(index.nodes.resource_count, <Py_ssize_t> BOUNDED_RESOURCES)):
        kind.used_max[resource] = kind.allocatable[resource * kind.size] - request_R[resource]
        if kind.used_max[resource] < 0:
            return False
    return True


cdef inline void add_cursors(ScoreIndex index, NodeKind *kind, double cpu_percent, double memory_percent) noexcept nogil:
    """Put a cursor on each bucket array of a kind, for a Pod that requests these percentages of such a node."""
    cdef const Query *query = &index.query
    cdef int gain = allocation_gain(index, cpu_percent, memory_percent)
    cdef double pod_skew = cpu_percent - memory_percent if index.nodes.has_skew else 0
    # With MostAllocated, the Pod would bring the mean usage of a higher bucket above 100 %. The 1 is there since ``gain`` is rounded up.
    cdef int first_bucket = min(SCORE_MAX + 1 - gain, <int> SCORE_MAX)
    cdef Py_ssize_t number
    cdef Cursor *cursor
    for number in range(ARRAYS_PER_KIND):
        cursor = &index.cursors[index.cursor_count]
        cursor.kind = kind
        cursor.bucket_array = &kind.bucket_arrays[number]
        cursor.lowest_bound = 1 + gain * query.allocation_weight
        if query.balance_count:
            cursor.lowest_bound += balance_bound(cursor.bucket_array, pod_skew, query.scores_change) * query.balance_weight
        cursor.bucket = first_bucket + 1
        descend(index, cursor)
        index.cursor_count += cursor.bucket != NO_BUCKET  # otherwise the next bucket array reuses this cursor


cdef inline void descend(ScoreIndex index, Cursor *cursor) noexcept nogil:
    """Move a cursor down to the next bucket in which the Pod may fit."""
    cdef int bucket = bucket_below(cursor.bucket_array, cursor.bucket)
    while bucket != NO_BUCKET and not may_fit(&cursor.bucket_array.buckets[bucket], cursor.kind):
        bucket = bucket_below(cursor.bucket_array, bucket)
    cursor.bucket = bucket
    cursor.upper_bound = 0 if bucket == NO_BUCKET else cursor.lowest_bound + bucket * index.query.allocation_weight


cdef inline int bucket_below(const BucketArray *bucket_array, int bucket) noexcept nogil:
    """Return the highest occupied bucket below a number, or NO_BUCKET."""
    cdef uint64_t lower = bucket_array.occupied[bucket >> 6] & ((<uint64_t> 1 << (bucket & 63)) - 1)
    if lower:
        return (bucket | 63) - leading_zeros(lower)
    if bucket >= 64 and bucket_array.occupied[0]:
        return 63 - leading_zeros(bucket_array.occupied[0])
    return NO_BUCKET


cdef inline bint may_fit(const Bucket *bucket, const NodeKind *kind) noexcept nogil:
    """Return False if the Pod surely fits on no node of a bucket."""
    cdef Py_ssize_t resource
    cdef bint has_room = True
    for resource in range(BOUNDED_RESOURCES):  # both numbers are 0 for a resource that the trace lacks
        has_room &= bucket.least_used[resource] <= kind.used_max[resource]
    return has_room


cdef bint score_buckets(ScoreIndex index, const uint64_t *allowed_B) noexcept nogil:
    """Score each bucket whose upper bound reaches the best total. Return False instead once that would cost more than a full pass."""
    cdef Cursor *cursor
    cdef Bucket *bucket
    while index.cursor_count:
        cursor = highest_cursor(index)
        if cursor.upper_bound < index.best_total:
            break
        bucket = &cursor.bucket_array.buckets[cursor.bucket]
        index.cost += BUCKET_COST + index.cursor_count + bucket.count * index.row_cost
        if index.cost > pass_cost(index):
            return False
        if cursor.bucket_array != &cursor.kind.bucket_arrays[<int> EMPTY]:
            score_bucket(index, cursor.kind, bucket, allowed_B)
        elif overlap(cursor.kind.empty_B, allowed_B, index.nodes.block_count):
            score_bucket(index, cursor.kind, bucket, NULL)
        descend(index, cursor)
    return True


cdef inline Cursor *highest_cursor(ScoreIndex index) noexcept nogil:
    cdef Py_ssize_t number
    cdef Py_ssize_t highest = 0
    cdef int64_t upper_bound = index.cursors[0].upper_bound
    for number in range(1, index.cursor_count):
        highest = number if index.cursors[number].upper_bound > upper_bound else highest
        upper_bound = max(upper_bound, index.cursors[number].upper_bound)
    return &index.cursors[highest]


cdef void score_bucket(ScoreIndex index, const NodeKind *kind, Bucket *bucket, const uint64_t *allowed_B) noexcept nogil:
    """Run the kernel on a bucket, and keep its best rows. ``allowed_B`` is NULL for the bucket that stands for the empty nodes."""
    cdef TermCopy copy
    cdef Py_ssize_t block
    cdef Py_ssize_t end = padded(bucket.count)
    cdef uint64_t fitting = 0
    for copy in index.terms[: index.term_count]:
        copy.term.allocatable = kind.allocatable + copy.resource * kind.size
        copy.term.unit = kind.unit + copy.resource * kind.size
        copy.term.used = bucket.used + copy.resource * bucket.capacity
        copy.term.free = bucket.free + copy.resource * bucket.capacity
    index.query.base = bucket.base
    index.kernels.totals(&index.query, &index.totals, 0, end)
    for block in range((end + BLOCK_ROWS - 1) // BLOCK_ROWS):
        fitting |= index.totals.fits[block]
        if index.totals.highest[block] >= index.best_total:
            keep_best(index, bucket, block, allowed_B)
    memset(index.totals.values, 0, end * sizeof(int32_t))  # the kernel takes the maximum of whole blocks, also beyond ``end``
    # When Pods are packed, all nodes of a bucket are often nearly full in one resource. Exact minima let later searches skip that bucket.
    if not fitting and bucket.has_lost_node:
        find_least_used(bucket, index.nodes.resource_count)
        index.cost += bucket.count


cdef inline void keep_best(ScoreIndex index, const Bucket *bucket, Py_ssize_t block, const uint64_t *allowed_B) noexcept nogil:
    """Add those nodes of a block to ``ties`` that reach the best total. A higher total replaces the earlier ties."""
    cdef const int32_t *totals = index.totals.values
    cdef Py_ssize_t offset
    cdef Py_ssize_t end = min((block + 1) * BLOCK_ROWS, <Py_ssize_t> bucket.count)
    index.cost += (end - block * BLOCK_ROWS) * COMPARISON_COST
    for offset in range(block * BLOCK_ROWS, end):
        if totals[offset] < index.best_total or (allowed_B != NULL and not has_row(allowed_B, bucket.rows[offset])):
            continue
        if totals[offset] > index.best_total:
            index.best_total = totals[offset]
            index.tie_count = 0
        index.ties[index.tie_count] = bucket.rows[offset] if allowed_B != NULL else ~bucket.rows[offset]
        index.tie_count += 1


cdef Py_ssize_t write_ties(ScoreIndex index, const uint64_t *allowed_B, uint64_t *best_B) noexcept nogil:
    """Write the rows that ``ties`` stands for to the set ``best_B``, and return their number."""
    cdef const uint64_t *empty_B = NULL
    cdef Py_ssize_t block
    cdef int32_t row
    clear_rows(best_B, index.nodes.block_count)
    for row in index.ties[: index.tie_count]:
        if row >= 0:
            add_row(best_B, row)
            continue
        empty_B = index.nodes.position_N[~row].kind.empty_B
        for block in range(index.nodes.block_count):
            best_B[block] |= empty_B[block] & allowed_B[block]
    return index.tie_count if empty_B == NULL else index.kernels.count_rows(best_B, index.nodes.block_count)
