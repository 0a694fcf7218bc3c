"""Derive from a formula a second one, for an upper bound: the most that any node in a *box* can score, if the Pod fits there.

A box has a low and a high end of each field. This is interval arithmetic: the high end of ``a - b`` is the high end of ``a`` minus the low
end of ``b``. Rounding never reverses an order, so the same operations give a true bound. Only ``exp`` and the like need a margin.

A term is *doubtful* in a box if it may be NaN there. Such a box has the upper bound inf, so its nodes are scored, and a NaN is found.
Each term also has a *range*, which holds for all boxes and Pods of a run. Where it fixes the term's sign, fewer combinations of ends
need to be computed, and most tests for NaN can be left out.
"""

from collections.abc import Callable, Sequence
from functools import reduce
from itertools import product
from math import inf, isnan
from typing import NamedTuple

import numpy as np

from kubesim.scheduler.framework.formulas.terms import Graph, Term

Range = tuple[float, float]
RangeOf = Callable[[str, str], Range]  # from "request" or "allocatable", and a resource
LARGEST = float(np.finfo(float).max)
SMALLEST = 5e-324
RELATIVE_MARGIN = 1e-12
ABSOLUTE_MARGIN = 1e-300  # for results that are so small that they have few digits
EXACT_QUOTIENT_MAX = 2.0**50  # below it, numpy's ``//`` is exact, and so keeps the order

# For each argument, 1 if the result rises with it, and -1 if it falls.
SLOPES = {
    **dict.fromkeys(("floor", "ceil", "trunc", "rint", "sqrt", "sign"), (1,)),
    **dict.fromkeys(("add", "minimum", "maximum"), (1, 1)),
    **dict.fromkeys(("less", "less_equal"), (-1, 1)),
    "subtract": (1, -1),
    "negative": (-1,),
}
INEXACT_RISING = ("exp", "exp2", "expm1", "log", "log2", "log10", "log1p", "tanh", "arctan", "sinh", "arcsinh", "cbrt")
DOMAIN_STARTS = {"sqrt": 0.0, "log": 0.0, "log2": 0.0, "log10": 0.0, "log1p": -1.0}  # below it, the result is NaN


class Bounds(NamedTuple):
    """What is known about a term's value. Unless it is doubtful, ``least <= low <= value <= high <= most``.

    ``low``, ``high`` and ``doubt`` are terms, which are computed for each box. ``least`` and ``most`` are the range.
    """

    low: Term
    high: Term
    doubt: Term
    least: float
    most: float

    @property
    def sign(self) -> int:
        """1 if it is never below 0, -1 if it is never above, and otherwise 0."""
        return 1 if self.least >= 0 else -1 if self.most <= 0 else 0

    @property
    def may_be_zero(self) -> bool:
        """Whether its range has 0."""
        return self.least <= 0 <= self.most

    def ends_towards(self, direction: int) -> list[Term]:
        """Return the high end for 1, the low end for -1, and both for 0."""
        if direction == 0:
            return [self.high, self.low]
        return [self.high if direction > 0 else self.low]


def upper_bound_of(graph: Graph, score: Term, watched: Sequence[Term], range_of: RangeOf) -> tuple[Term, list[Term]]:
    """Return the upper bound of a score, for a box whose high ends have room for the Pod.

    A ``watched`` term that is not finite counts as a NaN of the score. Those for which the ranges cannot exclude that are returned too.
    """
    known = bounds_of(graph, graph.needed_for(score, *watched), range_of)
    doubts = {term: Intervals(graph, range_of)._finite(known[term]).doubt for term in watched}
    upper_bound = graph.where(graph.either(known[score].doubt, *doubts.values()), graph.constant(inf), known[score].high)
    return graph.spread(upper_bound), [term for term, doubt in doubts.items() if doubt is not graph.false]


def bounds_of(graph: Graph, terms: Sequence[Term], range_of: RangeOf) -> dict[Term, Bounds]:
    """Return the bounds of some terms, each of which comes after its arguments."""
    intervals = Intervals(graph, range_of)
    known: dict[Term, Bounds] = {}
    with np.errstate(all="ignore"):
        for term in terms:
            bounds = intervals.of(term, [known[each] for each in term.arguments])
            known[term] = bounds._replace(low=term, high=term) if term.is_scalar else bounds
    return known


class Intervals:
    """The bounds of each kind of term, from those of its arguments."""

    def __init__(self, graph: Graph, range_of: RangeOf) -> None:
        self._graph = graph
        self._range_of = range_of

    def of(self, term: Term, arguments: Sequence[Bounds]) -> Bounds:
        """Return the bounds of a term."""
        name = term.name
        if not arguments:
            return self._input(term)
        if name in DOMAIN_STARTS:
            arguments = [self._at_least(arguments[0], DOMAIN_STARTS[name])]
        if name in INEXACT_RISING:
            return self._widened(self._corners(name, arguments, (1,)))
        if name == "multiply" and term.arguments[0] is term.arguments[1]:
            return self._corners(name, [self._absolute(arguments[0])] * 2, (1, 1))
        if name == "not_equal" and term.arguments[0] is term.arguments[1]:  # a test for NaN
            return self._between(0, 0, arguments[0].doubt)
        if name == "subtract" and _is_room_after_pod(*term.arguments):
            return self._subtract(*arguments)._replace(least=0)
        if name in RULES:
            return RULES[name](self, *arguments)
        if name in SLOPES:
            return self._corners(name, arguments, SLOPES[name])
        doubt = self._graph("not_equal", term, term) if term.is_scalar else self._graph.true
        return self._between(-inf, inf, doubt)

    def _input(self, term: Term) -> Bounds:
        graph = self._graph
        if term.name == "constant":
            return self._between(0, 0, graph.true) if isnan(term.detail) else self._between(term.detail, term.detail, graph.false)
        if term.name == "request":
            return Bounds(term, term, graph.false, *self._range_of("request", term.detail))
        kind, resource = term.detail
        low = graph("low", detail=term.detail)
        high = graph("high", detail=term.detail)
        least_size, most_size = self._range_of("allocatable", resource)
        least_request, most_request = self._range_of("request", resource)
        if kind == "used":
            return Bounds(low, high, graph.false, 0, most_size)
        least = least_size if kind == "allocatable" else 0
        if most_request > least:  # only the nodes with room count
            low = graph("maximum", low, graph("request", detail=resource))
        return Bounds(low, high, graph.false, min(max(least, least_request), most_size), most_size)

    # ---- tools ---------------------------------------------------------------------------------------------------------------

    def _between(self, least: float, most: float, doubt: Term) -> Bounds:
        return Bounds(self._graph.constant(least), self._graph.constant(most), doubt, least, most)

    def _corners(self, name: str, arguments: Sequence[Bounds], slopes: Sequence[int]) -> Bounds:
        """Bound an operation that is monotonic in each argument, so that its extremes are at corners. A slope of 0 is unknown."""
        graph = self._graph
        doubt = graph.either(*(each.doubt for each in arguments))
        corners = np.array(list(product(*((each.least, each.most) for each in arguments))), float)
        values = getattr(np, name)(*corners.T).tolist()
        if any(map(isnan, values)):
            return self._between(-inf, inf, graph.true)
        if name in ("less", "less_equal") and min(values) == max(values):
            return self._between(values[0], values[0], doubt)

        def end(side: int, join: str) -> Term:
            """Return the result's high end if ``side`` is 1, and its low end if it is -1."""
            candidates = [each.ends_towards(slope * side) for each, slope in zip(arguments, slopes)]
            terms = dict.fromkeys(graph(name, *corner) for corner in product(*candidates))
            return reduce(lambda one, other: graph(join, one, other), terms)

        return Bounds(end(-1, "minimum"), end(1, "maximum"), doubt, float(min(values)), float(max(values)))

    def _at_least(self, a: Bounds, limit: float) -> Bounds:
        """Doubt the boxes in which a term may be below a limit."""
        if a.least >= limit:
            return a
        doubt = self._graph.either(a.doubt, self._graph("less", a.low, self._graph.constant(limit)))
        return a._replace(doubt=doubt, least=limit, most=max(a.most, limit))

    def _at_most(self, a: Bounds, limit: float) -> Bounds:
        """Doubt the boxes in which a term may be above a limit."""
        if a.most <= limit:
            return a
        doubt = self._graph.either(a.doubt, self._graph("less", self._graph.constant(limit), a.high))
        return a._replace(doubt=doubt, least=min(a.least, limit), most=limit)

    def _finite(self, a: Bounds) -> Bounds:
        return self._at_most(self._at_least(a, -LARGEST), LARGEST)

    def _widened(self, a: Bounds) -> Bounds:
        """Add the margin for a function that is not rounded exactly. Its error does not change the sign."""
        factors = self._between(1 - RELATIVE_MARGIN, 1 + RELATIVE_MARGIN, self._graph.false)
        offsets = self._between(-ABSOLUTE_MARGIN, ABSOLUTE_MARGIN, self._graph.false)
        widened = self._add(self._multiply(a, factors), offsets)
        if a.least >= 0 > widened.least:
            return widened._replace(low=self._graph("maximum", widened.low, self._graph.zero), least=0)
        return widened

    # ---- operations ----------------------------------------------------------------------------------------------------------

    def _add(self, a: Bounds, b: Bounds) -> Bounds:
        may_be_nan = (a.most == inf and b.least == -inf) or (a.least == -inf and b.most == inf)
        return self._corners("add", [self._finite(a) if may_be_nan else a, b], (1, 1))

    def _subtract(self, a: Bounds, b: Bounds) -> Bounds:
        may_be_nan = a.most == b.most == inf or a.least == b.least == -inf
        return self._corners("subtract", [self._finite(a) if may_be_nan else a, b], (1, -1))

    def _multiply(self, a: Bounds, b: Bounds) -> Bounds:
        factors = [self._finite(a) if b.may_be_zero else a, self._finite(b) if a.may_be_zero else b]  # 0 * inf is NaN
        return self._corners("multiply", factors, (b.sign, a.sign))

    def _divide(self, a: Bounds, b: Bounds, name: str = "divide") -> Bounds:
        graph = self._graph
        if b.least == -inf or b.most == inf:  # inf / inf is NaN
            a = self._finite(a)
        if b.sign:
            b = self._at_least(b, SMALLEST) if b.sign > 0 else self._at_most(b, -SMALLEST)
            return self._corners(name, [a, b], (b.sign, -a.sign))
        has_zero = graph("minimum", graph("less_equal", b.low, graph.zero), graph("less_equal", graph.zero, b.high))
        quotient = self._corners(name, [a, b._replace(doubt=graph.either(b.doubt, has_zero))], (0, -a.sign))
        return quotient._replace(least=-inf, most=inf)

    def _floor_divide(self, a: Bounds, b: Bounds) -> Bounds:
        quotient = self._at_most(self._at_least(self._divide(a, b), -EXACT_QUOTIENT_MAX), EXACT_QUOTIENT_MAX)
        whole = self._divide(self._finite(a), self._finite(b), "floor_divide")
        least = 0 if a.sign * b.sign > 0 else quotient.least - 1
        return Bounds(whole.low, whole.high, self._graph.either(quotient.doubt, whole.doubt), least, quotient.most)

    def _remainder(self, a: Bounds, b: Bounds) -> Bounds:
        b = self._at_least(b, SMALLEST)
        return Bounds(self._graph.zero, b.high, self._graph.either(self._finite(a).doubt, b.doubt), 0, b.most)

    def _absolute(self, a: Bounds) -> Bounds:
        if a.sign > 0:
            return a
        size = self._corners("maximum", [a, self._corners("negative", [a], (-1,))], (1, 1))
        return size._replace(low=self._graph("maximum", size.low, self._graph.zero), least=max(size.least, 0))

    def _power(self, a: Bounds, b: Bounds) -> Bounds:
        has_fixed_exponent = b.least == b.most
        if has_fixed_exponent and b.least % 2 == 0:
            a = self._absolute(a)
        elif has_fixed_exponent and b.least % 2 == 1 and b.least > 0:
            return self._widened(self._corners("power", [a, b], (1, 1)))
        a = self._at_least(a, 0 if b.least >= 0 else SMALLEST)  # the sign of a zero matters for a negative exponent
        slope_of_exponent = 1 if a.least >= 1 else -1 if a.most <= 1 else 0
        return self._widened(self._corners("power", [a, b], (b.sign, slope_of_exponent)))

    def _sine(self, a: Bounds) -> Bounds:
        return self._between(-1 - RELATIVE_MARGIN, 1 + RELATIVE_MARGIN, self._finite(a).doubt)

    def _equal(self, a: Bounds, b: Bounds) -> Bounds:
        sides = [self._corners("less_equal", pair, (-1, 1)) for pair in ((a, b), (b, a))]
        return self._corners("minimum", sides, (1, 1))

    def _not_equal(self, a: Bounds, b: Bounds) -> Bounds:
        sides = [self._corners("less", pair, (-1, 1)) for pair in ((a, b), (b, a))]
        return self._corners("maximum", sides, (1, 1))

    def _where(self, condition: Bounds, a: Bounds, b: Bounds) -> Bounds:
        graph = self._graph
        if condition.sign <= 0:
            condition = self._not_equal(condition, self._between(0, 0, graph.false))
        if condition.least > 0 or condition.most == 0:
            taken = a if condition.least > 0 else b
            return taken._replace(doubt=graph.either(condition.doubt, taken.doubt))

        def pick(join: str, one: Term, other: Term) -> Term:
            """The low end of the condition says that it holds for all nodes, and the high end that it may hold for some."""
            if condition.low is condition.high or one is other:
                return graph.where(condition.low, one, other)
            return graph.where(condition.low, one, graph.where(condition.high, graph(join, one, other), other))

        doubt = graph.either(condition.doubt, pick("maximum", a.doubt, b.doubt))
        return Bounds(pick("minimum", a.low, b.low), pick("maximum", a.high, b.high), doubt, min(a.least, b.least), max(a.most, b.most))


RULES: dict[str, Callable[..., Bounds]] = {
    "spread": lambda intervals, a: a,
    "add": Intervals._add,
    "subtract": Intervals._subtract,
    "multiply": Intervals._multiply,
    "divide": Intervals._divide,
    "floor_divide": Intervals._floor_divide,
    "remainder": Intervals._remainder,
    "absolute": Intervals._absolute,
    **dict.fromkeys(("power", "pow", "float_power"), Intervals._power),
    **dict.fromkeys(("sin", "cos"), Intervals._sine),
    "equal": Intervals._equal,
    "not_equal": Intervals._not_equal,
    "where": Intervals._where,
}


def _is_room_after_pod(amount: Term, request: Term) -> bool:
    """Return whether a difference is a node's free or allocatable amount minus the request of the same resource."""
    fields = [(kind, request.detail) for kind in ("free", "allocatable")]
    return amount.name == "field" and request.name == "request" and amount.detail in fields
