"""Values that a Stage takes from the object that it is about: by jq (``expressionFrom``, ``jq``) or CEL (``expression``, ``cel``).

Upstream: kwok's pkg/utils/expression and pkg/utils/lifecycle (value_duration_from.go, value_int_from.go).
"""

from collections.abc import Callable, Sequence
from typing import Any

from kubesim.api import cel, jq
from kubesim.api.cel.values import Duration
from kubesim.kernel.time import parse_duration, parse_time
from kubesim.types import Object

Outputs = Callable[[Object], list[Any] | None]  # None: the expression could not be asked of this object
Test = Callable[[Object], bool]
OPERATORS = ("In", "NotIn", "Exists", "DoesNotExist")


def read_jq(source: str) -> Outputs:
    """All outputs of a jq expression. Raises ValueError for one that is not understood."""
    query = jq.parse(source)

    def run(obj: Object) -> list[Any] | None:
        try:
            return query.run(obj)
        except jq.JqError:
            return None

    return run


def read_cel(source: str) -> Outputs:
    """The value of a CEL expression about ``self``. Raises ValueError for one that is not understood."""
    try:
        program = cel.compile_expression(source, ["self"])
    except cel.CompileError as error:
        raise ValueError(str(error)) from None

    def run(obj: Object) -> list[Any] | None:
        try:
            return [program.evaluate({"self": obj})]
        except cel.CelError:
            return None

    return run


def requirement(key: str, operator: str, values: Sequence[str]) -> Test:
    """A requirement of ``matchExpressions``. Raises ValueError."""
    if operator not in OPERATORS:
        raise ValueError(f"{operator!r}: expected {', '.join(OPERATORS)}")
    if (operator in ("In", "NotIn")) != bool(values):
        raise ValueError(f"{operator} with {len(values)} values: expected {'at least one' if operator in ('In', 'NotIn') else 'none'}")
    outputs, wanted = read_jq(key), frozenset(values)

    def holds(obj: Object) -> bool:
        found = outputs(obj) or ()
        if operator in ("In", "NotIn"):
            return (operator == "In") == any(_text(value) in wanted for value in found)
        return (operator == "Exists") == any(value is not None for value in found)

    return holds


def _text(value: Any) -> str | None:
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(value) if isinstance(value, int | str) else None


def whole_of(outputs: Outputs, obj: Object, default: int | None) -> int | None:
    """A number from an object: as it is, or read from a text; ``default`` when there is nothing, None when there is no sense in it."""
    found = outputs(obj)
    value = found[0] if found else None
    if isinstance(value, str):
        try:
            return int(value, 0)
        except ValueError:
            return None
    return int(value) if isinstance(value, int | float) else default


def span_of(outputs: Outputs, obj: Object, default: int | None, now_ns: int) -> int | None:
    """A span of time from an object: a duration, or a moment, which is so far away from now."""
    found = outputs(obj)
    value = found[0] if found else None
    if isinstance(value, Duration):
        return value.ns
    if isinstance(value, str):
        if not value:
            return None
        for read in (lambda: parse_time(value) - now_ns, lambda: parse_duration(value)):
            try:
                return read()
            except ValueError:
                continue
    return default
