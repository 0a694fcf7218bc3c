# cython: nonecheck=False
# The checked build turns ``nonecheck`` on, with which Cython refuses ``self.count += 1`` without the GIL.
"""The ``Scorer`` of a function that is marked with ``per_node``.

1. The first choice records the function, only to check the mark. If it compares nodes, the mark is ignored from then on.
2. In a ``WholeRun``, a later choice records it again, for its formula. That must give the bits of a plain call, or is dropped.
3. The formula then scores in place of the function, below the cache of the base class. The audits still call the function.
4. In the array loop, ``search`` answers most Pods from the tree, without the filter, the cache and the GIL.

If a Pod fails all guards, the function is recorded again. If a formula gives NaN, the function is called, and raises any error.
"""

cimport cython
from libc.math cimport isnan
from libc.stdint cimport int64_t, uint64_t

from kubesim._core.formula.programs cimport FORMULAS_MAX, Formula, Formulas
from kubesim._core.formula.structs cimport HAS_NAN
from kubesim._core.formula.tree_search cimport RunAmounts, TreeSearch
from kubesim._core.formula.turns cimport SHORT_TURN, TREE_ON_TRIAL, Turns, begin_turn, is_turn_of_tree
from kubesim._core.replay.buffers cimport memory_of
from kubesim._core.scheduler.score_cache cimport CachingScorer
from kubesim._core.scheduler.score_inputs cimport ScoreInputs
from kubesim._core.scheduler.scorer cimport NOT_SEARCHED, Scorer

PLAIN_CHOICE_COUNT = 32  # before the first formula. Empty nodes are too much alike to test it on; shrinks to 1

cdef enum:
    DOUBTS_MAX = 64  # formulas are given up if they leave more Pods than this to the function, and more than a quarter
    VISIT_COST = 40  # estimated nanoseconds, apart from the scores
    TIE_COST = 2
    PACKING_COST = 1  # of a row outside the tree


@cython.final
cdef class MarkedScorer(CachingScorer):
    """Chooses among a plain call, the cache, a formula and the tree."""

    cdef object run              # the ``WholeRun`` that ``formulas`` have scores for; None while they only have guards
    cdef Formulas formulas       # None if no further Pod needs any
    cdef const Formula *formula  # scores the present Pod, or is NULL
    cdef bint compares_nodes
    cdef int64_t *formula_count  # in the ``ScoreFunction``
    cdef int64_t doubt_count     # how often a formula has given NaN where the function has not
    cdef RunAmounts amounts      # these two are None unless the host is the array loop
    cdef TreeSearch tree
    cdef Turns turns
    cdef double work             # the estimated cost of all that the formulas have scored

    def __init__(self, score, ScoreInputs inputs not None):
        CachingScorer.__init__(self, score, inputs)
        self.compares_nodes = score.compares_nodes
        self.formula_count = <int64_t *> memory_of(score.formula_counts, sizeof(int64_t))
        self.formulas = Formulas(inputs)

    cdef int find_best(self, const uint64_t *rows_B, Py_ssize_t count, uint64_t *best_B) except -1:
        self.formula = NULL
        if not self.compares_nodes:
            self.find_formula(rows_B, count)
        if self.compares_nodes:
            Scorer.find_best(self, rows_B, count, best_B)
            if self.is_audit_due():  # a function that keeps state is still refused
                self.last_scores = self.last_scores.copy()
                self.compare_with_call(self.last_scores, rows_B, count)
            return 0
        self.has_seen_rounding = False
        CachingScorer.find_best(self, rows_B, count, best_B)
        if self.formula != NULL and self.has_seen_rounding:
            self.give_up("its formula rounds otherwise than a plain call")
            CachingScorer.find_best(self, rows_B, count, best_B)
        self.formula_count[0] += self.formula != NULL

    cdef object score_rows(self, const uint64_t *rows_B, Py_ssize_t count):
        if self.formula == NULL:
            return self.call(rows_B, count)
        scores_K = self.formulas.scores(self.formula, rows_B, count)
        self.highest = self.inputs.kernels.highest_packed(self.items_of(scores_K, count), count)
        self.work += count * (self.formula.row_cost + PACKING_COST)
        if not isnan(self.highest):
            self.scored_count += count
            return scores_K
        self.formula = NULL
        self.doubt_count += 1
        return self.call(rows_B, count)

    # ---- recording -----------------------------------------------------------------------------------------------------------

    cdef int find_formula(self, const uint64_t *rows_B, Py_ssize_t count) except -1:
        """Set ``formula`` for the present Pod, for which the function may have to be recorded."""
        run = self.score.run
        if run is not self.run and self.choice_count >= PLAIN_CHOICE_COUNT:
            self.begin_again(run)
        if self.formulas is None:
            return 0
        if self.run is None and not self.formulas.count and self.score.is_checked:
            self.formulas = None
            return 0
        if self.doubt_count > max(<int64_t> DOUBTS_MAX, self.choice_count // 4):
            return self.give_up("integers above 2**53, or a division by a zero of either sign")
        if self.formulas.gpu_width and self.formulas.gpu_width != self.inputs.gpu_width():
            self.begin_again(self.run)
        cdef const Formula *formula = self.formulas.for_present_pod()
        if formula == NULL and self.formulas.count < FORMULAS_MAX:
            formula = self.record(rows_B, count)
        elif formula == NULL and self.run is not None:
            self.score.no_formula_reason = f"more than {FORMULAS_MAX} branches on the Pod's requests"
        if formula != NULL and formula.has_score:
            self.formula = formula

    cdef int begin_again(self, run) except -1:
        """Drop all formulas, and record new ones for a ``WholeRun``. With None, the recordings only check the mark."""
        self.drop_formulas()
        self.run = run
        self.formulas = Formulas(self.inputs)
        self.amounts = None if run is None or run.used_NC is None else RunAmounts(run, self.inputs)

    cdef const Formula *record(self, const uint64_t *rows_B, Py_ssize_t count) except? NULL:
        """Add the guard of the present Pod, if possible with a score, and return that formula."""
        recording = self.pass_arguments(self.score.record, rows_B, count)
        self.compares_nodes = recording.compares_nodes
        if self.run is not None and recording.refusal:
            self.score.no_formula_reason = recording.refusal
        cdef bint has_score = self.run is not None and not recording.refusal
        cdef bint may_need_recordings = has_score or recording.has_branch or self.formulas.count
        if self.compares_nodes or not may_need_recordings:
            self.drop_formulas()
            return NULL
        if has_score and recording.reads_single_gpus():
            self.drop_tree()  # boxes around single GPUs would rule out little
            self.amounts = None
        try:
            self.formulas.add(recording, has_score, None if self.amounts is None else self.amounts.range_of)
        except NotImplementedError as error:
            self.give_up(str(error))
            return NULL
        cdef const Formula *formula = self.formulas.for_present_pod()
        if not has_score or formula == NULL:
            return formula
        if not self.equals_call(formula, rows_B, count):
            self.give_up("its formula gives other scores than a plain call")
            return NULL
        self.offer_tree()
        return formula

    cdef bint equals_call(self, const Formula *formula, const uint64_t *rows_B, Py_ssize_t count) except -1:
        """Return whether a formula gives some rows the function's scores. NaN passes too, since it leaves a row to the function."""
        scores_K = self.formulas.scores(formula, rows_B, count)
        is_nan_K = scores_K != scores_K
        return ((scores_K == self.call(rows_B, count)) | is_nan_K).all()

    cdef int give_up(self, str reason) except -1:
        """Call the function for the rest of the run."""
        self.score.no_formula_reason = reason
        self.drop_formulas()
        self.forget_scores()

    cdef int drop_formulas(self) except -1:
        self.drop_tree()
        self.formula = NULL
        self.formulas = None

    # ---- the tree ------------------------------------------------------------------------------------------------------------

    cdef int offer_tree(self) except -1:
        """Let ``search`` answer, after a formula was added."""
        cdef bint has_all_fields = self.tree is not None and self.tree.boxes.scored_field_count == len(self.formulas.fields)
        if self.amounts is None or has_all_fields:
            return 0
        self.drop_tree()
        self.tree = TreeSearch(self.formulas, self.amounts)
        self.turns = Turns(TREE_ON_TRIAL, SHORT_TURN, self.work, 0)
        self.can_search = True

    cdef int drop_tree(self) except -1:
        self.can_search = False
        self.follows_rows = False
        self.tree = None

    cdef int move_row(self, Py_ssize_t row) except -1 nogil:
        self.tree.move(row)

    cdef Py_ssize_t search(self, const double *request_C, const uint64_t *allowed_B, uint64_t *best_B, Py_ssize_t *row) except -2 nogil:
        if not self.take_turn() or self.choice_count + 1 >= self.next_audit:
            return NOT_SEARCHED
        cdef const Formula *formula = self.formulas.for_requests(request_C)
        if formula == NULL or not formula.has_score:
            return NOT_SEARCHED
        self.follows_rows = self.tree.prepare()
        self.can_search = self.follows_rows
        if not self.can_search:
            return NOT_SEARCHED
        cdef Py_ssize_t count = self.tree.find(formula, request_C, allowed_B, best_B, row)
        self.count_work(formula)
        if count == HAS_NAN:
            return NOT_SEARCHED
        self.choice_count += count > 0
        self.formula_count[0] += count > 0
        return count

    cdef inline bint take_turn(self) noexcept nogil:
        """Count a Pod, and return whether the tree is to answer it."""
        if not self.turns.pods_left:
            begin_turn(&self.turns, self.work, self.tree.row_count)
        self.turns.pods_left -= 1
        if is_turn_of_tree(&self.turns):
            return True
        self.tree.is_built = False
        self.follows_rows = False
        return False

    cdef inline void count_work(self, const Formula *formula) noexcept nogil:
        self.work += VISIT_COST * self.tree.search.visit_count + TIE_COST * self.tree.search.tied_count
        self.work += formula.row_cost * self.tree.search.scored_count
        self.scored_count += self.tree.search.scored_count
        self.tree.search.visit_count = 0
        self.tree.search.tied_count = 0
        self.tree.search.scored_count = 0
