"""Evaluates the expressions of a kwok Stage on an object, in jq (``expressionFrom``, ``jq``) or CEL (``expression``, ``cel``).

Upstream: kwok's pkg/utils/expression and pkg/utils/lifecycle (value_duration_from.go, value_int_from.go).
"""

from collections.abc import Callable, Sequence
from typing import Any

from kubesim.api import cel, jq
from kubesim.api.cel.values import Duration
from kubesim.kernel.time import parse_duration, parse_time
from kubesim.types import Object

CompiledExpression = Callable[[Object], list[Any] | None]  # a compiled expression: returns its results, or None if it fails
Predicate = Callable[[Object], bool]
OPERATORS = ("In", "NotIn", "Exists", "DoesNotExist")


def compile_jq(source: str) -> CompiledExpression:
    """Compile a jq expression into a function that returns all its outputs. Raises ValueError."""
    query = jq.parse(source)

    def run(obj: Object) -> list[Any] | None:
        try:
            return query.run(obj)
        except jq.JqError:
            return None

    return run


def compile_cel(source: str) -> CompiledExpression:
    """Compile a CEL expression, in which ``self`` is the object. Raises ValueError."""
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


def requirement(key: str, operator: str, values: Sequence[str]) -> Predicate:
    """Compile a requirement of ``matchExpressions``, whose ``key`` is a jq expression. Raises ValueError."""
    if operator not in OPERATORS:
        raise ValueError(f"{operator!r}: expected {', '.join(OPERATORS)}")
    if (operator in ("In", "NotIn")) != bool(values):
        raise ValueError(f"{operator} with {len(values)} values: expected {'at least one' if operator in ('In', 'NotIn') else 'none'}")
    expression, wanted = compile_jq(key), frozenset(values)

    def matches(obj: Object) -> bool:
        results = expression(obj) or ()
        if operator in ("In", "NotIn"):
            return (operator == "In") == any(_as_string(value) in wanted for value in results)
        return (operator == "Exists") == any(value is not None for value in results)

    return matches


def _as_string(value: Any) -> str | None:
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(value) if isinstance(value, int | str) else None


def evaluate_int(expression: CompiledExpression, obj: Object, default: int | None) -> int | None:
    """Evaluate an expression to an integer, parsing a string result.

    Return None for a string that is not an integer, and ``default`` if the result is missing or is neither a string nor a number.
    """
    results = expression(obj)
    value = results[0] if results else None
    if isinstance(value, str):
        try:
            return int(value, base=0)  # accepts prefixes such as 0x
        except ValueError:
            return None
    return int(value) if isinstance(value, int | float) else default


def evaluate_duration_ns(expression: CompiledExpression, obj: Object, default: int | None, now_ns: int) -> int | None:
    """Evaluate an expression to a duration in nanoseconds. A timestamp gives the time from now until then.

    Return None for an empty string, and ``default`` for any other result that is no duration.
    """
    results = expression(obj)
    value = results[0] if results else None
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
