# cython: nonecheck=False
# The checked build (``make debug``) turns ``nonecheck`` on, with which Cython refuses ``self.count += 1`` without the GIL.
"""Find the best nodes for a Pod without scoring all nodes.

A node's *total* is 1 plus its scores from NodeResourcesFit and NodeResourcesBalancedAllocation. The index sorts the nodes into groups, and
knows a *ceiling* for each, which no total there exceeds. The scheduler's vectorized loop (the *kernel*) scores the groups from the highest
ceiling down, until no other can reach the best total. So the result is that of a *full pass* over all nodes, ties included.

- Nodes of one *kind* have the same allocatable amounts, and allow the same Pods.
- A node's *skew* is its used percentage of cpu minus that of memory. A kind has one *ladder* for the nodes with a negative skew, one for
  the other used nodes, and one for the empty nodes, of which it scores only one.
- A ladder has a *rung* for each score that NodeResourcesFit would give a node without the Pod. The rungs are the groups (rungs.pxd).

For example, with the default scores, a Pod requests 15 % of a node's cpu and 6 % of its memory. That lowers the mean free percentage by
10.5, so a node of rung 70, whose mean is below 71, scores at most 60. The Pod also adds 9 to the skew. That can improve the balance where
the skew is negative, for a score of at most 77. Elsewhere it scores at most 73.

====  =========  ===========  ====  ======================  ==========
Node  Cpu used   Memory used  Rung  Ceiling                 Total
====  =========  ===========  ====  ======================  ==========
a     24 %       36 %         70    1 + 60 + 77 = 138       137
b     32 %       22 %         73    1 + 63 + 73 = 137       135
c     33 %       25 %         71    1 + 61 + 73 = 135       not scored
====  =========  ===========  ====  ======================  ==========

The search scores a, and then b, which might have tied with it. Node c cannot, and neither can any lower rung.

To use the index, call ``use_scores`` and ``add_nodes`` once, and ``note_change`` for each node that changes. For each Pod, ask ``accepts``,
and then ``search``. Both refuse if a full pass would be faster. They judge that by counting their work, and never read a clock.
tests/property/test_score_index.py compares the index with a full pass.

A *row* is the index of a node. Array suffixes give the dimensions: N rows, R resources, and B the blocks of 64 rows of a set of rows.
"""

cimport cython
from cpython.mem cimport PyMem_RawFree
from libc.math cimport fabs
from libc.stdint cimport int32_t, int64_t, uint64_t
from libc.string cimport memset

from kubesim._core.array_loop.rungs cimport CHECKED_MAX, Rung, append_node, find_least_used, remove_slot
from kubesim._core.scheduler.kernels cimport BLOCK_ROWS, CAPACITY_RATIO, ESTIMATE_PAIR, GROUP_ROWS, MOST_ALLOCATED, NO_ROOM, SCORE_MAX
from kubesim._core.scheduler.kernels cimport TERMS_MAX, Amounts, Kernels, Query, Term, init_totals, totals_bytes
from kubesim._core.scheduler.kernels cimport add_row, clear_rows, has_row, overlap, remove_row, set_bytes
from kubesim._core.scheduler.memory cimport allocate

cdef extern from *:
    int leading_zeros "__builtin_clzll"(unsigned long long) noexcept nogil

cdef enum:
    CPU, MEMORY  # the first two resources

cdef enum:
    NEGATIVE_SKEW, OTHER_SKEW, EMPTY  # the ladders of a kind

cdef enum:
    NO_RUNG = -1

cdef enum:  # estimated costs, of which 1 is about a nanosecond
    RUNG_COST = 50     # to score a rung, without its nodes
    SLOT_COST = 1      # to compare a node's total with the best
    CURSOR_COST = 15   # to begin with a ladder
    MOVE_COST = 50     # to move a node to another rung
    CHANGE_COST = 50   # for the caller, to update a cached total
    BLOCK_COST = 6     # for the caller, to find the best of a block's totals
    RETRY_SHARE = 32   # while searches cost too much, trying another may add one part in this many to the run
    MEAN_LENGTH = 16   # about how many searches ``mean_cost`` reflects

# A percentage is off by less than 1e-12, both here and in the scores. Each ceiling errs upwards by far more than that.
cdef double SLACK = 1e-7


@cython.final
@cython.no_gc
cdef class ScoreIndex:
    """The nodes of one run, sorted by their scores. A full pass is priced as one over ``pass_row_count`` rows."""

    def __cinit__(self, Py_ssize_t row_count, Py_ssize_t resource_count, Py_ssize_t pass_row_count):
        self.row_count = row_count
        self.resource_count = resource_count
        self.pass_row_count = pass_row_count
        self.block_count = (row_count + BLOCK_ROWS - 1) // BLOCK_ROWS
        self.is_mean_old = True
        self.memory = []
        self.place_N = <Place *> allocate(self.memory, row_count * sizeof(Place))
        self.stale_rows = <int32_t *> allocate(self.memory, row_count * sizeof(int32_t))
        self.ties = <int32_t *> allocate(self.memory, row_count * sizeof(int32_t))
        self.terms = <TermCopy *> allocate(self.memory, 3 * TERMS_MAX * sizeof(TermCopy))
        cdef Py_ssize_t size = self.block_count * BLOCK_ROWS
        init_totals(&self.totals, allocate(self.memory, totals_bytes(size)), size)

    def __dealloc__(self):
        cdef Kind *kind
        cdef Py_ssize_t ladder, rung
        for kind in self.kinds[: self.kind_count]:
            for ladder in range(LADDER_COUNT):
                for rung in range(RUNG_COUNT):
                    if kind.ladders[ladder].rungs[rung].used != NULL:
                        PyMem_RawFree(kind.ladders[ladder].rungs[rung].used)

    cdef void use_scores(self, int strategy, int64_t cpu_weight, int64_t memory_weight, bint has_skew) noexcept:
        """Set the strategy and the weights of NodeResourcesFit, and whether the balance score compares cpu with memory."""
        self.prefers_full = strategy == MOST_ALLOCATED
        self.has_skew = has_skew
        if strategy != CAPACITY_RATIO and cpu_weight + memory_weight:  # the curve of that strategy may have any shape
            self.cpu_weight = <double> cpu_weight / (cpu_weight + memory_weight)
            self.memory_weight = <double> memory_weight / (cpu_weight + memory_weight)

    cdef bint add_nodes(self, const Kernels *kernels, const Amounts *amounts_R, const int32_t *base_N, const uint64_t *classes_N) except -1:
        """Read the nodes from the arrays of the caller's queries. Return False if the index cannot serve these nodes and scores.

        ``classes_N`` has a bit for each class of Pods that may use a row.
        """
        cdef Py_ssize_t row
        self.kernels = kernels
        self.amounts_R = amounts_R
        self.base_N = base_N
        if not self.cpu_weight and not self.memory_weight:
            self.counts.no_linear_score += 1
            return False
        if not amounts_R[<int> CPU].is_on_all_nodes or not amounts_R[<int> MEMORY].is_on_all_nodes:
            self.counts.missing_resource += 1
            return False
        if not find_kinds(self, classes_N):
            self.counts.too_many_kinds += 1
            return False
        for row in range(self.row_count):
            self.note_change(row)
        return True

    cdef void note_change(self, Py_ssize_t row) noexcept nogil:
        """Record that a row's usage has changed. Only a search moves the node, so an index that is not asked costs little."""
        if not self.place_N[row].is_stale:
            self.place_N[row].is_stale = True
            self.stale_rows[self.stale_count] = row
            self.stale_count += 1

    cdef bint accepts(self, const Query *query, Py_ssize_t change_count) noexcept nogil:
        """Return whether a search is possible, and likely to be faster than updating ``change_count`` of the caller's cached totals."""
        cdef Py_ssize_t number
        for number in range(query.allocation_count):
            if resource_of(self, &query.allocation[number]) > MEMORY:  # the rungs say nothing about its score
                self.counts.other_resource += 1
                return False
        self.row_cost = 1 if query.method == ESTIMATE_PAIR else 2
        cdef int64_t other_cost = min(pass_cost(self), min(change_count, self.pass_row_count) * CHANGE_COST)
        other_cost += self.pass_row_count // BLOCK_ROWS * BLOCK_COST
        # After a pause, many nodes must be moved first. That is done once the searches would have saved as much.
        cdef int64_t price = self.stale_count * MOVE_COST
        cdef bint is_retry = self.mean_cost >= other_cost
        if is_retry:
            price += pass_cost(self)
        self.credit += max(other_cost - self.mean_cost, other_cost // RETRY_SHARE + 1)
        if self.credit < price:
            self.counts.too_costly += 1
            return False
        self.is_mean_old |= is_retry
        return True

    cdef Py_ssize_t search(self, const Query *query, const uint64_t *allowed_B, uint64_t classes, uint64_t *best_B) except -2 nogil:
        """Write the allowed rows with the highest total to ``best_B``, and return their number, or NO_ANSWER.

        ``accepts`` must have just accepted the query. No row is allowed that lacks the Pod's bit, ``classes``.
        """
        catch_up(self)
        begin_search(self, query, classes)
        cdef bint has_finished = score_rungs(self, allowed_B)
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
    index.mean_cost = cost if index.is_mean_old else (index.mean_cost * (MEAN_LENGTH - 1) + cost) // MEAN_LENGTH
    index.is_mean_old = False
    index.credit = 0


cdef inline Py_ssize_t resource_of(ScoreIndex index, const Term *term) noexcept nogil:
    """Return the resource of a term of the caller's query."""
    cdef Py_ssize_t resource = 0
    while index.amounts_R[resource].allocatable != term.allocatable:
        resource += 1
    return resource


# ---- the ceilings ----------------------------------------------------------------------------------------------------------------


cdef inline int rung_of(ScoreIndex index, double cpu_percent, double memory_percent) noexcept nogil:
    """Return the rung of a node with these used percentages. The node's mean is below that number plus 1, by more than SLACK."""
    cdef double mean = index.cpu_weight * cpu_percent + index.memory_weight * memory_percent
    return <int> ((mean if index.prefers_full else SCORE_MAX - mean) + 2 * SLACK)


cdef inline int allocation_gain(ScoreIndex index, double cpu_percent, double memory_percent) noexcept nogil:
    """Return the most by which a node's score of NodeResourcesFit exceeds its rung, for a Pod that requests these percentages."""
    cdef double mean = index.cpu_weight * cpu_percent + index.memory_weight * memory_percent
    cdef double change = mean if index.prefers_full else -mean
    # The score is at most floor(the node's mean + change). Adding SCORE_MAX makes the conversion round down.
    return <int> (SCORE_MAX + 1 - SLACK + change) - SCORE_MAX


cdef inline int balance_ceiling(const Ladder *ladder, double pod_skew, bint scores_change) noexcept nogil:
    """Return the highest score of NodeResourcesBalancedAllocation on a ladder.

    A node's balance is floor(100 - |skew| / 2). The score is the balance after the Pod, or floor((150 + after - before) / 2).
    Either is highest for the skew that the Pod's comes nearest to cancelling.
    """
    cdef double skew = min(max(-pod_skew, ladder.lowest_skew), ladder.highest_skew)
    if not scores_change:
        return <int> (SCORE_MAX - fabs(skew + pod_skew) / 2 + SLACK)
    # Rounding ``before`` down adds less than 1 to the difference.
    return <int> ((151 + (fabs(skew) - fabs(skew + pod_skew)) / 2) / 2 + SLACK)


# ---- a search --------------------------------------------------------------------------------------------------------------------


cdef void begin_search(ScoreIndex index, const Query *query, uint64_t classes) noexcept nogil:
    """Put a cursor on each ladder on which the Pod may fit."""
    cdef double request_R[CHECKED_MAX]
    cdef Py_ssize_t number
    cdef Kind *kind
    copy_query(index, query)
    memset(request_R, 0, sizeof(request_R))
    for number in range(query.fit_count):
        if index.terms[number].resource < CHECKED_MAX:
            request_R[index.terms[number].resource] = query.fit[number].request
    index.best_total = 1  # the lowest of a node on which the Pod fits
    index.tie_count = 0
    index.cursor_count = 0
    for kind in index.kinds[: index.kind_count]:
        if kind.classes & classes and set_used_max(index, kind, request_R):
            add_cursors(index, kind, request_R[<int> CPU] * kind.cpu_percent, request_R[<int> MEMORY] * kind.memory_percent)
    index.cost = index.kind_count * LADDER_COUNT * CURSOR_COST + index.block_count


cdef inline void copy_query(ScoreIndex index, const Query *query) noexcept nogil:
    """Copy what the kernel reads of a query. Its lists are mostly unused, and too long to copy whole."""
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


cdef inline bint set_used_max(ScoreIndex index, Kind *kind, const double *request_R) noexcept nogil:
    """Return False if the Pod would not even fit on an empty node of a kind."""
    cdef Py_ssize_t resource
    for resource in range(min(index.resource_count, <Py_ssize_t> CHECKED_MAX)):
        kind.used_max[resource] = kind.allocatable[resource * kind.size] - request_R[resource]
        if kind.used_max[resource] < 0:
            return False
    return True


cdef inline void add_cursors(ScoreIndex index, Kind *kind, double cpu_percent, double memory_percent) noexcept nogil:
    """Begin with the ladders of a kind, for a Pod that requests these percentages of its nodes."""
    cdef const Query *query = &index.query
    cdef int gain = allocation_gain(index, cpu_percent, memory_percent)
    cdef double pod_skew = cpu_percent - memory_percent if index.has_skew else 0
    # On a higher rung, the Pod would bring the mean above 100 %, so it cannot fit. ``gain`` is less than 1 too high.
    cdef int first_rung = min(SCORE_MAX + 1 - gain, <int> SCORE_MAX)
    cdef Py_ssize_t number
    cdef Cursor *cursor
    for number in range(LADDER_COUNT):
        cursor = &index.cursors[index.cursor_count]
        cursor.kind = kind
        cursor.ladder = &kind.ladders[number]
        cursor.lowest_ceiling = 1 + gain * query.allocation_weight
        if query.balance_count:
            cursor.lowest_ceiling += balance_ceiling(cursor.ladder, pod_skew, query.scores_change) * query.balance_weight
        cursor.rung = first_rung + 1
        descend(index, cursor)
        index.cursor_count += cursor.rung != NO_RUNG


cdef inline void descend(ScoreIndex index, Cursor *cursor) noexcept nogil:
    """Move a cursor down to the next rung on which the Pod may fit."""
    cdef int rung = rung_below(cursor.ladder, cursor.rung)
    while rung != NO_RUNG and not may_fit(&cursor.ladder.rungs[rung], cursor.kind):
        rung = rung_below(cursor.ladder, rung)
    cursor.rung = rung
    cursor.ceiling = 0 if rung == NO_RUNG else cursor.lowest_ceiling + rung * index.query.allocation_weight


cdef inline int rung_below(const Ladder *ladder, int rung) noexcept nogil:
    """Return the highest occupied rung below a number, or NO_RUNG."""
    cdef uint64_t lower = ladder.occupied[rung >> 6] & ((<uint64_t> 1 << (rung & 63)) - 1)
    if lower:
        return (rung | 63) - leading_zeros(lower)
    if rung >= 64 and ladder.occupied[0]:
        return 63 - leading_zeros(ladder.occupied[0])
    return NO_RUNG


cdef inline bint may_fit(const Rung *rung, const Kind *kind) noexcept nogil:
    cdef Py_ssize_t resource
    cdef bint has_room = True
    for resource in range(CHECKED_MAX):  # both numbers are 0 for a resource that the trace lacks
        has_room &= rung.least_used[resource] <= kind.used_max[resource]
    return has_room


cdef bint score_rungs(ScoreIndex index, const uint64_t *allowed_B) noexcept nogil:
    """Score each rung whose ceiling reaches the best total. Return False instead once that would cost more than a full pass."""
    cdef Cursor *cursor
    cdef Rung *rung
    while index.cursor_count:
        cursor = highest_cursor(index)
        if cursor.ceiling < index.best_total:
            break
        rung = &cursor.ladder.rungs[cursor.rung]
        index.cost += RUNG_COST + index.cursor_count + rung.count * index.row_cost
        if index.cost > pass_cost(index):
            return False
        if cursor.ladder != &cursor.kind.ladders[<int> EMPTY]:
            score_rung(index, cursor.kind, rung, allowed_B)
        elif overlap(cursor.kind.empty_B, allowed_B, index.block_count):
            score_rung(index, cursor.kind, rung, NULL)
        descend(index, cursor)
    return True


cdef inline Cursor *highest_cursor(ScoreIndex index) noexcept nogil:
    cdef Py_ssize_t number
    cdef Py_ssize_t highest = 0
    cdef int64_t ceiling = index.cursors[0].ceiling
    for number in range(1, index.cursor_count):
        highest = number if index.cursors[number].ceiling > ceiling else highest
        ceiling = max(ceiling, index.cursors[number].ceiling)
    return &index.cursors[highest]


cdef void score_rung(ScoreIndex index, const Kind *kind, Rung *rung, const uint64_t *allowed_B) noexcept nogil:
    """Run the kernel on a rung, and keep its best rows. ``allowed_B`` is NULL for the rung that stands for the empty nodes."""
    cdef TermCopy copy
    cdef Py_ssize_t block
    cdef Py_ssize_t end = padded(rung.count)
    cdef uint64_t fitting = 0
    for copy in index.terms[: index.term_count]:
        copy.term.allocatable = kind.allocatable + copy.resource * kind.size
        copy.term.unit = kind.unit + copy.resource * kind.size
        copy.term.used = rung.used + copy.resource * rung.capacity
        copy.term.free = rung.free + copy.resource * rung.capacity
    index.query.base = rung.base
    index.kernels.totals(&index.query, &index.totals, 0, end)
    for block in range((end + BLOCK_ROWS - 1) // BLOCK_ROWS):
        fitting |= index.totals.fits[block]
        if index.totals.highest[block] >= index.best_total:
            keep_best(index, rung, block, allowed_B)
    memset(index.totals.values, 0, end * sizeof(int32_t))  # the kernel finds the highest of whole blocks, also beyond ``end``
    # When Pods are packed, many rungs have only nodes that are nearly full in one resource. Later searches can then skip them.
    if not fitting and rung.has_lost_node:
        find_least_used(rung, index.resource_count)
        index.cost += rung.count


cdef inline void keep_best(ScoreIndex index, const Rung *rung, Py_ssize_t block, const uint64_t *allowed_B) noexcept nogil:
    """Add those slots of a block to ``ties`` that reach the best total. A higher total replaces the earlier ties."""
    cdef const int32_t *totals = index.totals.values
    cdef Py_ssize_t slot
    cdef Py_ssize_t end = min((block + 1) * BLOCK_ROWS, <Py_ssize_t> rung.count)
    index.cost += (end - block * BLOCK_ROWS) * SLOT_COST
    for slot in range(block * BLOCK_ROWS, end):
        if totals[slot] < index.best_total or (allowed_B != NULL and not has_row(allowed_B, rung.rows[slot])):
            continue
        if totals[slot] > index.best_total:
            index.best_total = totals[slot]
            index.tie_count = 0
        index.ties[index.tie_count] = rung.rows[slot] if allowed_B != NULL else ~rung.rows[slot]
        index.tie_count += 1


cdef Py_ssize_t write_ties(ScoreIndex index, const uint64_t *allowed_B, uint64_t *best_B) noexcept nogil:
    """Turn ``ties`` into a set, and return its size."""
    cdef const uint64_t *empty_B = NULL
    cdef Py_ssize_t block
    cdef int32_t row
    clear_rows(best_B, index.block_count)
    for row in index.ties[: index.tie_count]:
        if row >= 0:
            add_row(best_B, row)
            continue
        empty_B = index.place_N[~row].kind.empty_B
        for block in range(index.block_count):
            best_B[block] |= empty_B[block] & allowed_B[block]
    return index.tie_count if empty_B == NULL else index.kernels.count_rows(best_B, index.block_count)


# ---- the kinds -------------------------------------------------------------------------------------------------------------------


cdef bint find_kinds(ScoreIndex index, const uint64_t *classes_N) except -1:
    """Give each row its kind. Return False if there are too many."""
    cdef Py_ssize_t row, number
    cdef Kind *kind = NULL
    for row in range(index.row_count):
        if kind == NULL or not is_of_kind(index, row, classes_N[row], kind):  # neighbours are usually of one kind
            kind = kind_for(index, row, classes_N[row])
            if kind == NULL:
                return False
        index.place_N[row].kind = kind
        kind.size += 1
    for number in range(index.kind_count):
        fill_kind(index, index.kinds[number])
    return True


cdef inline bint is_of_kind(ScoreIndex index, Py_ssize_t row, uint64_t classes, const Kind *kind) noexcept:
    cdef Py_ssize_t resource
    for resource in range(index.resource_count):
        if index.amounts_R[resource].allocatable[row] != index.amounts_R[resource].allocatable[kind.first_row]:
            return False
    return classes == kind.classes


cdef Kind *kind_for(ScoreIndex index, Py_ssize_t row, uint64_t classes) except? NULL:
    """Return the kind of a row, which may be new; or NULL if there is no room for another."""
    cdef Kind *kind
    for kind in index.kinds[: index.kind_count]:
        if is_of_kind(index, row, classes, kind):
            return kind
    if index.kind_count == KINDS_MAX:
        return NULL
    kind = <Kind *> allocate(index.memory, sizeof(Kind))
    kind.first_row = row
    kind.classes = classes
    index.kinds[index.kind_count] = kind
    index.kind_count += 1
    return kind


cdef int fill_kind(ScoreIndex index, Kind *kind) except -1:
    cdef Py_ssize_t resource, slot
    kind.size = padded(kind.size)
    kind.empty_B = <uint64_t *> allocate(index.memory, set_bytes(index.block_count))
    kind.allocatable = <double *> allocate(index.memory, index.resource_count * kind.size * sizeof(double))
    kind.unit = <float *> allocate(index.memory, index.resource_count * kind.size * sizeof(float))
    for resource in range(index.resource_count):
        for slot in range(resource * kind.size, (resource + 1) * kind.size):
            kind.allocatable[slot] = index.amounts_R[resource].allocatable[kind.first_row]
            kind.unit[slot] = index.amounts_R[resource].unit[kind.first_row]
    kind.cpu_percent = 100 / index.amounts_R[<int> CPU].allocatable[kind.first_row]
    kind.memory_percent = 100 / index.amounts_R[<int> MEMORY].allocatable[kind.first_row]
    kind.ladders[<int> NEGATIVE_SKEW].lowest_skew = -100
    kind.ladders[<int> OTHER_SKEW].highest_skew = 100


cdef inline Py_ssize_t padded(size_t count) noexcept nogil:
    """The kernel works on whole groups of rows."""
    return (count + GROUP_ROWS - 1) // GROUP_ROWS * GROUP_ROWS


# ---- moving nodes ----------------------------------------------------------------------------------------------------------------


cdef int catch_up(ScoreIndex index) except -1 nogil:
    cdef int32_t row
    for row in index.stale_rows[: index.stale_count]:
        index.place_N[row].is_stale = False
        if index.place_N[row].ladder != NULL:
            take_out(index, row)
        if index.base_N[row] != NO_ROOM:
            put_in(index, row)
    index.stale_count = 0


cdef inline int put_in(ScoreIndex index, Py_ssize_t row) except -1 nogil:
    """Add a node to the rung that its usage calls for."""
    cdef Place *place = &index.place_N[row]
    cdef Kind *kind = place.kind
    cdef double cpu_percent = index.amounts_R[<int> CPU].real.used[row] * kind.cpu_percent
    cdef double memory_percent = index.amounts_R[<int> MEMORY].real.used[row] * kind.memory_percent
    place.rung = rung_of(index, cpu_percent, memory_percent)
    if is_empty(index, row):
        place.ladder = &kind.ladders[<int> EMPTY]
        add_row(kind.empty_B, row)
        kind.empty_count += 1
        if kind.empty_count > 1:  # the copy of the first stands for all
            return 0
    else:
        place.ladder = &kind.ladders[<int> OTHER_SKEW - (index.has_skew & (cpu_percent < memory_percent))]
    add_row(place.ladder.occupied, place.rung)
    place.slot = append_node(&place.ladder.rungs[place.rung], row, index.base_N[row], index.amounts_R, index.resource_count)


cdef inline bint is_empty(ScoreIndex index, Py_ssize_t row) noexcept nogil:
    cdef Py_ssize_t resource
    for resource in range(index.resource_count):
        if index.amounts_R[resource].real.used[row]:
            return False
    return True


cdef inline int take_out(ScoreIndex index, Py_ssize_t row) except -1 nogil:
    cdef Place *place = &index.place_N[row]
    cdef Ladder *ladder = place.ladder
    cdef Rung *rung = &ladder.rungs[place.rung]
    place.ladder = NULL
    if ladder == &place.kind.ladders[<int> EMPTY]:
        remove_row(place.kind.empty_B, row)
        place.kind.empty_count -= 1
        if place.kind.empty_count:
            return 0
        place.slot = 0
    else:
        index.place_N[rung.rows[rung.count - 1]].slot = place.slot
    remove_slot(rung, place.slot, index.resource_count)
    if not rung.count:
        remove_row(ladder.occupied, place.rung)
