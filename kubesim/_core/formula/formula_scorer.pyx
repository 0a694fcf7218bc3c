# cython: nonecheck=False
# The checked build turns ``nonecheck`` on, with which Cython refuses ``self.count += 1`` without the GIL.
"""The ``Scorer`` of every user's function. ``ScoreFunction`` (kubesim/scheduler/framework) says what is recorded.

1. The function is called for the first choices, and then recorded. The formula must give the bits of one more call, or is dropped.
2. The formula then scores in place of the function, for as long as its guards hold. Unless it compares nodes, it runs below the cache
   of the base class.
3. In the array loop, ``search`` answers most Pods from the tree, without the filter, the cache and the GIL.

If a Pod takes a new path, the function is recorded again. If a formula gives NaN, the function is called, and raises any error.
What relies on the mark ``per_node`` is audited: the cache of a function without a formula, and a formula that is not proven.
"""

cimport cython
from libc.math cimport isnan
from libc.stdint cimport int64_t, uint64_t

from kubesim._core.formula.node_formulas cimport NodeFormulas
from kubesim._core.formula.pacing cimport Pacing
from kubesim._core.formula.programs cimport FORMULAS_MAX, Formula
from kubesim._core.formula.structs cimport HAS_NAN
from kubesim._core.formula.tree_search cimport RunAmounts, TreeSearch
from kubesim._core.formula.turns cimport SHORT_TURN, TREE_ON_TRIAL, Turns, begin_turn, is_turn_of_tree
from kubesim._core.scheduler.kernels cimport copy_rows
from kubesim._core.scheduler.score_cache cimport CachingScorer
from kubesim._core.scheduler.score_inputs cimport ScoreInputs
from kubesim._core.scheduler.scorer cimport NOT_SEARCHED, Scorer

cdef extern from "Python.h":
    bint PyGILState_Check() nogil

cdef enum:
    UNWATCHED_SEARCHES_MAX = 64  # see ``guards_hold``; shrinks to 2
    VISIT_COST = 40  # estimated nanoseconds, apart from the scores
    TIE_COST = 2
    PACKING_COST = 1  # of a row outside the tree


class InDoubt(Exception):
    """A formula has given NaN."""


@cython.final
cdef class FormulaScorer(CachingScorer):
    """Chooses among a plain call, the cache, a formula and the tree."""

    cdef Pacing pacing           # that of the ``ScoreFunction``
    cdef bint is_marked
    cdef bint trusts_mark        # whether the function has the mark, and is not known to compare nodes
    cdef int64_t varied_use      # from this use on, the nodes differ enough to test a formula on
    cdef NodeFormulas formulas   # None during a pause
    cdef const Formula *formula  # scores the present Pod, or is NULL
    cdef RunAmounts amounts      # these two are None unless the host is the array loop
    cdef TreeSearch tree
    cdef Turns turns
    cdef double work             # the estimated cost of all that the formulas have scored
    cdef int unwatched_searches  # how many may follow without a check of the guards

    def __init__(self, score, ScoreInputs inputs not None):
        CachingScorer.__init__(self, score, inputs)
        self.pacing = score.pacing
        self.is_marked = score.is_per_node
        self.varied_use = score.plain_choice_count + 1

    cdef int find_best(self, const uint64_t *rows_B, Py_ssize_t count, uint64_t *best_B) except -1:
        self.unwatched_searches = 0
        cdef bint is_new = self.find_formula(rows_B, count)
        cdef int64_t use = self.pacing.use_count
        if self.formula == NULL:
            return self.choose_by_calls(rows_B, count, best_B)
        # A marked function is recorded at the first choice, when the nodes are still alike.
        if is_new or use == self.varied_use or (use < self.varied_use and not self.formula.is_proven):
            return self.test_formula(rows_B, count, best_B)
        try:
            self.choose_by_formula(rows_B, count, best_B)
        except InDoubt:
            self.formula = NULL
        if self.formula != NULL:
            self.pacing.formula_count += 1
            return 0
        if self.formulas is not None and self.pacing.note_doubt():
            self.score.note_many_doubts()
            self.drop_formulas()
        Scorer.find_best(self, rows_B, count, best_B)

    cdef int choose_by_calls(self, const uint64_t *rows_B, Py_ssize_t count, uint64_t *best_B) except -1:
        if self.trusts_mark:
            return CachingScorer.find_best(self, rows_B, count, best_B)
        Scorer.find_best(self, rows_B, count, best_B)
        if self.is_marked and self.is_audit_due():  # a function that keeps state is still refused
            self.last_scores = self.last_scores.copy()
            self.compare_with_call(self.last_scores, rows_B, count)

    cdef int choose_by_formula(self, const uint64_t *rows_B, Py_ssize_t count, uint64_t *best_B) except -1:
        """Raises InDoubt."""
        if self.formula.compares:
            self.last_scores = self.score_rows(rows_B, count)
            copy_rows(self.last_B, rows_B, self.inputs.block_count)
            return self.mark_best(self.last_scores, rows_B, count, best_B)
        self.has_seen_rounding = False
        CachingScorer.find_best(self, rows_B, count, best_B)
        if self.has_seen_rounding:
            self.give_up("its formula rounds otherwise than a plain call")

    cdef int test_formula(self, const uint64_t *rows_B, Py_ssize_t count, uint64_t *best_B) except -1:
        """Choose by a plain call, and drop the formula if it gives other scores. NaN passes, since it leaves a row to the function."""
        scores_K = self.formulas.scores(self.formula, rows_B, count)
        Scorer.find_best(self, rows_B, count, best_B)
        if not ((scores_K == self.last_scores) | (scores_K != scores_K)).all():
            self.give_up("its formula gives other scores than a plain call")

    cdef object score_rows(self, const uint64_t *rows_B, Py_ssize_t count):
        if self.formula == NULL:
            return self.call(rows_B, count)
        scores_K = self.formulas.scores(self.formula, rows_B, count)
        self.highest = self.inputs.kernels.highest_packed(self.items_of(scores_K, count), count)
        self.work += count * (self.formula.row_cost + PACKING_COST)
        if isnan(self.highest):
            raise InDoubt
        self.scored_count += count
        return scores_K

    cdef bint is_audit_due(self) except -1:
        return (self.formula == NULL or not self.formula.is_proven) and CachingScorer.is_audit_due(self)

    # ---- recording -----------------------------------------------------------------------------------------------------------

    cdef bint find_formula(self, const uint64_t *rows_B, Py_ssize_t count) except -1:
        """Set ``formula`` for the present Pod. Return whether the function was recorded for that."""
        self.formula = NULL
        if self.formulas is not None and not self.formulas.guards.hold():
            self.pacing.note_change()
            self.score.note_change()
            self.drop_formulas()
        self.pacing.use_count += 1
        if self.pacing.use_count <= self.pacing.paused_until:
            return False
        if self.formulas is None or (self.formulas.gpu_width and self.formulas.gpu_width != self.inputs.gpu_width()):
            self.begin_again()
        elif self.pacing.use_count == self.varied_use and self.score.begin_second_try():
            self.begin_again()
        cdef const Formula *formula = self.formulas.for_present_pod(rows_B, count)
        cdef bint is_new = formula == NULL and self.formulas.count < FORMULAS_MAX
        if is_new:
            formula = self.record(rows_B, count)
        elif formula == NULL:
            self.score.no_formula_reason = f"more than {FORMULAS_MAX} branches"
        if formula != NULL and formula.has_score:
            self.formula = formula
        return is_new

    cdef int begin_again(self) except -1:
        run = self.score.run
        self.drop_formulas()
        self.formulas = NodeFormulas(self.inputs)
        self.amounts = None if run is None or run.used_NC is None else RunAmounts(run, self.inputs)

    cdef const Formula *record(self, const uint64_t *rows_B, Py_ssize_t count) except? NULL:
        """Add the path condition of the present Pod, if possible with a score, and return that formula."""
        recording = self.pass_arguments(self.score.record, rows_B, count)
        self.trusts_mark = self.is_marked and not self.score.compares_nodes
        if recording.score is not None and (recording.compares() or recording.reads_single_gpus()):
            self.drop_tree()  # boxes around single GPUs would rule out little
            self.amounts = None
        try:
            self.formulas.add(recording, None if self.amounts is None else self.amounts.range_of)
        except NotImplementedError as error:
            self.give_up(str(error))
            return NULL
        if recording.score is not None:
            self.offer_tree()
        return self.formulas.for_present_pod(rows_B, count)

    cdef int give_up(self, str reason) except -1:
        self.score.give_up(reason)
        self.drop_formulas()

    cdef int drop_formulas(self) except -1:
        self.drop_tree()
        self.forget_scores()
        self.trusts_mark = False  # until a recording has checked it again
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
        if self.pacing.use_count < self.varied_use or not self.take_turn() or not self.guards_hold():
            return NOT_SEARCHED
        cdef const Formula *formula = self.formulas.for_requests(request_C)
        if formula == NULL or not formula.has_score or (not formula.is_proven and self.choice_count + 1 >= self.next_audit):
            return NOT_SEARCHED
        self.follows_rows = self.tree.prepare()
        self.can_search = self.follows_rows
        if not self.can_search:
            return NOT_SEARCHED
        cdef Py_ssize_t count = self.tree.find(formula, request_C, allowed_B, best_B, row)
        self.count_work(formula)
        if count == HAS_NAN:
            return NOT_SEARCHED
        if count > 0:
            self.choice_count += not formula.is_proven
            self.pacing.use_count += 1
            self.pacing.formula_count += 1
        return count

    cdef inline bint guards_hold(self) except -1 nogil:
        """Check the guards, unless this thread has run no Python code since the last check.

        A loop that has released the GIL calls nothing of the user's but the score. Then only a signal handler or another thread can
        make a guard fail, and neither can know which choice that precedes.
        """
        if self.unwatched_searches and not PyGILState_Check():
            self.unwatched_searches -= 1
            return True
        with gil:
            self.unwatched_searches = UNWATCHED_SEARCHES_MAX if self.formulas.guards.hold() else 0
        return self.unwatched_searches > 0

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
