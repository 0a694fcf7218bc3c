"""The graph of a formula. Each *term* has a float64 value: a boolean is 0.0 or 1.0, and an integer is a whole float."""

from collections.abc import Container
from math import inf
from typing import Any

COMPARISONS = ("less", "less_equal", "equal", "not_equal")
# The operations that the compiled code has itself, apart from "where" and "spread". They have the names of numpy's ufuncs.
OWN_OPERATIONS = frozenset(
    {*COMPARISONS, "add", "subtract", "multiply", "divide", "floor_divide", "minimum", "maximum"}
    | {"absolute", "negative", "sqrt", "floor", "ceil", "trunc", "rint"}
)
NODE_INPUTS = ("field", "low", "high")  # a field of a node, and its two ends in a group of nodes
REDUCING = ("add.reduce", "maximum.reduce", "minimum.reduce", "count")  # each makes a scalar of all nodes
POSITION = ("position", None)  # the field that numbers the nodes of a call
COUNT_MAX = 2**31
Field = tuple[str, Any]  # such as ("free", "cpu"), or ("gpu_free", 3)


class Term:
    """An input, or an operation on other terms.

    Attributes:
        name: For an input, "constant", "request" or one of ``NODE_INPUTS``. For an operation, the name of a ufunc, or one of four others:
            "where"; "pow", which is Python's ``**`` on floats; "call", of a built-in function; and "spread", which repeats a scalar for
            each node. Or one of ``REDUCING``.
        detail: An input's value, resource or ``Field``, or the function of a "call".
        is_scalar: Whether all nodes have the same value.
        compares: Whether it depends on other nodes, or on a node's position.
        magnitude_max: A bound of its absolute value that needs no knowledge of the inputs.
        has_unsure_zero: Whether numpy may give a zero another sign. Its ``maximum(0.0, -0.0)`` depends on the processor.
    """

    __slots__ = ("arguments", "compares", "detail", "has_unsure_zero", "is_reduction", "is_scalar", "magnitude_max", "name")

    def __init__(self, name: str, arguments: tuple["Term", ...], detail: Any) -> None:
        self.name = name
        self.arguments = arguments
        self.detail = detail
        self.is_scalar: bool = name not in NODE_INPUTS and name != "spread"
        self.is_reduction: bool = name in REDUCING
        self.compares: bool = self.is_reduction or detail is POSITION
        self.has_unsure_zero: bool = name.startswith(("minimum", "maximum")) and not any(each.is_nonzero_constant for each in arguments)
        for each in arguments:
            self.is_scalar &= each.is_scalar or self.is_reduction
            self.compares |= each.compares
            self.has_unsure_zero |= each.has_unsure_zero and name not in COMPARISONS
        self.magnitude_max: float = abs(detail) if name == "constant" else _magnitude_max(name, arguments)

    @property
    def is_nonzero_constant(self) -> bool:
        """Whether it is a constant other than 0."""
        return self.name == "constant" and self.detail != 0


def _magnitude_max(name: str, arguments: tuple[Term, ...]) -> float:
    if name in COMPARISONS:
        return 1
    if name in ("add", "subtract"):
        return arguments[0].magnitude_max + arguments[1].magnitude_max
    if name == "multiply":
        return arguments[0].magnitude_max * arguments[1].magnitude_max
    if name in ("where", "minimum", "maximum", "negative", "absolute"):
        return max(each.magnitude_max for each in arguments)
    return COUNT_MAX if name == "count" else inf


class Graph:
    """Makes each term once, so that equal terms are identical. For example, ``graph("add", a, b)`` returns the term of ``a + b``."""

    def __init__(self) -> None:
        self.terms: dict[tuple[Any, ...], Term] = {}  # each after its arguments
        self.false = self.zero = self.constant(0)
        self.true = self.one = self.constant(1)

    def __call__(self, name: str, *arguments: Term, detail: Any = None) -> Term:
        """Return the term of an operation or of an input."""
        key = (name, arguments, detail.hex() if name == "constant" else detail)  # as numbers, 0.0 and -0.0 would be one key
        term = self.terms.get(key)
        if term is None:
            term = self.terms[key] = Term(name, arguments, detail)
        return term

    def constant(self, value: float) -> Term:
        """Return the term of a number."""
        return self("constant", detail=float(value))

    def truth(self, term: Term) -> Term:
        """Return the term of ``term != 0``."""
        return term if term.name in COMPARISONS else self("not_equal", term, self.zero)

    def opposite(self, term: Term) -> Term:
        """Return the term of ``term == 0``, which negates a boolean."""
        return self("equal", term, self.zero)

    def either(self, *conditions: Term) -> Term:
        """Return the term that is true where any of some booleans is."""
        if self.true in conditions:
            return self.true
        result = self.false
        for each in dict.fromkeys(conditions):
            if each is not self.false:
                result = each if result is self.false else self("maximum", result, each)
        return result

    def both(self, one: Term, other: Term) -> Term:
        """Return the term that is true where two booleans are."""
        return other if one is self.true else self("minimum", one, other)

    def where(self, condition: Term, one: Term, other: Term) -> Term:
        """Return ``one`` where the condition is other than 0, and elsewhere ``other``."""
        if condition is self.true or one is other:
            return one
        return other if condition is self.false else self("where", condition, one, other)

    def spread(self, term: Term) -> Term:
        """Return a term that has a value for each node."""
        return self("spread", term) if term.is_scalar else term

    def needed_for(self, *results: Term, known: Container[Term] = ()) -> list[Term]:
        """Return some terms and all from which they are computed, each after its arguments. The ``known`` ones need no computing."""
        needed = set(results)
        found = []
        for term in reversed(self.terms.values()):
            if term in needed and term not in known:
                needed.update(term.arguments)
                found.append(term)
        return found[::-1]
