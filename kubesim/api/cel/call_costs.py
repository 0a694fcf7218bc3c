"""The estimated cost of one call, without that of its arguments, and the size of its result.

Upstream: cel-go checker/cost.go, ext/lists.go, ext/sets.go; apiserver/pkg/cel/library/cost.go.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from kubesim.api.cel.charges import CHECK, LIST_BASE, REGEX, REQUIREMENT, SETS, TRAVERSAL
from kubesim.api.cel.parser import Node
from kubesim.api.cel.sizes import FREE, LIMIT, ONE, Range, Sized, exactly
from kubesim.api.cel.types import BYTES, STRING, Type

FORMAT_SIZE_MAX, FORMAT_PATTERN_SIZE_MAX = 64, 128
OWN_SUM = frozenset(("logical_and", "logical_or", "conditional"))  # their cost already includes the arguments
COMPARED = frozenset((
    "equals", "not_equals", "less_string", "greater_string", "less_equals_string", "greater_equals_string", "less_bytes", "greater_bytes",
    "less_equals_bytes", "greater_equals_bytes",
))  # fmt: skip
PARSERS = frozenset(("cidr", "isIP", "isCIDR", "ip", "quantity", "isQuantity", "semver", "isSemver"))
COMPARED_AT_ONCE = ("net.", "kubernetes.Quantity", "kubernetes.Semver", "kubernetes.authorization.")


class Call(NamedTuple):
    """One overload of a call. ``item`` is the element type and size of the receiver, if it is a container."""

    function: str
    overload: str
    target: Sized | None
    given: Sequence[Sized]
    arguments: Sequence[Node]
    types: Sequence[Type]
    item: tuple[Type, Range] | None

    def literal(self, index: int, default: int) -> int:
        """An argument if it is an integer literal, at least 0."""
        node = self.arguments[index]
        return max(node.parts[0], 0) if node.kind == "literal" and type(node.parts[0]) is int else default


def call_cost(call: Call) -> Sized:
    """The estimated cost of a call by upstream's formula, or 1 if there is none."""
    library = _function(call) if call.target is None else _method(call, call.target.known)
    return _list_extension(call) or library or _standard(call) or Sized(ONE, None)


def _list_extension(call: Call) -> Sized | None:
    size, factor = call.target.known if call.target is not None else FREE, 1.0
    if call.function == "lists.range":
        size = exactly(call.literal(0, LIMIT))
    elif call.function == "slice":
        size = exactly((call.literal(1, size.most) - call.literal(0, 0)) % 2**64)
    elif call.function == "flatten":
        factor = call.literal(0, LIMIT) if call.arguments else 1
    elif call.function in ("distinct", "sort", "@sortByAssociatedKeys"):
        size = call.given[0].known if call.given else size
        size, factor = size.times(size), 2 + TRAVERSAL * call.overload.startswith(("list_string_", "list_bytes_"))
    elif call.overload != "list_reverse":
        return None
    return Sized(size.scaled(factor).plus(exactly(1 + LIST_BASE)), size)


def _function(call: Call) -> Sized | None:
    function, size = call.function, call.given[0].known if call.given else FREE
    if function in ("url", "jsonpatch.escapeKey"):
        return Sized(size.scaled(TRAVERSAL), size)
    if function in PARSERS or function == "ip.isCanonical":
        return Sized(size.scaled(TRAVERSAL if function in PARSERS else 2 * TRAVERSAL), None)
    if function in SETS:
        return Sized(size.times(call.given[1].known).scaled(SETS[function]).plus(ONE), None)
    if function == "==" and call.types[0] == call.types[1]:
        name = call.types[0].name
        if name.startswith(COMPARED_AT_ONCE):
            return Sized(ONE, None)
        if name in ("kubernetes.NamedFormat", "kubernetes.URL"):
            most = FORMAT_SIZE_MAX if name == "kubernetes.NamedFormat" else (call.given[1].size or ONE).most
            return Sized(Range(1, most).scaled(TRAVERSAL), None)
    return None


def _method(call: Call, size: Range) -> Sized | None:
    function, first = call.function, call.given[0].known if call.given else FREE
    if function in ("isSorted", "sum", "max", "min", "indexOf", "lastIndexOf"):
        if call.item is None:  # a string
            return Sized(size.scaled(TRAVERSAL), None)
        return Sized(size.times(ONE.plus(call.item[1].scaled(TRAVERSAL)) if call.item[0] in (STRING, BYTES) else ONE), None)
    if function == "check":
        return Sized(exactly(CHECK), None)
    if function in ("fieldSelector", "labelSelector"):
        return Sized(exactly(LIST_BASE).plus(first.scaled(TRAVERSAL)).plus(first.scaled(0.5).scaled(REQUIREMENT)), None)
    if function == "validate":
        return Sized(first.scaled(TRAVERSAL).scaled(FORMAT_PATTERN_SIZE_MAX * REGEX), None)
    if function in ("containsIP", "containsCIDR"):
        address = Range(4, 16)
        cost = address.plus(address).scaled(TRAVERSAL).plus(first.scaled(TRAVERSAL) if call.overload.endswith("_string") else FREE)
        return Sized(cost.plus(address.scaled(TRAVERSAL)).plus(ONE) if function == "containsCIDR" else cost, None)
    return _string_method(call, size, first)


def _string_method(call: Call, size: Range, first: Range) -> Sized | None:
    function = call.function
    if function in ("lowerAscii", "upperAscii", "substring", "trim"):
        return Sized(size.scaled(TRAVERSAL), size)
    if function == "replace":
        return Sized(size.scaled(2 * TRAVERSAL), _replaced(size, first, call.given[1].known))
    if function == "split":
        limit = call.arguments[1] if len(call.arguments) > 1 else None
        return Sized(size.scaled(2 * TRAVERSAL), Range(0, limit.parts[0] % 2**64 if limit and limit.kind == "literal" else size.most))
    if function == "join":
        joined = size.times(call.item[1]) if call.item is not None else FREE
        joined = joined.plus(first.times(Range(max(size.least - 1, 0), max(size.most - 1, 0))))
        return Sized(joined.scaled(TRAVERSAL), joined)
    if function in ("find", "findAll"):
        return Sized(_matching(size, first), Range(0, size.most))
    return None


def _matching(text: Range, pattern: Range) -> Range:
    return text.plus(ONE).scaled(TRAVERSAL).times(pattern.scaled(REGEX))


def _entries_of_both(one: Sized, other: Sized) -> tuple[Range, Range] | None:
    if one.entries is None or other.entries is None:
        return None
    return one.entries[0].union(other.entries[0]), one.entries[1].union(other.entries[1])


def _standard(call: Call) -> Sized | None:
    """cel-go's cost for the standard functions that cost more than 1."""
    overload, target, given = call.overload, call.target, call.given
    if overload in COMPARED:
        most = min(given[0].known.most, given[1].known.most)
        return Sized(Range(1 if most else 0, most).scaled(TRAVERSAL), None)
    if overload in ("add_string", "add_bytes"):
        size = given[0].known.plus(given[1].known)
        return Sized(size.scaled(TRAVERSAL), size)
    if overload == "add_list":
        return Sized(ONE, given[0].known.plus(given[1].known), None, _entries_of_both(*given))
    if overload in ("logical_and", "logical_or"):
        return Sized(Range(given[0].cost.least, given[0].cost.plus(given[1].cost).most), None)
    if overload == "conditional":
        size = given[1].known.union(given[2].known)
        return Sized(given[0].cost.plus(given[1].cost.union(given[2].cost)), size, None, _entries_of_both(*given[1:]))
    if overload == "in_list":
        return Sized(given[1].known, None)
    if overload in ("starts_with_string", "ends_with_string"):
        return Sized(given[0].known.scaled(TRAVERSAL), None)
    if overload == "contains_string" and target is not None:
        return Sized(target.known.scaled(TRAVERSAL).times(given[0].known.scaled(TRAVERSAL)), None)
    if overload == "matches_string" and target is not None:
        return Sized(_matching(target.known, given[0].known), None)
    if overload == "string_format" and target is not None:
        return Sized(target.known.scaled(TRAVERSAL), None)
    if overload == "string_to_bytes":
        size = given[0].known
        return Sized(size.scaled(TRAVERSAL), Range(size.least, min(size.most * 4, LIMIT)))
    if overload == "bytes_to_string":
        size = given[0].known
        return Sized(size.scaled(TRAVERSAL), Range(size.least // 4, size.most))
    if overload == "strings_quote":
        size = given[0].known
        return Sized(size.scaled(TRAVERSAL), Range(size.least + 2, min(size.most * 2 + 2, LIMIT)))
    return None


def _replaced(size: Range, old: Range, new: Range) -> Range:
    """The size of a string after ``replace``."""
    if old.least == 0:
        most, kept_most = min(size.most + 1, LIMIT), size.most
    elif new.most <= old.least:
        most, kept_most = 0, size.most
    else:
        most, kept_most = math.ceil(size.most / old.least), 0
    if old.most == 0:
        least, kept_least = min(size.least + 1, LIMIT), size.least
    elif old.most <= new.least:
        least, kept_least = 0, size.least
    else:
        least, kept_least = math.ceil(size.least / old.most), 0
    return Range(least, most).times(new).plus(Range(kept_least, kept_most))
