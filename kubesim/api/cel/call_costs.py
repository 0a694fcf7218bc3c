"""Estimate the cost of one CEL call, and the size of its result, from the size bounds of its arguments.

``cost.py`` calls this for each overload that a call may resolve to, and adds the cost of evaluating the arguments. The constants come from
``charges.py``, which computes the actual cost at run time. A helper returns None if it has no formula for the call.

Costs and sizes are a ``Range`` from ``least`` to ``most``: FREE is exactly 0, ONE is exactly 1, and LIMIT (2**64 - 1) stands for no bound.
``Estimate(cost, size)`` pairs a call's cost with the size of its result, which is None if unknown. TRAVERSAL is the cost of reading one
character of a string, REGEX the cost per character of a pattern, and LIST_BASE the cost of creating a list.

Upstream: cel-go checker/cost.go, ext/lists.go, ext/sets.go; apiserver/pkg/cel/library/cost.go.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from kubesim.api.cel.charges import CHECK, LIST_BASE, REGEX, REQUIREMENT, SETS, TRAVERSAL
from kubesim.api.cel.parser import Node
from kubesim.api.cel.sizes import FREE, LIMIT, ONE, Estimate, Range, exactly
from kubesim.api.cel.types import BYTES, STRING, Type

FORMAT_SIZE_MAX, FORMAT_PATTERN_SIZE_MAX = 64, 128  # the sizes that upstream assumes for a named format and for its regex
INCLUDES_ARGUMENT_COST = frozenset(("logical_and", "logical_or", "conditional"))  # overloads whose cost already includes their arguments
COMPARISON_OVERLOADS = frozenset((
    "equals", "not_equals", "less_string", "greater_string", "less_equals_string", "greater_equals_string", "less_bytes", "greater_bytes",
    "less_equals_bytes", "greater_equals_bytes",
))  # fmt: skip
PARSING_FUNCTIONS = frozenset(("cidr", "isIP", "isCIDR", "ip", "quantity", "isQuantity", "semver", "isSemver"))
# Name prefixes of the types for which ``==`` costs 1.
CONSTANT_TIME_EQUALITY = ("net.", "kubernetes.Quantity", "kubernetes.Semver", "kubernetes.authorization.")


class Call(NamedTuple):
    """One overload of a call, with what is known about its operands."""

    function: str
    overload: str
    target: Estimate | None  # the estimate for the receiver of a method; None for a global function
    operands: Sequence[Estimate]  # the estimate for each argument
    arguments: Sequence[Node]
    types: Sequence[Type]  # the type of each argument
    item: tuple[Type, Range] | None  # the element type and element size of the receiver, if it is a container

    def literal(self, index: int, default: int) -> int:
        """Return argument ``index`` if it is an integer literal (0 if negative), and ``default`` otherwise."""
        node = self.arguments[index]
        # The value of a literal is ``parts[0]``.
        return max(node.parts[0], 0) if node.kind == "literal" and type(node.parts[0]) is int else default


def call_cost(call: Call) -> Estimate:
    """The estimated cost of a call by upstream's formula, or 1 if there is none."""
    library = _function_cost(call) if call.target is None else _method_cost(call, call.target.size_bounds)
    return _list_extension_cost(call) or library or _standard_cost(call) or Estimate(ONE, None)


def _list_extension_cost(call: Call) -> Estimate | None:
    size = call.target.size_bounds if call.target is not None else FREE
    factor = 1.0
    if call.function == "lists.range":
        size = exactly(call.literal(0, LIMIT))
    elif call.function == "slice":
        size = exactly((call.literal(1, size.most) - call.literal(0, 0)) % 2**64)  # end - start, wrapping like Go's uint64
    elif call.function == "flatten":
        factor = call.literal(0, LIMIT) if call.arguments else 1
    elif call.function in ("distinct", "sort", "@sortByAssociatedKeys"):
        size = call.operands[0].size_bounds if call.operands else size
        size = size.times(size)  # every pair of items is compared
        factor = 2 + TRAVERSAL if call.overload.startswith(("list_string_", "list_bytes_")) else 2.0
    elif call.overload != "list_reverse":
        return None
    return Estimate(size.scaled(factor).plus(exactly(1 + LIST_BASE)), size)


def _function_cost(call: Call) -> Estimate | None:
    function = call.function
    size = call.operands[0].size_bounds if call.operands else FREE
    if function in ("url", "jsonpatch.escapeKey"):
        return Estimate(size.scaled(TRAVERSAL), size)
    if function in PARSING_FUNCTIONS or function == "ip.isCanonical":
        return Estimate(size.scaled(TRAVERSAL if function in PARSING_FUNCTIONS else 2 * TRAVERSAL), None)
    if function in SETS:
        return Estimate(size.times(call.operands[1].size_bounds).scaled(SETS[function]).plus(ONE), None)
    if function == "==" and call.types[0] == call.types[1]:
        name = call.types[0].name
        if name.startswith(CONSTANT_TIME_EQUALITY):
            return Estimate(ONE, None)
        if name in ("kubernetes.NamedFormat", "kubernetes.URL"):
            most = FORMAT_SIZE_MAX if name == "kubernetes.NamedFormat" else (call.operands[1].size or ONE).most
            return Estimate(Range(1, most).scaled(TRAVERSAL), None)
    return None


def _method_cost(call: Call, size: Range) -> Estimate | None:
    """Estimate a method of the Kubernetes libraries. ``size`` is the size of the receiver."""
    function = call.function
    argument_size = call.operands[0].size_bounds if call.operands else FREE
    if function in ("isSorted", "sum", "max", "min", "indexOf", "lastIndexOf"):
        if call.item is None:  # a string
            return Estimate(size.scaled(TRAVERSAL), None)
        item_type, item_size = call.item
        item_cost = ONE.plus(item_size.scaled(TRAVERSAL)) if item_type in (STRING, BYTES) else ONE
        return Estimate(size.times(item_cost), None)
    if function == "check":  # an authorizer check
        return Estimate(exactly(CHECK), None)
    if function in ("fieldSelector", "labelSelector"):  # a selector is assumed to have one requirement per two characters
        return Estimate(exactly(LIST_BASE).plus(argument_size.scaled(TRAVERSAL)).plus(argument_size.scaled(0.5).scaled(REQUIREMENT)), None)
    if function == "validate":
        return Estimate(argument_size.scaled(TRAVERSAL).scaled(FORMAT_PATTERN_SIZE_MAX * REGEX), None)
    if function in ("containsIP", "containsCIDR"):
        address = Range(4, 16)  # bytes of an IPv4 or IPv6 address
        cost = address.plus(address).scaled(TRAVERSAL).plus(argument_size.scaled(TRAVERSAL) if call.overload.endswith("_string") else FREE)
        return Estimate(cost.plus(address.scaled(TRAVERSAL)).plus(ONE) if function == "containsCIDR" else cost, None)
    return _string_method_cost(call, size, argument_size)


def _string_method_cost(call: Call, size: Range, argument_size: Range) -> Estimate | None:
    function = call.function
    if function in ("lowerAscii", "upperAscii", "substring", "trim"):
        return Estimate(size.scaled(TRAVERSAL), size)
    if function == "replace":
        return Estimate(size.scaled(2 * TRAVERSAL), _size_after_replace(size, argument_size, call.operands[1].size_bounds))
    if function == "split":
        limit = call.arguments[1] if len(call.arguments) > 1 else None
        count_max = limit.parts[0] % 2**64 if limit and limit.kind == "literal" else size.most  # a negative limit wraps to a uint64
        return Estimate(size.scaled(2 * TRAVERSAL), Range(0, count_max))
    if function == "join":
        joined = size.times(call.item[1]) if call.item is not None else FREE
        joined = joined.plus(argument_size.times(Range(max(size.least - 1, 0), max(size.most - 1, 0))))
        return Estimate(joined.scaled(TRAVERSAL), joined)
    if function in ("find", "findAll"):
        return Estimate(_regex_cost(size, argument_size), Range(0, size.most))
    return None


def _regex_cost(text: Range, pattern: Range) -> Range:
    return text.plus(ONE).scaled(TRAVERSAL).times(pattern.scaled(REGEX))


def _union_of_entries(one: Estimate, other: Estimate) -> tuple[Range, Range] | None:
    """Return the key and value size ranges that cover the entries of two containers, or None if either is unknown."""
    if one.entries is None or other.entries is None:
        return None
    return one.entries[0].union(other.entries[0]), one.entries[1].union(other.entries[1])


def _standard_cost(call: Call) -> Estimate | None:
    """cel-go's cost for the standard functions that cost more than 1."""
    overload, target, operands = call.overload, call.target, call.operands
    if overload in COMPARISON_OVERLOADS:
        most = min(operands[0].size_bounds.most, operands[1].size_bounds.most)
        return Estimate(Range(1 if most else 0, most).scaled(TRAVERSAL), None)
    if overload in ("add_string", "add_bytes"):
        size = operands[0].size_bounds.plus(operands[1].size_bounds)
        return Estimate(size.scaled(TRAVERSAL), size)
    if overload == "add_list":
        return Estimate(ONE, operands[0].size_bounds.plus(operands[1].size_bounds), None, _union_of_entries(*operands))
    if overload in ("logical_and", "logical_or"):
        return Estimate(Range(operands[0].cost.least, operands[0].cost.plus(operands[1].cost).most), None)
    if overload == "conditional":
        size = operands[1].size_bounds.union(operands[2].size_bounds)
        return Estimate(operands[0].cost.plus(operands[1].cost.union(operands[2].cost)), size, None, _union_of_entries(*operands[1:]))
    if overload == "in_list":
        return Estimate(operands[1].size_bounds, None)
    if overload in ("starts_with_string", "ends_with_string"):
        return Estimate(operands[0].size_bounds.scaled(TRAVERSAL), None)
    if overload == "contains_string" and target is not None:
        return Estimate(target.size_bounds.scaled(TRAVERSAL).times(operands[0].size_bounds.scaled(TRAVERSAL)), None)
    if overload == "matches_string" and target is not None:
        return Estimate(_regex_cost(target.size_bounds, operands[0].size_bounds), None)
    if overload == "string_format" and target is not None:
        return Estimate(target.size_bounds.scaled(TRAVERSAL), None)
    if overload == "string_to_bytes":
        size = operands[0].size_bounds
        return Estimate(size.scaled(TRAVERSAL), Range(size.least, min(size.most * 4, LIMIT)))
    if overload == "bytes_to_string":
        size = operands[0].size_bounds
        return Estimate(size.scaled(TRAVERSAL), Range(size.least // 4, size.most))
    if overload == "strings_quote":
        size = operands[0].size_bounds
        return Estimate(size.scaled(TRAVERSAL), Range(size.least + 2, min(size.most * 2 + 2, LIMIT)))
    return None


def _size_after_replace(size: Range, old: Range, new: Range) -> Range:
    """Return the size of a string after ``replace``: the number of replacements times the size of ``new``, plus the text kept.

    The upper and the lower bound each have three cases. An empty ``old`` matches between all characters. A replacement that cannot move
    the size towards that bound is assumed not to happen. Otherwise the whole string is assumed to consist of matches.
    """
    if old.least == 0:
        matches_most, kept_most = min(size.most + 1, LIMIT), size.most
    elif new.most <= old.least:
        matches_most, kept_most = 0, size.most
    else:
        matches_most, kept_most = math.ceil(size.most / old.least), 0
    if old.most == 0:
        matches_least, kept_least = min(size.least + 1, LIMIT), size.least
    elif old.most <= new.least:
        matches_least, kept_least = 0, size.least
    else:
        matches_least, kept_least = math.ceil(size.least / old.most), 0
    return Range(matches_least, matches_most).times(new).plus(Range(kept_least, kept_most))
