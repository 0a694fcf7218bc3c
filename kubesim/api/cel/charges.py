"""Runtime cost of CEL calls in upstream's units, with the per-expression limit and the per-object budget.

The cost of a call depends on the sizes of its arguments. ``evaluation`` counts all other nodes; ``cost`` is the static estimate.

Upstream: cel-go interpreter/runtimecost.go, apiserver/pkg/cel/library/cost.go, apiserver/pkg/apis/cel/config.go.
"""

import math
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from kubesim.api.cel.network import Address, Network
from kubesim.api.cel.operators import is_number

TRAVERSAL, REGEX = 0.1, 0.25  # per character of a string, and of a pattern
LIST_BASE, MAP_BASE, STRUCT_BASE = 10, 30, 40  # base cost of construction
CHECK = 350_000  # cost of an authorizer check
REQUIREMENT = LIST_BASE + STRUCT_BASE  # per selector requirement, assumed to be one for every two characters
SETS = {"sets.contains": 1, "sets.intersects": 1, "sets.equivalent": 2}  # passes over all pairs
CALL_COST_MAX, COST_MAX, CONDITIONS_COST_MAX = 1_000_000, 10_000_000, 2_500_000
CANCELLED = "operation cancelled: actual cost limit exceeded"
Charge = Callable[..., int]


class Cancelled(Exception):
    """An evaluation exceeded the per-expression cost limit. Logical operators cannot suppress this error."""


class OutOfBudget(Exception):
    """The evaluations together exceeded their shared cost budget."""

    def __init__(self) -> None:
        super().__init__("validation failed due to running out of cost budget, no further validation rules will be run")


class Budget:
    """The remaining cost budget for all evaluations on one object."""

    __slots__ = ("left",)

    def __init__(self, cost_max: int = COST_MAX) -> None:
        self.left = cost_max

    def take(self, cost: int) -> None:
        """Deduct the cost of an evaluation. Raises OutOfBudget."""
        self.left -= cost
        if self.left < 0:
            raise OutOfBudget


def _size(value: Any) -> int:
    if isinstance(value, str | bytes | list | Mapping):
        return len(value)
    if isinstance(value, Address):
        return value.value.max_prefixlen // 8
    return math.ceil(value.value.network.prefixlen / 8) if isinstance(value, Network) else 1


def _passed(size: int) -> int:
    """The cost of traversing this many characters."""
    return math.ceil(size * TRAVERSAL)


def _once(value: Any, *_: Any) -> int:
    return _passed(_size(value))


def _twice(value: Any, *_: Any) -> int:
    return _passed(_size(value) * 2)


def _all_of(value: Any, *_: Any) -> int:
    """The cost of traversing a value recursively."""
    if isinstance(value, str | bytes):
        return int(len(value.encode() if isinstance(value, str) else value) * TRAVERSAL)
    if isinstance(value, list):
        return sum(map(_all_of, value))
    return sum(_all_of(key) + _all_of(item) for key, item in value.items()) if isinstance(value, Mapping) else 1


def _compared(left: Any, right: Any) -> int:
    return 1 if is_number(left) or isinstance(left, tuple) else _passed(min(_size(left), _size(right)))


def _ordered(left: Any, right: Any) -> int:
    return _compared(left, right) if isinstance(left, str | bytes) else 1


def _added(left: Any, right: Any) -> int:
    return _passed(len(left) + _size(right)) if isinstance(left, str | bytes) else 1


def _matched(text: Any, pattern: Any, *_: Any) -> int:
    return _passed(1 + _size(text)) * math.ceil(_size(pattern) * REGEX)


def _joined(values: Any, separator: str = "") -> int:
    return _passed((sum(map(_size, values)) + _size(separator) * max(len(values) - 1, 0)) * 2) if isinstance(values, list) else 1


def _inside(network: Any, other: Any, is_network: bool) -> int:
    size = _size(network)
    cost = _passed(size + size) + (_passed(size) + 1 if is_network else 0)
    return cost + (_once(other) if isinstance(other, str) else 0)


def _allocated(size: float) -> int:
    return int(size) + 1 + LIST_BASE


def _paired(values: Any, keys: Any = None) -> int:
    """The cost of comparing all pairs of items."""
    keys = values if keys is None else keys
    return _allocated(len(keys) ** 2 * (2 + TRAVERSAL * (bool(keys) and isinstance(keys[0], str | bytes))))


def _selected(_: Any, selector: Any) -> int:
    return LIST_BASE + _once(selector) + math.ceil(_size(selector) / 2) * REQUIREMENT


def _as_sets(passes: int, left: Any, right: Any) -> int:
    return 1 + _size(left) * _size(right) * passes


CHARGES: dict[str, Charge] = {  # by function; whatever is not here costs one
    **dict.fromkeys(("startsWith", "endsWith", "format", "strings.quote", "url", "lowerAscii", "upperAscii", "substring", "trim"), _once),
    **dict.fromkeys(("cidr", "isIP", "isCIDR", "quantity", "isQuantity", "semver", "isSemver", "jsonpatch.escapeKey"), _once),
    **dict.fromkeys(("replace", "split", "ip.isCanonical"), _twice),
    **dict.fromkeys(("isSorted", "sum", "max", "min", "indexOf", "lastIndexOf"), _all_of),
    **dict.fromkeys(("matches", "find", "findAll"), _matched),
    **dict.fromkeys(("==", "!="), _compared),
    **dict.fromkeys(("<", "<=", ">", ">="), _ordered),
    **dict.fromkeys(("distinct", "sort", "@sortByAssociatedKeys"), _paired),
    **dict.fromkeys(("fieldSelector", "labelSelector"), _selected),
    **{name: partial(_as_sets, passes) for name, passes in SETS.items()},
    "slice": lambda values, start, end: _allocated(end - start if 0 <= start <= end <= len(values) else 1),
    "flatten": lambda values, depth=1: _allocated(len(values) * max(depth, 0)),
    "reverse": lambda values: _allocated(len(values)),
    "lists.range": lambda count: _allocated(max(count, 0)),
    "validate": lambda named, text: _passed(1 + _size(text)) * math.ceil(named.pattern_size * REGEX),
    "+": _added,
    "in": lambda value, values: len(values) if isinstance(values, list) else 1,
    "contains": lambda text, part: _once(text) * _once(part),
    "string": lambda value: _once(value) if isinstance(value, bytes) else 1,
    "bytes": lambda value: _once(value) if isinstance(value, str) else 1,
    "ip": lambda value: _once(value) if isinstance(value, str) else 1,
    "join": _joined,
    "check": lambda *_: CHECK,
    "containsIP": lambda network, other: _inside(network, other, False),
    "containsCIDR": lambda network, other: _inside(network, other, True),
}
