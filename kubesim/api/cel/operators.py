"""CEL's arithmetic, comparison and membership operators. ``-_`` and ``!_`` are the names of the unary operators.

``require_types(condition)`` raises CEL's "no such overload" if the condition is false. ``check_overflow(result, operand)`` converts an
integer result to the operand's type, int or uint, and raises CelError if it is out of range.

Upstream: cel-spec langdef.md.
"""

import math
from typing import Any

from kubesim.api.cel.errors import CelError
from kubesim.api.cel.table import FUNCTIONS, function, require_types
from kubesim.api.cel.values import Duration, KeyedList, Timestamp, UInt, check_overflow, equal, is_number, three_way_compare, type_of


def _require_same_number_type(left: Any, right: Any) -> None:
    """Raise CelError unless both operands are numbers of the same type. CEL's arithmetic does not mix types."""
    require_types(type_of(left) == type_of(right) and is_number(left))


@function("+")
def add(left: Any, right: Any) -> Any:
    """``+`` for numbers of one type, strings, lists and times."""
    if is_number(left):
        _require_same_number_type(left, right)
        return left + right if isinstance(left, float) else check_overflow(int(left) + int(right), left)
    if isinstance(left, Duration) and isinstance(right, Timestamp):
        left, right = right, left
    if isinstance(left, Timestamp | Duration) and isinstance(right, Duration):
        return type(left)(left.ns + right.ns)
    if isinstance(left, KeyedList) and isinstance(right, list):  # a list of x-kubernetes-list-type set or map: merge items with equal keys
        return KeyedList([*left.by_key([*left, *right]).values()], left.keys)
    require_types(type_of(left) == type_of(right) and isinstance(left, str | bytes | list))
    return left + right


@function("-")
def _subtract(left: Any, right: Any) -> Any:
    if isinstance(left, Timestamp) and isinstance(right, Timestamp):
        return Duration(left.ns - right.ns)
    if isinstance(left, Timestamp | Duration) and isinstance(right, Duration):
        return type(left)(left.ns - right.ns)
    _require_same_number_type(left, right)
    return left - right if isinstance(left, float) else check_overflow(int(left) - int(right), left)


@function("*")
def _multiply(left: Any, right: Any) -> Any:
    _require_same_number_type(left, right)
    return left * right if isinstance(left, float) else check_overflow(int(left) * int(right), left)


@function("/")
def _divide(left: Any, right: Any) -> Any:
    _require_same_number_type(left, right)
    if isinstance(left, float):
        if right == 0:
            return math.nan if left == 0 or math.isnan(left) else math.copysign(math.inf, left) * math.copysign(1, right)
        return left / right
    if right == 0:
        raise CelError("division by zero")
    return check_overflow(quotient(left, right), left)


@function("%")
def _remainder(left: Any, right: Any) -> Any:
    _require_same_number_type(left, right)
    require_types(not isinstance(left, float))
    if right == 0:
        raise CelError("modulus by zero")
    return check_overflow(int(left) - int(right) * quotient(left, right), left)


def quotient(left: int, right: int) -> int:
    """The quotient of two integers, truncated towards zero."""
    magnitude = abs(int(left)) // abs(int(right))
    return -magnitude if (left < 0) != (right < 0) else magnitude


@function("-_")
def _negate(value: Any) -> Any:
    require_types(is_number(value) and not isinstance(value, UInt))
    return -value if isinstance(value, float) else check_overflow(-value, value)


@function("!_")
def _not(value: Any) -> bool:
    require_types(isinstance(value, bool))
    return not value


FUNCTIONS["=="] = equal
FUNCTIONS["!="] = lambda left, right: not equal(left, right)
FUNCTIONS["<"] = lambda left, right: three_way_compare(left, right) < 0
FUNCTIONS["<="] = lambda left, right: three_way_compare(left, right) <= 0
FUNCTIONS[">"] = lambda left, right: three_way_compare(left, right) > 0
FUNCTIONS[">="] = lambda left, right: three_way_compare(left, right) >= 0


@function("in")
def _in(value: Any, values: Any) -> bool:
    require_types(isinstance(values, list | dict))
    return any(equal(value, other) for other in values)
