"""Estimate the cost of one CEL function call, and the size of its result, from the sizes of its arguments.

The apiserver rejects validation rules that could be too expensive. ``cost.py`` estimates a whole rule, and uses this table of upstream's
formulas for each call in it. Costs and sizes are ranges, ``Range(least, most)``. For example, reading a string costs TRAVERSAL per
character, so ``s.trim()`` on a string of 0 to 100 characters is ``Estimate(cost=Range(0, 100).scaled(TRAVERSAL), size=Range(0, 100))``.

Each ``_..._cost(call)`` helper covers one family of functions, and returns None for a call outside its family.

Upstream: cel-go checker/cost.go, ext/lists.go, ext/sets.go; apiserver/pkg/cel/library/cost.go.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from kubesim.api.cel.charges import (
    AUTHORIZER_CHECK_COST,  # the cost of an authorizer check
    LIST_BASE,  # the cost of creating a list
    REGEX,  # the cost per character of a pattern
    REQUIREMENT,  # the cost per requirement of a label or field selector
    SETS,  # the name of each ``sets.*`` function -> its cost per pair of items
    TRAVERSAL,  # the cost of reading one character of a string
)
from kubesim.api.cel.parser import Node
from kubesim.api.cel.sizes import ONE, UINT64_MAX, Estimate, Range, exactly
from kubesim.api.cel.types import BYTES, STRING, Type

FORMAT_SIZE_MAX = 64  # the size that upstream assumes for a named format, such as ``format.dns1123Label()``
FORMAT_PATTERN_SIZE_MAX = 128  # the size that upstream assumes for the regex of a named format
IP_ADDRESS_SIZE = Range(4, 16)  # the bytes of an IPv4 or IPv6 address
UTF8_BYTES_MAX = 4  # per character
UINT64_MODULUS = 2**64  # upstream computes in uint64, where a negative number wraps around
INCLUDES_ARGUMENT_COST = frozenset(("logical_and", "logical_or", "conditional"))  # overloads whose cost already includes their arguments
COMPARISON_OVERLOADS = frozenset((
    "equals", "not_equals", "less_string", "greater_string", "less_equals_string", "greater_equals_string", "less_bytes", "greater_bytes",
    "less_equals_bytes", "greater_equals_bytes",
))  # fmt: skip
PARSING_FUNCTIONS = frozenset(("cidr", "isIP", "isCIDR", "ip", "quantity", "isQuantity", "semver", "isSemver"))
# Name prefixes of the types for which ``==`` costs 1.
CONSTANT_TIME_EQUALITY = ("net.", "kubernetes.Quantity", "kubernetes.Semver", "kubernetes.authorization.")


class Call(NamedTuple):
    """A call to estimate, with what is known about its receiver and arguments."""

    function: str  # such as "startsWith"
    overload: str  # cel-go's ID for the function with these argument types, such as "starts_with_string"
    target: Estimate | None  # the estimate for the receiver of a method; None for a global function
    operands: Sequence[Estimate]  # the estimate for each argument
    arguments: Sequence[Node]  # the syntax tree of each argument
    types: Sequence[Type]  # the type of each argument
    item: tuple[Type, Range] | None  # the element type and element size of the receiver, if it is a container

    def int_literal(self, index: int, default: int) -> int:
        """Return argument ``index`` if it is an integer literal (0 if negative), and ``default`` otherwise."""
        node = self.arguments[index]
        # The value of a literal is ``parts[0]``.
        return max(node.parts[0], 0) if node.kind == "literal" and type(node.parts[0]) is int else default


def call_cost(call: Call) -> Estimate:
    """Return the estimate for a call, which costs 1 if upstream has no formula for it."""
    if call.target is None:
        kubernetes_estimate = _function_cost(call)
    else:
        kubernetes_estimate = _method_cost(call, call.target.size_bounds)
    return _list_extension_cost(call) or kubernetes_estimate or _standard_cost(call) or Estimate(ONE, None)


def _list_extension_cost(call: Call) -> Estimate | None:
    """Estimate a function of cel-go's list extension. It costs ``factor`` per item, plus the call and the creation of the new list."""
    size = call.target.size_bounds if call.target is not None else exactly(0)
    factor = 1.0
    if call.function == "lists.range":
        size = exactly(call.int_literal(0, default=UINT64_MAX))  # unbounded, unless the argument is a literal
    elif call.function == "slice":
        start = call.int_literal(0, default=0)
        end = call.int_literal(1, default=size.most)
        size = exactly((end - start) % UINT64_MODULUS)
    elif call.function == "flatten":
        factor = call.int_literal(0, default=UINT64_MAX) if call.arguments else 1  # the depth to flatten
    elif call.function in ("distinct", "sort", "@sortByAssociatedKeys"):
        item_count = call.operands[0].size_bounds if call.operands else size
        size = item_count.times(item_count)  # every pair of items is compared
        compares_text = call.overload.startswith(("list_string_", "list_bytes_"))
        factor = 2 + TRAVERSAL if compares_text else 2.0
    elif call.overload != "list_reverse":
        return None
    return Estimate(size.scaled(factor).plus(exactly(1 + LIST_BASE)), size)


def _function_cost(call: Call) -> Estimate | None:
    """Estimate a global function of the Kubernetes libraries or of the sets extension."""
    function = call.function
    size = call.operands[0].size_bounds if call.operands else exactly(0)
    if function in ("url", "jsonpatch.escapeKey"):
        return Estimate(size.scaled(TRAVERSAL), size)
    if function in PARSING_FUNCTIONS:
        return Estimate(size.scaled(TRAVERSAL), None)
    if function == "ip.isCanonical":
        return Estimate(size.scaled(2 * TRAVERSAL), None)
    if function in SETS:
        pair_count = size.times(call.operands[1].size_bounds)
        return Estimate(pair_count.scaled(SETS[function]).plus(ONE), None)
    if function == "==" and call.types[0] == call.types[1]:
        type_name = call.types[0].name
        if type_name.startswith(CONSTANT_TIME_EQUALITY):
            return Estimate(ONE, None)
        if type_name == "kubernetes.NamedFormat":
            return Estimate(Range(1, FORMAT_SIZE_MAX).scaled(TRAVERSAL), None)
        if type_name == "kubernetes.URL":
            url_size = call.operands[1].size or ONE
            return Estimate(Range(1, url_size.most).scaled(TRAVERSAL), None)
    return None


def _method_cost(call: Call, size: Range) -> Estimate | None:
    """Estimate a method of the Kubernetes libraries. ``size`` is the size of the receiver."""
    function = call.function
    argument_size = call.operands[0].size_bounds if call.operands else exactly(0)
    if function in ("isSorted", "sum", "max", "min", "indexOf", "lastIndexOf"):
        if call.item is None:  # a string
            return Estimate(size.scaled(TRAVERSAL), None)
        item_type, item_size = call.item
        item_cost = ONE.plus(item_size.scaled(TRAVERSAL)) if item_type in (STRING, BYTES) else ONE
        return Estimate(size.times(item_cost), None)
    if function == "check":  # an authorizer check
        return Estimate(exactly(AUTHORIZER_CHECK_COST), None)
    if function in ("fieldSelector", "labelSelector"):
        parse_cost = argument_size.scaled(TRAVERSAL)
        requirement_count = argument_size.scaled(0.5)  # upstream assumes one requirement per two characters
        return Estimate(exactly(LIST_BASE).plus(parse_cost).plus(requirement_count.scaled(REQUIREMENT)), None)
    if function == "validate":
        return Estimate(argument_size.scaled(TRAVERSAL).scaled(FORMAT_PATTERN_SIZE_MAX * REGEX), None)
    if function in ("containsIP", "containsCIDR"):
        cost = IP_ADDRESS_SIZE.plus(IP_ADDRESS_SIZE).scaled(TRAVERSAL)  # compare two addresses
        if call.overload.endswith("_string"):
            cost = cost.plus(argument_size.scaled(TRAVERSAL))  # parse the argument
        if function == "containsCIDR":
            cost = cost.plus(IP_ADDRESS_SIZE.scaled(TRAVERSAL)).plus(ONE)  # mask an address, and compare the prefix lengths
        return Estimate(cost, None)
    return _string_method_cost(call, size, argument_size)


def _string_method_cost(call: Call, size: Range, argument_size: Range) -> Estimate | None:
    """Estimate a string method. ``size`` is the size of the receiver, and ``argument_size`` that of the first argument."""
    function = call.function
    if function in ("lowerAscii", "upperAscii", "substring", "trim"):
        return Estimate(size.scaled(TRAVERSAL), size)
    if function == "replace":
        return Estimate(size.scaled(2 * TRAVERSAL), _size_after_replace(size, argument_size, call.operands[1].size_bounds))
    if function == "split":
        count_max = size.most
        if len(call.arguments) > 1 and call.arguments[1].kind == "literal":  # split(separator, limit)
            (limit,) = call.arguments[1].parts
            count_max = limit % UINT64_MODULUS
        return Estimate(size.scaled(2 * TRAVERSAL), Range(0, count_max))
    if function == "join":
        separator_count = Range(max(size.least - 1, 0), max(size.most - 1, 0))
        joined_size = argument_size.times(separator_count)
        if call.item is not None:
            _, item_size = call.item
            joined_size = joined_size.plus(size.times(item_size))
        return Estimate(joined_size.scaled(TRAVERSAL), joined_size)
    if function in ("find", "findAll"):
        return Estimate(_regex_cost(size, argument_size), Range(0, size.most))
    return None


def _regex_cost(text: Range, pattern: Range) -> Range:
    return text.plus(ONE).scaled(TRAVERSAL).times(pattern.scaled(REGEX))


def _union_of_entries(one: Estimate, other: Estimate) -> tuple[Range, Range] | None:
    """Return the key and value size ranges that cover the entries of two containers, or None if either is unknown."""
    if one.entries is None or other.entries is None:
        return None
    key_size, value_size = one.entries
    other_key_size, other_value_size = other.entries
    return key_size.union(other_key_size), value_size.union(other_value_size)


def _standard_cost(call: Call) -> Estimate | None:
    """Estimate one of CEL's standard functions and operators that cost more than 1."""
    overload, target, operands = call.overload, call.target, call.operands
    if overload in COMPARISON_OVERLOADS:
        shorter_size = min(operands[0].size_bounds.most, operands[1].size_bounds.most)
        return Estimate(Range(1 if shorter_size else 0, shorter_size).scaled(TRAVERSAL), None)
    if overload in ("add_string", "add_bytes"):
        size = operands[0].size_bounds.plus(operands[1].size_bounds)
        return Estimate(size.scaled(TRAVERSAL), size)
    if overload == "add_list":
        left, right = operands
        return Estimate(ONE, left.size_bounds.plus(right.size_bounds), entries=_union_of_entries(left, right))
    if overload in ("logical_and", "logical_or"):
        left, right = operands[:2]
        return Estimate(Range(left.cost.least, left.cost.plus(right.cost).most), None)  # at best, ``right`` is not evaluated
    if overload == "conditional":
        condition, if_true, if_false = operands
        cost = condition.cost.plus(if_true.cost.union(if_false.cost))
        size = if_true.size_bounds.union(if_false.size_bounds)
        return Estimate(cost, size, entries=_union_of_entries(if_true, if_false))
    if overload == "in_list":
        list_size = operands[1].size_bounds
        return Estimate(list_size, None)  # one comparison per item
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
        return Estimate(size.scaled(TRAVERSAL), Range(size.least, min(size.most * UTF8_BYTES_MAX, UINT64_MAX)))
    if overload == "bytes_to_string":
        size = operands[0].size_bounds
        return Estimate(size.scaled(TRAVERSAL), Range(size.least // UTF8_BYTES_MAX, size.most))
    if overload == "strings_quote":  # adds two quotes, and at worst escapes every character
        size = operands[0].size_bounds
        return Estimate(size.scaled(TRAVERSAL), Range(size.least + 2, min(size.most * 2 + 2, UINT64_MAX)))
    return None


def _size_after_replace(size: Range, old: Range, new: Range) -> Range:
    """Return the size of ``text.replace(old, new)``: the number of matches times the size of ``new``, plus the text that is kept."""
    # The longest possible result:
    if old.least == 0:  # an empty ``old`` matches between all characters
        matches_most, kept_most = min(size.most + 1, UINT64_MAX), size.most
    elif new.most <= old.least:  # a match cannot lengthen the text, so assume none
        matches_most, kept_most = 0, size.most
    else:  # assume that the whole text consists of matches
        matches_most, kept_most = math.ceil(size.most / old.least), 0
    # The shortest possible result:
    if old.most == 0:
        matches_least, kept_least = min(size.least + 1, UINT64_MAX), size.least
    elif old.most <= new.least:  # a match cannot shorten the text, so assume none
        matches_least, kept_least = 0, size.least
    else:
        matches_least, kept_least = math.ceil(size.least / old.most), 0
    return Range(matches_least, matches_most).times(new).plus(Range(kept_least, kept_most))
