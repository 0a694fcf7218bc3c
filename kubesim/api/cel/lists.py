"""CEL's functions on lists, sets and optionals: cel-go's extensions and Kubernetes' lists library. Importing the module registers them."""

from collections.abc import Callable
from itertools import pairwise
from typing import Any

from kubesim.api.cel.errors import CelError
from kubesim.api.cel.operators import add
from kubesim.api.cel.table import FUNCTIONS, METHODS, method, require_types
from kubesim.api.cel.values import NONE, TIME_NS_MIN, Duration, Optional, Timestamp, equal, three_way_compare


@method("isSorted")
def _is_sorted(values: list[Any]) -> bool:
    return all(three_way_compare(before, after) <= 0 for before, after in pairwise(values))


@method("sum")
def _sum(values: list[Any]) -> Any:
    total: Any = values[0] if values else 0
    for value in values[1:]:
        total = add(total, value)
    return total


def _extreme(sign: int, name: str) -> Callable[[list[Any]], Any]:
    """Build ``min`` (``sign`` is -1) or ``max`` (``sign`` is 1)."""

    def find(values: list[Any]) -> Any:
        if not values:
            raise CelError(f"{name} called on empty list")
        best = values[0]
        for value in values[1:]:
            if three_way_compare(value, best) * sign > 0:
                best = value
        return best

    return find


METHODS["min"], METHODS["max"] = _extreme(-1, "min"), _extreme(1, "max")
# Kubernetes has no math library. These two remain because CRDs stored by an earlier kubesim version may use them.
FUNCTIONS["math.least"] = lambda *values: _extreme(-1, "min")(values[0] if isinstance(values[0], list) else list(values))
FUNCTIONS["math.greatest"] = lambda *values: _extreme(1, "max")(values[0] if isinstance(values[0], list) else list(values))


@method("indexOf")
def _index_of(values: Any, value: Any, start: int = 0) -> int:
    if isinstance(values, str):
        return values.find(value, _non_negative(start))
    return next((index for index, other in enumerate(values) if equal(other, value)), -1)


@method("lastIndexOf")
def _last_index_of(values: Any, value: Any, start: int | None = None) -> int:
    if isinstance(values, str):
        if start is not None and value and _non_negative(start) >= len(values):
            return -1
        return values.rfind(value, 0, None if start is None else _non_negative(start) + len(value))
    return next((index for index in range(len(values) - 1, -1, -1) if equal(values[index], value)), -1)


def _non_negative(index: int) -> int:
    if index < 0:
        raise CelError(f"index out of range: {index}")
    return index


@method("slice")
def _slice(values: list[Any], start: int, end: int) -> list[Any]:
    require_types(isinstance(values, list))
    if min(start, end) < 0:
        raise CelError(f"cannot slice({start}, {end}), negative indexes not supported")
    if start > end:
        raise CelError(f"cannot slice({start}, {end}), start index must be less than or equal to end index")
    if end > len(values):
        raise CelError(f"cannot slice({start}, {end}), list is length {len(values)}")
    return values[start:end]


@method("flatten")
def _flatten(values: list[Any], depth: int = 1) -> list[Any]:
    require_types(isinstance(values, list))
    if depth < 0:
        raise CelError("level must be non-negative")
    return [item for each in values for item in (_flatten(each, depth - 1) if depth and isinstance(each, list) else (each,))]


@method("distinct")
def _distinct(values: list[Any]) -> list[Any]:
    require_types(isinstance(values, list))
    unique: list[Any] = []
    for value in values:
        if not _includes(unique, value):
            unique.append(value)
    return unique


@method("sort", "@sortByAssociatedKeys")
def _sort(values: list[Any], keys: list[Any] | None = None) -> list[Any]:
    """Sort a list by its items, or by the parallel list ``keys``, which the ``sortBy`` macro passes."""
    require_types(isinstance(values, list))
    order = values if keys is None else keys
    if order and not isinstance(order[0], int | float | str | bytes | Duration | Timestamp):
        raise CelError("list elements must be comparable")
    if len(set(map(type, order))) > 1:
        raise CelError("list elements must have the same type")
    return [values[index] for index in sorted(range(len(values)), key=order.__getitem__)]


FUNCTIONS["lists.range"] = lambda count: list(range(count))


def _includes(values: list[Any], value: Any) -> bool:
    require_types(isinstance(values, list))
    return any(equal(value, other) for other in values)


FUNCTIONS["sets.contains"] = lambda values, others: all(_includes(values, other) for other in others)
FUNCTIONS["sets.intersects"] = lambda values, others: any(_includes(values, other) for other in others)
FUNCTIONS["sets.equivalent"] = lambda left, right: all(_includes(left, v) for v in right) and all(_includes(right, v) for v in left)
# A selector need not know whether a device's attribute is a list.
METHODS["includes"] = lambda target, value: _includes(target if isinstance(target, list) else [target], value)

# An ``Optional`` stores its content in the tuple ``values``, which has one item or is empty. ``NONE`` is the empty one.
ZEROS = (Duration(0), Timestamp(TIME_NS_MIN))  # CEL's zero values that are true in Python
FUNCTIONS["optional.unwrap"] = METHODS["unwrapOpt"] = lambda optionals: [value for each in optionals for value in each.values]
METHODS["first"] = lambda values: Optional((*values[:1],))
METHODS["last"] = lambda values: Optional((*values[-1:],))
FUNCTIONS["optional.none"] = lambda: NONE
FUNCTIONS["optional.of"] = lambda value: Optional((value,))
FUNCTIONS["optional.ofNonZeroValue"] = lambda value: Optional((value,)) if value and not any(equal(value, zero) for zero in ZEROS) else NONE
METHODS["hasValue"] = lambda optional: bool(optional.values)
METHODS["orValue"] = lambda optional, other: optional.values[0] if optional.values else other
METHODS["or"] = lambda optional, other: optional if optional.values else other


@method("value")
def _value(optional: Optional) -> Any:
    if not optional.values:
        raise CelError("optional.none() dereference")
    return optional.values[0]
