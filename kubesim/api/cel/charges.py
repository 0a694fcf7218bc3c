"""The runtime cost of CEL function calls, and the limits on that cost, as the Kubernetes apiserver defines them.

Each expression has a cost limit, and all expressions that are evaluated for one object share a budget. The cost of a call depends on the
sizes of its arguments. ``evaluation.py`` looks it up in ``COST_FUNCTIONS``, and counts all other operations itself. The estimate that is
made before evaluation is in ``cost.py``.

Upstream: cel-go interpreter/runtimecost.go, apiserver/pkg/cel/library/cost.go, apiserver/pkg/apis/cel/config.go.
"""

import math
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from kubesim.api.cel.network import Address, Network
from kubesim.api.cel.operators import is_number

TRAVERSAL, REGEX = 0.1, 0.25  # cost per character of a string, and per character of a regex
LIST_BASE, MAP_BASE, STRUCT_BASE = 10, 30, 40  # base cost of construction
AUTHORIZER_CHECK_COST = 350_000  # cost of an authorizer check
REQUIREMENT = LIST_BASE + STRUCT_BASE  # cost per requirement of a selector, which is assumed to have one per two characters
SETS = {"sets.contains": 1, "sets.intersects": 1, "sets.equivalent": 2}  # how often each function compares all pairs of items
CALL_COST_MAX = 1_000_000  # the limit for one evaluation of one expression
COST_MAX = 10_000_000  # the budget for all evaluations on one object
CONDITIONS_COST_MAX = 2_500_000  # the budget for the matchConditions of a webhook or policy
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
    """Return the size of a value for costing: its length, the bytes of an IP address or of a CIDR's prefix, and otherwise 1."""
    if isinstance(value, str | bytes | list | Mapping):
        return len(value)
    if isinstance(value, Address):
        return value.value.max_prefixlen // 8
    return math.ceil(value.value.network.prefixlen / 8) if isinstance(value, Network) else 1


def _traversal_cost(size: int) -> int:
    """The cost of traversing this many characters."""
    return math.ceil(size * TRAVERSAL)


def _scan_cost(value: Any, *_: Any) -> int:
    return _traversal_cost(_size(value))


def _double_scan_cost(value: Any, *_: Any) -> int:
    return _traversal_cost(_size(value) * 2)


def _deep_scan_cost(value: Any, *_: Any) -> int:
    """The cost of traversing a value recursively."""
    if isinstance(value, str | bytes):
        return int(len(value.encode() if isinstance(value, str) else value) * TRAVERSAL)
    if isinstance(value, list):
        return sum(map(_deep_scan_cost, value))
    return sum(_deep_scan_cost(key) + _deep_scan_cost(item) for key, item in value.items()) if isinstance(value, Mapping) else 1


def _equality_cost(left: Any, right: Any) -> int:
    """The cost of ``==`` or ``!=``. Values such as timestamps, quantities and optionals are named tuples, and cost 1 like numbers."""
    return 1 if is_number(left) or isinstance(left, tuple) else _traversal_cost(min(_size(left), _size(right)))


def _ordering_cost(left: Any, right: Any) -> int:
    return _equality_cost(left, right) if isinstance(left, str | bytes) else 1


def _addition_cost(left: Any, right: Any) -> int:
    return _traversal_cost(len(left) + _size(right)) if isinstance(left, str | bytes) else 1


def _regex_cost(text: Any, pattern: Any, *_: Any) -> int:
    return _traversal_cost(1 + _size(text)) * math.ceil(_size(pattern) * REGEX)


def _join_cost(values: Any, separator: str = "") -> int:
    if not isinstance(values, list):
        return 1
    result_size = sum(map(_size, values)) + _size(separator) * max(len(values) - 1, 0)
    return _traversal_cost(result_size * 2)


def _containment_cost(network: Any, other: Any, is_network: bool) -> int:
    """Return the cost of ``containsIP``, or of ``containsCIDR`` if ``is_network``. Parsing a string argument costs extra."""
    size = _size(network)
    cost = _traversal_cost(size + size) + (_traversal_cost(size) + 1 if is_network else 0)
    return cost + (_scan_cost(other) if isinstance(other, str) else 0)


def _new_list_cost(size: float) -> int:
    return int(size) + 1 + LIST_BASE


def _pairwise_cost(values: Any, keys: Any = None) -> int:
    """The cost of comparing all pairs of items, or of their sort ``keys``, which the ``sortBy`` macro passes."""
    keys = values if keys is None else keys
    has_strings = bool(keys) and isinstance(keys[0], str | bytes)
    return _new_list_cost(len(keys) ** 2 * (2 + TRAVERSAL if has_strings else 2.0))


def _selector_cost(_: Any, selector: Any) -> int:
    return LIST_BASE + _scan_cost(selector) + math.ceil(_size(selector) / 2) * REQUIREMENT


def _set_operation_cost(passes: int, left: Any, right: Any) -> int:
    return 1 + _size(left) * _size(right) * passes


COST_FUNCTIONS: dict[str, Charge] = {  # function name -> the cost of a call, given its arguments; any other function costs 1
    **dict.fromkeys(("startsWith", "endsWith", "format", "strings.quote", "url"), _scan_cost),
    **dict.fromkeys(("lowerAscii", "upperAscii", "substring", "trim"), _scan_cost),
    **dict.fromkeys(("cidr", "isIP", "isCIDR", "quantity", "isQuantity", "semver", "isSemver", "jsonpatch.escapeKey"), _scan_cost),
    **dict.fromkeys(("replace", "split", "ip.isCanonical"), _double_scan_cost),
    **dict.fromkeys(("isSorted", "sum", "max", "min", "indexOf", "lastIndexOf"), _deep_scan_cost),
    **dict.fromkeys(("matches", "find", "findAll"), _regex_cost),
    **dict.fromkeys(("==", "!="), _equality_cost),
    **dict.fromkeys(("<", "<=", ">", ">="), _ordering_cost),
    **dict.fromkeys(("distinct", "sort", "@sortByAssociatedKeys"), _pairwise_cost),
    **dict.fromkeys(("fieldSelector", "labelSelector"), _selector_cost),
    **{name: partial(_set_operation_cost, passes) for name, passes in SETS.items()},
    "slice": lambda values, start, end: _new_list_cost(end - start if 0 <= start <= end <= len(values) else 1),
    "flatten": lambda values, depth=1: _new_list_cost(len(values) * max(depth, 0)),
    "reverse": lambda values: _new_list_cost(len(values)),
    "lists.range": lambda count: _new_list_cost(max(count, 0)),
    "validate": lambda format_, text: _traversal_cost(1 + _size(text)) * math.ceil(format_.pattern_size * REGEX),
    "+": _addition_cost,
    "in": lambda value, values: len(values) if isinstance(values, list) else 1,
    "contains": lambda text, part: _scan_cost(text) * _scan_cost(part),
    "string": lambda value: _scan_cost(value) if isinstance(value, bytes) else 1,
    "bytes": lambda value: _scan_cost(value) if isinstance(value, str) else 1,
    "ip": lambda value: _scan_cost(value) if isinstance(value, str) else 1,
    "join": _join_cost,
    "check": lambda *_: AUTHORIZER_CHECK_COST,
    "containsIP": lambda network, other: _containment_cost(network, other, is_network=False),
    "containsCIDR": lambda network, other: _containment_cost(network, other, is_network=True),
}
