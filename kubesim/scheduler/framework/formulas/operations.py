"""Turn one elementwise operation into terms that give numpy's bits. Its operands' and its result's real values show the types."""

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np

from kubesim.scheduler.framework.formulas.recording import NotRecorded, Recording
from kubesim.scheduler.framework.formulas.terms import OWN_OPERATIONS, Graph, Term

FLOAT = np.dtype(np.float64)
INTEGER = np.dtype(np.int64)
BOOLEAN = np.dtype(bool)
SYNONYMS = {"fabs": "absolute", "true_divide": "divide"}
ON_BOOLEANS = {  # the operation on 0.0 and 1.0 that stands for each of these
    **dict.fromkeys(("logical_and", "bitwise_and", "multiply"), "minimum"),
    **dict.fromkeys(("logical_or", "bitwise_or", "add"), "maximum"),
    **dict.fromkeys(("logical_xor", "bitwise_xor"), "not_equal"),
}
ON_INTEGERS = OWN_OPERATIONS | {"remainder", "fmod", "sign"}
MAY_GIVE_NEGATIVE_ZERO = ("multiply", "negative", "trunc", "floor_divide", "remainder", "fmod")
RAISE_IN_PYTHON = ("divide", "floor_divide", "remainder", "pow")  # on plain floats, where numpy gives inf or NaN
# The positions of the arguments in which the sign of a zero changes more than the sign of a zero result.
SIGNED_ZERO_MATTERS = {
    **dict.fromkeys(("divide", "floor_divide", "copysign"), (1,)),
    **dict.fromkeys(("power", "pow", "float_power"), (0,)),
    "arctan2": (0, 1),
}


class Operand(NamedTuple):
    """An operand's term, and its real value."""

    term: Term
    value: Any


def dtype_of(value: Any) -> np.dtype[Any]:
    """Return the type that numpy gives a number or an array."""
    return np.asarray(value).dtype


def term_of(recording: Recording, name: str, operands: Sequence[Operand], result: Any) -> Term:
    """Return the term of a ufunc, or of "where", "astype" or "pow", that has given ``result``. Raises NotRecorded."""
    dtype = dtype_of(result)
    if dtype not in (FLOAT, INTEGER, BOOLEAN):
        raise NotRecorded(f"the type {dtype}")
    graph = recording.graph
    terms = [each.term for each in operands]
    if name == "where":
        return graph.where(*terms)
    if dtype == BOOLEAN:
        return _boolean(graph, name, operands)
    is_lossless_cast = name == "astype" and (dtype == FLOAT or dtype_of(operands[0].value) != FLOAT)
    if name == "positive" or is_lossless_cast:
        return terms[0]
    if dtype == INTEGER:
        return _integer(recording, "trunc" if name == "astype" else name, terms)
    term = _float(recording, SYNONYMS.get(name, name), operands)
    if type(result) is float and name in RAISE_IN_PYTHON:
        recording.require_finite(term)
    return term


def _boolean(graph: Graph, name: str, operands: Sequence[Operand]) -> Term:
    terms = [each.term for each in operands]
    if any(dtype_of(each.value).kind == "f" and dtype_of(each.value) != FLOAT for each in operands):
        raise NotRecorded("a comparison with a short float")  # numpy may round the other side to that type
    if name in ON_BOOLEANS or name == "astype":
        truths = [each.term if dtype_of(each.value) == BOOLEAN else graph.truth(each.term) for each in operands]
        return truths[0] if name == "astype" else graph(ON_BOOLEANS[name], *truths)
    if name in ("invert", "logical_not"):
        return graph.opposite(terms[0])
    if name in ("greater", "greater_equal"):
        return graph(name.replace("greater", "less"), terms[1], terms[0])
    if name == "isnan":
        return graph("not_equal", terms[0], terms[0])
    if name in ("isinf", "isfinite"):
        return graph("equal" if name == "isinf" else "less", graph("absolute", terms[0]), graph.constant(np.inf))
    if name not in OWN_OPERATIONS:
        raise NotRecorded(f"{name} of booleans")
    return graph(name, *terms)


def _integer(recording: Recording, name: str, terms: list[Term]) -> Term:
    graph = recording.graph
    if name == "square":
        return _integer(recording, "multiply", terms * 2)
    if name not in ON_INTEGERS:
        raise NotRecorded(f"{name} of integers")
    term = graph(name, *terms)
    if name in MAY_GIVE_NEGATIVE_ZERO:
        term = graph("add", term, graph.zero)  # an integer is never -0.0
    recording.doubt_unless_exact(term)
    return term


def _float(recording: Recording, name: str, operands: Sequence[Operand]) -> Term:
    graph = recording.graph
    if name == "square":
        return _float(recording, "multiply", [operands[0]] * 2)
    if name == "reciprocal":
        return _float(recording, "divide", [Operand(graph.one, 1.0), operands[0]])
    for position in SIGNED_ZERO_MATTERS.get(name, ()):
        if operands[position].term.has_unsure_zero:
            recording.doubt(graph.opposite(operands[position].term))
    if name in OWN_OPERATIONS or name == "pow":
        return graph(name, *(each.term for each in operands))
    loop_signatures = getattr(getattr(np, name, None), "types", ())
    float_signature = "d" * len(operands) + "->d"
    if float_signature not in loop_signatures or name in ("nextafter", "spacing"):
        raise NotRecorded(f"np.{name}")
    # numpy's own loop will run. It may round differently for a scalar, so an operand that was an array must stay one.
    return graph(name, *(graph.spread(each.term) if np.ndim(each.value) else each.term for each in operands))
