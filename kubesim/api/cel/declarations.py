"""The signatures of CEL's functions for the type checker: argument types, result type, and the overload ID used for cost lookup.

A line of the table reads ``name: id (argument types) result type; ...``. A name that starts with a dot is a method, whose first argument is
the receiver. ``A`` and ``B`` are type parameters. In an operator's name, ``_`` stands for an operand, so ``-_`` is the unary minus.

Upstream: cel-go common/stdlib/standard.go and ext, apiserver/pkg/cel/library.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

from kubesim.api.cel.formats import FORMATS
from kubesim.api.cel.types import Type, parse_type


class Overload(NamedTuple):
    """One way to call a function."""

    id: str
    arguments: tuple[Type, ...]
    result: Type


_TABLE = """
&&: logical_and (bool, bool) bool
||: logical_or (bool, bool) bool
!_: logical_not (bool) bool
_?_:_: conditional (bool, A, A) A
==: equals (A, A) bool
!=: not_equals (A, A) bool
+: add_bytes (bytes, bytes) bytes; add_double (double, double) double; add_duration_duration (duration, duration) duration; \
add_duration_timestamp (duration, timestamp) timestamp; add_timestamp_duration (timestamp, duration) timestamp; \
add_int64 (int, int) int; add_list (list(A), list(A)) list(A); add_string (string, string) string; add_uint64 (uint, uint) uint
-: subtract_double (double, double) double; subtract_duration_duration (duration, duration) duration; subtract_int64 (int, int) int; \
subtract_timestamp_duration (timestamp, duration) timestamp; subtract_timestamp_timestamp (timestamp, timestamp) duration; \
subtract_uint64 (uint, uint) uint
*: multiply_double (double, double) double; multiply_int64 (int, int) int; multiply_uint64 (uint, uint) uint
/: divide_double (double, double) double; divide_int64 (int, int) int; divide_uint64 (uint, uint) uint
%: modulo_int64 (int, int) int; modulo_uint64 (uint, uint) uint
-_: negate_double (double) double; negate_int64 (int) int
in: in_list (A, list(A)) bool; in_map (A, map(A, B)) bool
size: size_bytes (bytes) int; size_list (list(A)) int; size_map (map(A, B)) int; size_string (string) int
type: type (A) type(A)
bool: bool_to_bool (bool) bool; string_to_bool (string) bool
bytes: bytes_to_bytes (bytes) bytes; string_to_bytes (string) bytes
double: double_to_double (double) double; int64_to_double (int) double; string_to_double (string) double; uint64_to_double (uint) double
duration: duration_to_duration (duration) duration; int64_to_duration (int) duration; string_to_duration (string) duration
dyn: to_dyn (A) dyn
int: int64_to_int64 (int) int; double_to_int64 (double) int; duration_to_int64 (duration) int; string_to_int64 (string) int; \
timestamp_to_int64 (timestamp) int; uint64_to_int64 (uint) int
string: string_to_string (string) string; bool_to_string (bool) string; bytes_to_string (bytes) string; double_to_string (double) string; \
duration_to_string (duration) string; int64_to_string (int) string; timestamp_to_string (timestamp) string; \
uint64_to_string (uint) string; ip_to_string (net.IP) string; cidr_to_string (net.CIDR) string
timestamp: timestamp_to_timestamp (timestamp) timestamp; int64_to_timestamp (int) timestamp; string_to_timestamp (string) timestamp
uint: uint64_to_uint64 (uint) uint; double_to_uint64 (double) uint; int64_to_uint64 (int) uint; string_to_uint64 (string) uint
matches: matches (string, string) bool
.contains: contains_string (string, string) bool
.endsWith: ends_with_string (string, string) bool
.matches: matches_string (string, string) bool
.startsWith: starts_with_string (string, string) bool
.size: bytes_size (bytes) int; list_size (list(A)) int; map_size (map(A, B)) int; string_size (string) int
.charAt: string_char_at_int (string, int) string
.includes: list_includes_dyn_dyn (dyn, dyn) bool
.indexOf: string_index_of_string (string, string) int; string_index_of_string_int (string, string, int) int; \
list_a_index_of_int (list(A), A) int
.lastIndexOf: string_last_index_of_string (string, string) int; string_last_index_of_string_int (string, string, int) int; \
list_a_last_index_of_int (list(A), A) int
.lowerAscii: string_lower_ascii (string) string
.upperAscii: string_upper_ascii (string) string
.trim: string_trim (string) string
.replace: string_replace_string_string (string, string, string) string; \
string_replace_string_string_int (string, string, string, int) string
.split: string_split_string (string, string) list(string); string_split_string_int (string, string, int) list(string)
.substring: string_substring_int (string, int) string; string_substring_int_int (string, int, int) string
.join: list_join (list(string)) string; list_join_string (list(string), string) string
.format: string_format (string, list(dyn)) string
.reverse: list_reverse (list(A)) list(A)
strings.quote: strings_quote (string) string
.find: string_find_string (string, string) string
.findAll: string_find_all_string (string, string) list(string); string_find_all_string_int (string, string, int) list(string)
.slice: list_slice (list(A), int, int) list(A)
.flatten: list_flatten (list(list(A))) list(A); list_flatten_int (list(dyn), int) list(dyn)
.distinct: list_distinct (list(A)) list(A)
lists.range: lists_range (int) list(int)
.first: list_first (list(A)) optional(A)
.last: list_last (list(A)) optional(A)
optional.unwrap: optional_unwrap (list(optional(A))) list(A)
.unwrapOpt: optional_unwrapOpt (list(optional(A))) list(A)
format.named: format_named (string) optional(kubernetes.NamedFormat)
.validate: format_validate (kubernetes.NamedFormat, string) optional(list(string))
sets.contains: list_sets_contains_list (list(A), list(A)) bool
sets.equivalent: list_sets_equivalent_list (list(A), list(A)) bool
sets.intersects: list_sets_intersects_list (list(A), list(A)) bool
optional.none: optional_none () optional(A)
optional.of: optional_of (A) optional(A)
optional.ofNonZeroValue: optional_ofNonZeroValue (A) optional(A)
.hasValue: optional_hasValue (optional(A)) bool
.value: optional_value (optional(A)) A
.or: optional_or_optional (optional(A), optional(A)) optional(A)
.orValue: optional_orValue_value (optional(A), A) A
.getFullYear: timestamp_to_year (timestamp) int; timestamp_to_year_with_tz (timestamp, string) int
.getMonth: timestamp_to_month (timestamp) int; timestamp_to_month_with_tz (timestamp, string) int
.getDate: timestamp_to_day_of_month_1_based (timestamp) int; timestamp_to_day_of_month_1_based_with_tz (timestamp, string) int
.getDayOfMonth: timestamp_to_day_of_month (timestamp) int; timestamp_to_day_of_month_with_tz (timestamp, string) int
.getDayOfWeek: timestamp_to_day_of_week (timestamp) int; timestamp_to_day_of_week_with_tz (timestamp, string) int
.getDayOfYear: timestamp_to_day_of_year (timestamp) int; timestamp_to_day_of_year_with_tz (timestamp, string) int
.getHours: timestamp_to_hours (timestamp) int; timestamp_to_hours_with_tz (timestamp, string) int; duration_to_hours (duration) int
.getMinutes: timestamp_to_minutes (timestamp) int; timestamp_to_minutes_with_tz (timestamp, string) int; duration_to_minutes (duration) int
.getSeconds: timestamp_to_seconds (timestamp) int; timestamp_to_seconds_tz (timestamp, string) int; duration_to_seconds (duration) int
.getMilliseconds: timestamp_to_milliseconds (timestamp) int; timestamp_to_milliseconds_with_tz (timestamp, string) int; \
duration_to_milliseconds (duration) int
quantity: string_to_quantity (string) quantity
isQuantity: is_quantity_string (string) bool
sign: quantity_sign (quantity) int
.asInteger: quantity_get_int (quantity) int
.asApproximateFloat: quantity_get_float (quantity) double
.isInteger: quantity_is_integer (quantity) bool
.add: quantity_add (quantity, quantity) quantity; quantity_add_int (quantity, int) quantity
.sub: quantity_sub (quantity, quantity) quantity; quantity_sub_int (quantity, int) quantity
.isGreaterThan: quantity_is_greater_than (quantity, quantity) bool; \
semver_is_greater_than (semver, semver) bool
.isLessThan: quantity_is_less_than (quantity, quantity) bool; semver_is_less_than (semver, semver) bool
.compareTo: quantity_compare_to (quantity, quantity) int; semver_compare_to (semver, semver) int
semver: string_to_semver (string) semver; string_bool_to_semver (string, bool) semver
isSemver: is_semver_string (string) bool; is_semver_string_bool (string, bool) bool
.major: semver_major (semver) int
.minor: semver_minor (semver) int
.patch: semver_patch (semver) int
url: string_to_url (string) kubernetes.URL
isURL: is_url_string (string) bool
.getScheme: url_get_scheme (kubernetes.URL) string
.getHost: url_get_host (kubernetes.URL) string
.getHostname: url_get_hostname (kubernetes.URL) string
.getPort: url_get_port (kubernetes.URL) string
.getEscapedPath: url_get_escaped_path (kubernetes.URL) string
.getQuery: url_get_query (kubernetes.URL) map(string, list(string))
ip: string_to_ip (string) net.IP
isIP: is_ip (string) bool
ip.isCanonical: ip_is_canonical (string) bool
.family: ip_family (net.IP) int
.isUnspecified: ip_is_unspecified (net.IP) bool
.isLoopback: ip_is_loopback (net.IP) bool
.isLinkLocalMulticast: ip_is_link_local_multicast (net.IP) bool
.isLinkLocalUnicast: ip_is_link_local_unicast (net.IP) bool
.isGlobalUnicast: ip_is_global_unicast (net.IP) bool
cidr: string_to_cidr (string) net.CIDR
isCIDR: is_cidr (string) bool
.containsIP: cidr_contains_ip_string (net.CIDR, string) bool; cidr_contains_ip_ip (net.CIDR, net.IP) bool
.containsCIDR: cidr_contains_cidr_string (net.CIDR, string) bool; cidr_contains_cidr (net.CIDR, net.CIDR) bool
.ip: cidr_ip (net.CIDR) net.IP
.prefixLength: cidr_prefix_length (net.CIDR) int
.masked: cidr_masked (net.CIDR) net.CIDR
jsonpatch.escapeKey: string_jsonpatch_escapeKey_string (string) string
.path: authorizer_path (authz.Authorizer, string) authz.PathCheck
.group: authorizer_group (authz.Authorizer, string) authz.GroupCheck
.serviceAccount: authorizer_serviceaccount (authz.Authorizer, string, string) authz.Authorizer
.resource: groupcheck_resource (authz.GroupCheck, string) authz.ResourceCheck
.subresource: resourcecheck_subresource (authz.ResourceCheck, string) authz.ResourceCheck
.namespace: resourcecheck_namespace (authz.ResourceCheck, string) authz.ResourceCheck
.name: resourcecheck_name (authz.ResourceCheck, string) authz.ResourceCheck
.fieldSelector: authorizer_fieldselector (authz.ResourceCheck, string) authz.ResourceCheck
.labelSelector: authorizer_labelselector (authz.ResourceCheck, string) authz.ResourceCheck
.check: pathcheck_check (authz.PathCheck, string) authz.Decision; \
resourcecheck_check (authz.ResourceCheck, string) authz.Decision
.allowed: decision_allowed (authz.Decision) bool
.reason: decision_reason (authz.Decision) string
.errored: decision_errored (authz.Decision) bool
.error: decision_error (authz.Decision) string
"""
_OVERLOAD = re.compile(r"\s*(\w+) \((.*)\) (\S.*)\Z")  # groups: overload ID, argument types, result type
# One argument type. It may contain commas inside parentheses, as ``map(A, B)`` does.
_ARGUMENT = re.compile(r"(?:[^,()]|\([^()]*(?:\([^()]*\)[^()]*)*\))+")
_ORDERED_TYPES = ("bool", "bytes", "double", "duration", "int", "string", "timestamp", "uint")
_NUMERIC_TYPES = ("int", "uint", "double")
_ID_NAMES = {"int": "int64", "uint": "uint64"}  # how overload IDs spell these types


def _comparisons(name: str) -> tuple[Overload, ...]:
    """The overloads of an ordering operator: two values of one type, or any two numeric types."""
    pairs = [(each, each) for each in _ORDERED_TYPES]
    pairs += [(left, right) for left in _NUMERIC_TYPES for right in _NUMERIC_TYPES if left != right]
    return tuple(
        Overload(
            f"{name}_{_ID_NAMES.get(left, left)}" + (f"_{_ID_NAMES.get(right, right)}" if left != right else ""),
            (parse_type(left), parse_type(right)), parse_type("bool"),
        )
        for left, right in pairs
    )  # fmt: skip


_ABBREVIATIONS = {"quantity": "kubernetes.Quantity", "semver": "kubernetes.Semver", "authz.": "kubernetes.authorization."}
_SHORT_NAME = re.compile(r"\bquantity\b|\bsemver\b|\bauthz\.")


def _parse_table_type(text: str) -> Type:
    """Parse a type from the table, expanding its abbreviations."""
    return parse_type(_SHORT_NAME.sub(lambda match: _ABBREVIATIONS[match[0]], text))


def _generated_lines() -> list[str]:
    """Return more table lines: for the list methods that have one overload per item type, and for the named formats."""
    templates = {
        ".isSorted": ("list_T_is_sorted (list(T)) bool", _ORDERED_TYPES),
        ".min": ("list_T_min (list(T)) T", _ORDERED_TYPES),
        ".max": ("list_T_max (list(T)) T", _ORDERED_TYPES),
        ".sum": ("list_T_sum (list(T)) T", (*_NUMERIC_TYPES, "duration")),
        ".sort": ("list_T_sort (list(T)) list(T)", _ORDERED_TYPES),
        ".@sortByAssociatedKeys": ("list_T_sortByAssociatedKeys (list(A), list(T)) list(A)", _ORDERED_TYPES),
    }
    lines = [f"{name}: " + "; ".join(text.replace("T", each) for each in types) for name, (text, types) in templates.items()]
    return lines + [f"format.{name}: format_{name} () kubernetes.NamedFormat" for name in FORMATS]


def _parse_table() -> tuple[dict[str, tuple[Overload, ...]], dict[str, tuple[Overload, ...]]]:
    """Return the overloads of the functions and those of the methods, each by name."""
    functions: dict[str, tuple[Overload, ...]] = {}
    methods: dict[str, tuple[Overload, ...]] = {}
    for line in (*_TABLE.strip().splitlines(), *_generated_lines()):
        name, _, signatures = line.partition(": ")
        overloads = []
        for text in signatures.split(";"):
            match = _OVERLOAD.match(text)
            assert match is not None, line
            arguments = tuple(_parse_table_type(each.strip()) for each in _ARGUMENT.findall(match[2]) if each.strip())
            overloads.append(Overload(match[1], arguments, _parse_table_type(match[3])))
        (methods if name.startswith(".") else functions)[name.removeprefix(".")] = tuple(overloads)
    for sign, name in (("<", "less"), ("<=", "less_equals"), (">", "greater"), (">=", "greater_equals")):
        functions[sign] = _comparisons(name)
    return functions, methods


FUNCTION_OVERLOADS: Mapping[str, tuple[Overload, ...]]
METHOD_OVERLOADS: Mapping[str, tuple[Overload, ...]]
FUNCTION_OVERLOADS, METHOD_OVERLOADS = _parse_table()
OPERATORS = {  # operator -> its name in error messages
    "!_": "!_", "-_": "-_", "in": "@in", "_?_:_": "_?_:_", "&&": "_&&_", "||": "_||_",
    **{sign: f"_{sign}_" for sign in ("==", "!=", "<", "<=", ">", ">=", "+", "-", "*", "/", "%")},
}  # fmt: skip
