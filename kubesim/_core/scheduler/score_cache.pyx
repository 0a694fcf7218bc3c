"""Score fewer rows (nodes) with a function that is marked with ``per_node``. The best rows are those that a ``Scorer`` would find.

The mark promises that a row's score depends only on that row and on the Pod's requests. Two shortcuts follow from it:

1. Empty rows of one *size*, with equal allocatable amounts, have equal scores. The first of them is scored, and is the *sample* of all.
2. A score holds until its row changes. So a request that recurs keeps its scores, and only the changed rows are scored again.

For example, rows 0 and 1 have Pods, and rows 2 to 999 are empty and of one size. A Pod's request is scored on rows 0, 1 and 2, and takes
row 2. The next Pod with that request is scored on rows 2 and 3.

Only the resources that the function has read count, for requests, sizes and emptiness. When it reads a further one, all is discarded.
From time to time an *audit* compares the scores with those of a plain call, to notice a false mark.

A set of rows has the suffix ``_B``, and a word for each block of 64 rows. An array in ``_N`` has an item for each row, and one in ``_K``
for each row of a set.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.math cimport INFINITY
from libc.stdint cimport int32_t, int64_t, uint64_t
from libc.string cimport memcmp, memcpy

from kubesim._core.scheduler.kernels cimport BLOCK_ROWS, add_row, clear_rows, copy_rows, has_row, remove_row, set_bytes, subtract, unite
from kubesim._core.scheduler.memory cimport allocate
from kubesim._core.scheduler.score_inputs cimport ScoreColumn, ScoreInputs, lowest_bit, take_row
from kubesim._core.scheduler.scorer cimport Scorer

cdef enum:
    NEW_REQUESTS_MAX = 256  # a request recurs if it comes again before so many new ones have; shrinks to 1
    KEPT_REQUESTS_MAX = 512  # shrinks to 1
    KEPT_SCORES_MAX = 4_000_000  # of all requests together, at 8 bytes each; shrinks to 1
    NO_SIZE = -1
    NOT_READ = -1


@cython.final
cdef class KeptScores:
    """The scores of one request."""

    cdef list memory
    cdef int64_t version       # that of the ``CachingScorer`` when ``known_B`` was last brought up to date
    cdef uint64_t *known_B     # the rows that have a score
    cdef double *scores_N
    cdef uint64_t *compared_B  # the rows that ``highest_B`` is of; 0 for a block in which a score has changed since
    cdef double *highest_B     # the highest score of those rows in each block

    def __cinit__(self, Py_ssize_t block_count):
        self.memory = []
        self.scores_N = <double *> allocate(self.memory, (BLOCK_ROWS + 1) * block_count * sizeof(double) + 2 * set_bytes(block_count))
        self.highest_B = self.scores_N + BLOCK_ROWS * block_count
        self.known_B = <uint64_t *> (self.highest_B + block_count)
        self.compared_B = self.known_B + block_count


cdef class CachingScorer(Scorer):
    """A ``Scorer`` with both shortcuts."""

    def __init__(self, score, ScoreInputs inputs not None):
        Scorer.__init__(self, score, inputs)
        cdef Py_ssize_t block_count = inputs.block_count
        cdef Py_ssize_t size = block_count * BLOCK_ROWS
        self.next_audit = 1
        self.column_count = NOT_READ
        self.size_N = <int32_t *> allocate(self.memory, size * sizeof(int32_t))
        self.empty_B = <uint64_t *> allocate(self.memory, (3 + SIZES_MAX) * set_bytes(block_count))
        self.distinct_B = self.empty_B + block_count
        self.scratch_B = self.distinct_B + block_count
        self.sized_SB = self.scratch_B + block_count
        self.kept_count_max = max(min(<Py_ssize_t> KEPT_REQUESTS_MAX, KEPT_SCORES_MAX // max(size, 1)), 1)

    cdef int note_change(self, Py_ssize_t row, bint is_resized) except -1:
        self.ring[self.version % RING_SIZE] = row
        self.version += 1
        if self.column_count != len(self.inputs.columns):  # the next choice finds all sizes again
            return 0
        if is_resized:
            set_size(self, row, size_of(self, row))
        note_usage(self, row)

    cdef int find_best(self, const uint64_t *rows_B, Py_ssize_t count, uint64_t *best_B) except -1:
        cdef KeptScores kept
        cdef Py_ssize_t distinct_count
        while True:
            if have_inputs_changed(self):
                discard_all(self)
            distinct_count = find_distinct_rows(self, rows_B)
            kept = kept_scores(self)
            if kept is None:
                scores_K = self.score_rows(self.distinct_B, distinct_count)
            else:
                score_changed_rows(self, kept)
            # The function may have read a further resource, in which a sample and its equals can differ.
            if not have_inputs_changed(self):
                break
        if kept is None:
            self.mark_best(scores_K, self.distinct_B, distinct_count, best_B)
        else:
            mark_best_kept(self, kept, best_B)
        add_equals_of_samples(self, rows_B, best_B)
        cdef bint is_audited = self.is_audit_due()
        if is_audited or self.reports_scores:
            set_assumed(self, self.unpack(scores_K, self.distinct_B, NULL) if kept is None else kept.scores_N, rows_B, count)
        if is_audited:
            self.compare_with_call(self.assumed_K, rows_B, count)

    cdef object score_rows(self, const uint64_t *rows_B, Py_ssize_t count):
        """Like ``call``, but a subclass may compute the scores in another way."""
        return self.call(rows_B, count)

    cdef bint is_audit_due(self) except -1:
        """Count a choice, and return whether to audit it."""
        self.choice_count += 1
        if self.choice_count < self.next_audit:
            return False
        self.next_audit = self.score.next_audit(self.choice_count)
        return True

    cdef int compare_with_call(self, assumed_K, const uint64_t *rows_B, Py_ssize_t count) except -1:
        """Raise PluginError unless a plain call gives some rows these scores, apart from rounding."""
        fresh_K = self.call(rows_B, count)
        if not memcmp(self.items_of(assumed_K, count), self.items_of(fresh_K, count), count * sizeof(double)):
            return 0
        if (assumed_K != fresh_K).any():  # they may differ only in the sign of a zero
            names = [self.inputs.table.names[row] for row in self.rows_of(rows_B)]
            self.score.check_mark(assumed_K, fresh_K, names, self.requests())
            self.has_seen_rounding = True

    cdef void forget_scores(self) noexcept:
        """Make the next choice begin without kept scores."""
        self.column_count = NOT_READ


cdef inline bint have_inputs_changed(CachingScorer scorer) except -1:
    """Return whether the function has read a further resource, or would now get a ``gpu_free`` of another width."""
    cdef ScoreInputs inputs = scorer.inputs
    if scorer.column_count != len(inputs.columns):
        return True
    if not scorer.gpu_width:
        scorer.gpu_width = inputs.gpu_count_max  # it stays 0 until the function reads ``gpu_free``
        return False
    return scorer.gpu_width != inputs.gpu_width()


cdef int discard_all(CachingScorer scorer) except -1:
    """Drop the kept scores, and find each row's size again."""
    cdef ScoreInputs inputs = scorer.inputs
    cdef Py_ssize_t row
    cdef Py_ssize_t size = NO_SIZE
    scorer.column_count = len(inputs.columns)
    scorer.gpu_width = inputs.gpu_count_max
    scorer.new_requests = set()
    scorer.kept_by_request = {}
    scorer.size_by_amounts = {}
    clear_rows(scorer.sized_SB, SIZES_MAX * inputs.block_count)
    for row in range(inputs.row_count):
        if not row or not has_size_of_previous(inputs, row):  # the nodes of a pool are neighbours, which spares most look-ups
            size = size_of(scorer, row)
        set_size(scorer, row, size)
        note_usage(scorer, row)


# ---- shortcut 1: one sample for the empty rows of a size -----------------------------------------------------------------------------


cdef inline bint has_size_of_previous(ScoreInputs inputs, Py_ssize_t row) except -1:
    for column in inputs.columns:
        if (<ScoreColumn> column).allocatable_N[row] != (<ScoreColumn> column).allocatable_N[row - 1]:
            return False
    return True


cdef Py_ssize_t size_of(CachingScorer scorer, Py_ssize_t row) except -2:
    """Return the number of a row's size, or NO_SIZE if there are too many."""
    cdef ScoreColumn column
    cdef tuple amounts = tuple([column.allocatable_N[row] for column in scorer.inputs.columns])
    if len(scorer.size_by_amounts) < SIZES_MAX:
        return scorer.size_by_amounts.setdefault(amounts, len(scorer.size_by_amounts))
    return scorer.size_by_amounts.get(amounts, NO_SIZE)


cdef inline uint64_t *rows_of_size(CachingScorer scorer, Py_ssize_t size) noexcept:
    return scorer.sized_SB + size * scorer.inputs.block_count


cdef inline void set_size(CachingScorer scorer, Py_ssize_t row, Py_ssize_t size) noexcept:
    if scorer.size_N[row] != NO_SIZE:
        remove_row(rows_of_size(scorer, scorer.size_N[row]), row)
    scorer.size_N[row] = size
    if size != NO_SIZE:
        add_row(rows_of_size(scorer, size), row)


cdef inline int note_usage(CachingScorer scorer, Py_ssize_t row) except -1:
    """Add a row to ``empty_B``, or remove it."""
    cdef bint is_empty = scorer.size_N[row] != NO_SIZE
    for column in scorer.inputs.columns:
        is_empty &= (<ScoreColumn> column).used_N[row] == 0
    if is_empty:
        add_row(scorer.empty_B, row)
    else:
        remove_row(scorer.empty_B, row)


cdef Py_ssize_t find_distinct_rows(CachingScorer scorer, const uint64_t *rows_B) noexcept:
    """Set ``distinct_B`` and ``samples`` for a set of rows. Return the size of ``distinct_B``."""
    cdef Py_ssize_t block, later, row
    cdef Py_ssize_t block_count = scorer.inputs.block_count
    cdef uint64_t *distinct_B = scorer.distinct_B
    cdef uint64_t *unsampled_B = scorer.scratch_B
    cdef const uint64_t *empty_B = scorer.empty_B
    cdef const uint64_t *equals_B
    for block in range(block_count):
        distinct_B[block] = rows_B[block] & ~empty_B[block]
        unsampled_B[block] = rows_B[block] & empty_B[block]
    scorer.sample_count = 0
    for block in range(block_count):
        while unsampled_B[block]:
            row = block * BLOCK_ROWS + lowest_bit(unsampled_B[block])
            add_row(distinct_B, row)
            scorer.samples[scorer.sample_count] = row
            scorer.sample_count += 1
            equals_B = rows_of_size(scorer, scorer.size_N[row])
            for later in range(block, block_count):
                unsampled_B[later] &= ~equals_B[later]
    return scorer.inputs.kernels.count_rows(distinct_B, block_count)


cdef void add_equals_of_samples(CachingScorer scorer, const uint64_t *rows_B, uint64_t *best_B) noexcept:
    """For each sample among the best rows, add those of ``rows_B`` that it stands for."""
    cdef Py_ssize_t block, row
    cdef const uint64_t *equals_B
    for row in scorer.samples[: scorer.sample_count]:
        if has_row(best_B, row):
            equals_B = rows_of_size(scorer, scorer.size_N[row])
            for block in range(scorer.inputs.block_count):
                best_B[block] |= rows_B[block] & scorer.empty_B[block] & equals_B[block]


# ---- shortcut 2: kept scores ---------------------------------------------------------------------------------------------------------


cdef bytes present_request(ScoreInputs inputs):
    cdef bytes request = PyBytes_FromStringAndSize(NULL, len(inputs.columns) * sizeof(double))
    cdef char *position = PyBytes_AS_STRING(request)
    cdef double amount
    for column in inputs.columns:
        amount = inputs.request(<ScoreColumn> column)
        memcpy(position, &amount, sizeof(double))
        position += sizeof(double)
    return request


cdef KeptScores kept_scores(CachingScorer scorer):
    """Return the scores of the present Pod's request, or None if it is new. Keeping those of requests that never recur would only cost."""
    cdef bytes request = present_request(scorer.inputs)
    cdef KeptScores kept = scorer.kept_by_request.get(request)
    if kept is not None:
        return kept
    if request not in scorer.new_requests:
        if len(scorer.new_requests) == NEW_REQUESTS_MAX:
            scorer.new_requests.clear()
        scorer.new_requests.add(request)
        return None
    scorer.new_requests.remove(request)
    if len(scorer.kept_by_request) < scorer.kept_count_max:
        kept = KeptScores(scorer.inputs.block_count)
    else:  # take over the memory of the oldest
        kept = scorer.kept_by_request.pop(next(iter(scorer.kept_by_request)))
        clear_rows(kept.known_B, scorer.inputs.block_count)
    scorer.kept_by_request[request] = kept
    return kept


cdef int score_changed_rows(CachingScorer scorer, KeptScores kept) except -1:
    """Call the function for those of ``distinct_B`` that have no valid score, if there are any."""
    cdef ScoreInputs inputs = scorer.inputs
    cdef uint64_t *unknown_B = scorer.scratch_B
    cdef int64_t change
    cdef Py_ssize_t block
    if scorer.version - kept.version > RING_SIZE:
        clear_rows(kept.known_B, inputs.block_count)
    else:
        for change in range(kept.version, scorer.version):
            remove_row(kept.known_B, scorer.ring[change % RING_SIZE])
    kept.version = scorer.version
    copy_rows(unknown_B, scorer.distinct_B, inputs.block_count)
    subtract(unknown_B, kept.known_B, inputs.block_count)
    cdef Py_ssize_t count = inputs.kernels.count_rows(unknown_B, inputs.block_count)
    if not count:
        return 0
    scores_K = scorer.score_rows(unknown_B, count)
    scorer.unpack(scores_K, unknown_B, kept.scores_N)
    unite(kept.known_B, unknown_B, inputs.block_count)
    for block in range(inputs.block_count):
        if unknown_B[block]:
            kept.compared_B[block] = 0


cdef void mark_best_kept(CachingScorer scorer, KeptScores kept, uint64_t *best_B) noexcept:
    """Write those of ``distinct_B`` with the highest kept score."""
    cdef ScoreInputs inputs = scorer.inputs
    cdef Py_ssize_t block
    cdef uint64_t rows
    cdef double highest = -INFINITY
    for block in range(inputs.block_count):
        rows = scorer.distinct_B[block]
        if not rows:
            continue
        if rows != kept.compared_B[block]:
            kept.compared_B[block] = rows
            kept.highest_B[block] = inputs.kernels.highest_in_block(kept.scores_N + block * BLOCK_ROWS, rows)
        highest = max(highest, kept.highest_B[block])
    for block in range(inputs.block_count):
        best_B[block] = scorer.distinct_B[block] if kept.highest_B[block] == highest else 0
    inputs.kernels.keep_at_least(best_B, kept.scores_N, highest, inputs.block_count)


# ---- both shortcuts ------------------------------------------------------------------------------------------------------------------


cdef int set_assumed(CachingScorer scorer, const double *scores_N, const uint64_t *rows_B, Py_ssize_t count) except -1:
    """Set ``assumed_K`` to the scores of all of ``rows_B``. ``scores_N`` has those of ``distinct_B``."""
    cdef Py_ssize_t sample_by_size[SIZES_MAX]
    cdef Py_ssize_t block, row
    cdef Py_ssize_t position = 0
    cdef uint64_t rows
    for row in scorer.samples[: scorer.sample_count]:
        sample_by_size[scorer.size_N[row]] = row
    cdef double *assumed
    scorer.assumed_K = scorer.inputs.arrays.empty(count, &assumed)
    for block in range(scorer.inputs.block_count):
        rows = rows_B[block]
        while rows:
            row = take_row(&rows, block)
            assumed[position] = scores_N[sample_by_size[scorer.size_N[row]] if has_row(scorer.empty_B, row) else row]
            position += 1
