"""``Recording`` has what one call of a function with symbols has shown."""

import sys
from collections.abc import Iterable, Sequence
from functools import partial, reduce
from math import inf, nan
from pathlib import PurePath
from traceback import walk_stack, walk_tb
from types import FrameType
from typing import Any, NoReturn
from weakref import ref

from kubesim._core.formula.guards import Guards
from kubesim.scheduler.framework.formulas.terms import Graph, Term
from kubesim.scheduler.framework.formulas.upper_bounds import RangeOf, upper_bound_of

EXACT_MAX = 2.0**53  # floats have all integers below it
# The result of these is infinite or NaN if one of so many first arguments is.
SHOWN_ARGUMENT_COUNTS = {"add": 2, "subtract": 2, "multiply": 2, "divide": 1, "negative": 1, "absolute": 1, "sqrt": 1, "spread": 1}
LIBRARIES = ("kubesim.scheduler.", "kubesim.studies.", "kubesim._core.", "numpy.")


class NotRecorded(Exception):
    """An operation has no term. The argument names it for users."""


class PlainWrite:
    """A write of a symbol's values to a plain array, by ``+=`` or ``out=``. It returns a new symbol, which has the terms.

    The array itself has no terms, so whatever the function computes from it later would be mistaken for a constant. ``total += symbol`` is
    safe, because it binds the name to the new symbol. That case is recognised by the array being freed before the symbol.
    """

    def __init__(self, array: Any, symbol: object) -> None:
        self._is_view = array.base is not None
        self._freed: list[ref[Any]] = []  # a callback in Python could swallow the exception of a signal handler
        self._array = ref(array, self._freed.append)
        self._symbol = ref(symbol, self._freed.append)

    def is_replaced(self) -> bool:
        """Return whether the symbol has taken the place of the array."""
        return not self._is_view and bool(self._freed) and self._freed[0] is self._array


class Recording:
    """One call with ``node_count`` nodes.

    A branch on the Pod's requests adds to the *path condition*, and the formula serves only the Pods for which that is true. A branch on a
    reduction over the nodes adds to the *late condition*. Where floats may not give numpy's result, as for a very large integer, or where
    numpy may warn, a node is in *doubt*. Its score is then NaN, for which the function is called.

    Attributes:
        is_isolated: Whether the call is that of a copy (isolation.py), and ends at a refusal. Otherwise it continues, to check a mark.
        guards: What the copy has read from outside.
        score: The formula's result, or None if there is no formula.
        leading: The first key of a rank that returns a pair, or None.
        refusal: Why there is no formula, or "".
        compares_nodes: Whether a refusal has shown that a node's score depends on other nodes, or on its position.
        watches_warnings: Whether a value for which numpy may warn is a doubt.
        has_branch: Whether Pods that do not meet the path condition may run other code.
        has_constant_answer: Whether a plugin's method has returned something that depends only on its path, such as a reason.
        has_leaked: Whether the function has got real values of the nodes, whose use cannot be followed.
        is_over: Whether the call has ended. A symbol that the function has kept then acts as its real value.
    """

    def __init__(self, node_count: int, is_isolated: bool) -> None:
        self.node_count = node_count
        self.is_isolated = is_isolated
        self.guards = Guards()
        self.graph = Graph()
        self.path_condition = self.late_condition = self.graph.true
        self.unknown = self.graph("field", detail=("unknown", None))  # the term of each array after a refusal
        self.score: Term | None = None
        self.leading: Term | None = None
        self.refusal = ""
        self.watches_warnings = False
        self.may_warn: set[Term] = set()  # numpy warns only if one of these is not finite
        self.compares_nodes = False
        self.has_branch = False
        self.has_constant_answer = False
        self.has_leaked = False
        self.is_over = False
        self.plain_writes: list[PlainWrite] = []
        self.first_addends: list[object] = []  # the symbols with which a ``sum`` of floats has begun
        self._answer = self.graph.zero  # the score without the doubts of ``may_warn``
        self._doubt = self.graph.false
        self._largest_integer: Term | None = None

    def refuse(self, cause: str) -> None:
        """Give up the formula. The first cause counts."""
        if not self.refusal and not self.is_over:
            self.refusal = cause + _place_in_function()
        if self.is_isolated and not self.is_over:
            raise NotRecorded(self.refusal)

    def stop(self, cause: str) -> NoReturn:
        """Give up the formula, and end the call."""
        self.refuse(cause)
        raise NotRecorded(cause)

    def note_comparison(self, cause: str) -> None:
        """Give up the formula. The function breaks the promise of ``per_node``, so its scores must not be cached either."""
        if self.is_isolated:
            self.refuse(f"it compares nodes by {cause}")
        elif not self.compares_nodes and not self.is_over:
            self.compares_nodes = True
            self.refusal = f"it compares nodes by {cause}{_place_in_function()}"

    def note_warning(self, _kind: str, _flags: int) -> None:
        """Take the place of numpy's warnings in the call of a copy. An operation on constants has no term that could be watched."""
        modules = (frame.f_globals.get("__name__", "") for frame, _ in walk_stack(sys._getframe(1)))
        caller = next(module for module in modules if not module.startswith("numpy."))
        if self.watches_warnings and not caller.startswith(LIBRARIES):
            self.refuse("a warning of numpy's")

    def may_read_written_array(self) -> bool:
        """Return whether a plain array may have been computed from the nodes, by way of a ``PlainWrite``."""
        return not all(write.is_replaced() for write in self.plain_writes)

    def require(self, condition: Term) -> None:
        """Add a boolean to the path condition, or to the late condition."""
        if condition.compares:
            self.late_condition = self.graph.both(self.late_condition, condition)
        else:
            self.path_condition = self.graph.both(self.path_condition, condition)

    def require_finite(self, term: Term) -> None:
        """Add to the path condition that a scalar is finite."""
        self.require(self.graph("less", self.graph("absolute", term), self.graph.constant(inf)))

    def doubt(self, condition: Term) -> None:
        """Leave the nodes for which a boolean is true to the function."""
        self._doubt = self.graph.either(self._doubt, condition)

    def doubt_unless_exact(self, integer: Term) -> None:
        """Doubt the nodes for which an integer is too large for a float, or is NaN, as after a division by 0."""
        if not integer.magnitude_max < EXACT_MAX:
            magnitude = self.graph("absolute", integer)
            self._largest_integer = magnitude if self._largest_integer is None else self.graph("maximum", self._largest_integer, magnitude)

    def reads_single_gpus(self) -> bool:
        """Return whether the score depends on ``gpu_free``."""
        assert self.score is not None
        return any(term.name == "field" and term.detail[0] == "gpu_free" for term in self.graph.needed_for(self.score))

    def compares(self) -> bool:
        """Return whether the formula needs all nodes."""
        return any(term is not None and term.compares for term in (self.late_condition, self.score, self.leading))

    def score_and_upper_bound(self, range_of: RangeOf) -> tuple[Term, Term]:
        """Return the score without the tests that some ranges make needless, and the formula for the highest score in a box of nodes."""
        upper_bound, watched = upper_bound_of(self.graph, self._answer, self._watched_terms(), range_of)
        return self._score_watching(watched), upper_bound

    def set_answer(self, terms: Sequence[Term]) -> None:
        """Complete the formula with what the function has returned: one array, or the two of a rank."""
        graph = self.graph
        answer = terms[-1]
        in_doubt = graph.constant(nan)
        if self._largest_integer is not None:
            is_exact = graph("less", self._largest_integer, graph.constant(EXACT_MAX))
            answer = graph.where(is_exact, answer, in_doubt)
        self._answer = graph.where(self._doubt, in_doubt, answer)
        self.score = self._score_watching(self._watched_terms())
        self.leading = graph.spread(terms[0]) if len(terms) > 1 else None

    def _watched_terms(self) -> list[Term]:
        """Return those of ``may_warn`` whose infinity would not show in another."""
        watched = []
        shown: set[Term] = set()
        for term in reversed(self.graph.terms.values()) if self.may_warn else ():
            if term in self.may_warn and term not in shown:
                watched.append(term)
            if term in self.may_warn or term in shown:
                shown.update(term.arguments[: SHOWN_ARGUMENT_COUNTS.get(term.name, 0)])
        return watched

    def _score_watching(self, terms: Sequence[Term]) -> Term:
        """Return the answer, or NaN where one of some terms is not finite. ``x - x`` is 0 for any other x."""
        graph = self.graph
        if not terms:
            return graph.spread(self._answer)
        total = reduce(partial(graph, "add"), sorted(terms, key=lambda term: not term.is_scalar))
        return graph.spread(graph("add", self._answer, graph("subtract", total, total)))


def _place_in_function() -> str:
    """Return the line of the user's code that runs now, or "" if the function has returned."""
    return _first_place(walk_stack(sys._getframe()))


def place_of(error: Exception) -> str:
    """Return the line of the user's code at which an error was raised, or ""."""
    return _first_place(reversed(list(walk_tb(error.__traceback__))))


def _first_place(frames: Iterable[tuple[FrameType, int]]) -> str:
    for frame, line_number in frames:
        module = frame.f_globals.get("__name__", "")
        if module.endswith(".recorder") and frame.f_code.co_name == "_complete":
            break
        if not module.startswith(LIBRARIES):
            return f" at {PurePath(frame.f_code.co_filename).name}:{line_number}"
    return ""
