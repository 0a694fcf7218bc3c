"""CEL values in Python: int, UInt, float, str, bytes, bool, None, list, dict, and classes for the remaining types.

Numbers compare by value across numeric types. No other types are comparable with each other, and a bool is not a number.
"""

from base64 import b64encode
from typing import Any, NamedTuple

from kubesim.api import quantity as quantities
from kubesim.api.cel.errors import CelError
from kubesim.kernel.time import format_time

INT_MIN, INT_MAX, UINT_MAX = -(2**63), 2**63 - 1, 2**64 - 1
SECOND = 1_000_000_000
TIME_NS_MIN, TIME_NS_MAX = -62_135_596_800 * SECOND, 253_402_300_800 * SECOND - 1  # the years 1 to 9999


class UInt(int):
    """An unsigned integer of 64 bits."""

    __slots__ = ()


class Type(NamedTuple):
    """A type as a value: what ``type(x)`` gives."""

    name: str


class Timestamp(NamedTuple):
    """A time: ns since the Unix epoch."""

    ns: int


class Duration(NamedTuple):
    """A span of time in ns."""

    ns: int


class Optional(NamedTuple):
    """A value that may be absent."""

    values: tuple[Any, ...]  # none or one


class Quantity(NamedTuple):
    """A resource quantity."""

    text: str

    def compare(self, other: "Quantity") -> int:
        """Return -1, 0 or 1 as this quantity is less than, equal to or greater than ``other``."""
        return quantities.compare(self.text, other.text)


class Semver(NamedTuple):
    """A semantic version."""

    numbers: tuple[int, int, int]  # major, minor, patch
    pre: tuple[str, ...]  # the dot-separated identifiers of the pre-release
    build: str

    def compare(self, other: "Semver") -> int:
        """Return -1, 0 or 1 by the precedence rules of semver 2.0.0, which ignore the build."""
        mine, theirs = self._key(), other._key()
        return (mine > theirs) - (mine < theirs)

    def _key(self) -> tuple[Any, ...]:
        # Numeric identifiers sort before alphanumeric ones, and a pre-release sorts before its release.
        parts = tuple((0, int(part), "") if part.isdigit() else (1, 0, part) for part in self.pre)
        return self.numbers, not self.pre, parts


class Struct(dict[str, Any]):
    """An object constructed by an expression: a map with a type name."""

    __slots__ = ("type_name",)

    def __init__(self, type_name: str) -> None:
        super().__init__()
        self.type_name = type_name


class KeyedList(list[Any]):
    """A list whose ``x-kubernetes-list-type`` is ``set``, or ``map`` with ``keys``. CEL's ``==`` ignores its order, and ``+`` merges."""

    __slots__ = ("keys",)

    def __init__(self, items: list[Any], keys: tuple[str, ...]) -> None:
        super().__init__(items)
        self.keys = keys

    def by_key(self, items: list[Any]) -> dict[str, Any]:
        """Index ``items`` by their values for this list's keys, or by the whole item if the list is a set."""
        return {repr([each.get(key) for key in self.keys] if self.keys and isinstance(each, dict) else each): each for each in items}


NONE = Optional(())  # CEL's optional.none()


def to_json(value: Any) -> Any:
    """Convert to JSON: times and quantities become strings, bytes base64. Raises CelError for types that JSON cannot represent."""
    if isinstance(value, dict):
        return {key if isinstance(key, str) else str(key).lower(): to_json(item) for key, item in value.items()}
    if isinstance(value, list):
        return [to_json(item) for item in value]
    if isinstance(value, Timestamp):
        return format_time(value.ns)
    if isinstance(value, Duration):
        return f"{value.ns / SECOND:g}s"
    if isinstance(value, bytes):
        return b64encode(value).decode()
    if isinstance(value, Quantity):
        return value.text
    if value is None or isinstance(value, bool | str | float):
        return value
    if isinstance(value, int):
        return int(value)
    raise CelError(f"type conversion error from '{type_of(value)}' to 'google.protobuf.Value'")


def type_of(value: Any) -> str:
    for kind, name in _NAMES:
        if isinstance(value, kind):
            return name
    return getattr(value, "type_name", type(value).__name__)


_NAMES: tuple[tuple[Any, str], ...] = (
    (bool, "bool"),
    (UInt, "uint"),
    (int, "int"),
    (float, "double"),
    (str, "string"),
    (bytes, "bytes"),
    (type(None), "null_type"),
    (Timestamp, "google.protobuf.Timestamp"),
    (Duration, "google.protobuf.Duration"),
    (Type, "type"),
    (Optional, "optional_type"),
    (Quantity, "kubernetes.Quantity"),
    (Semver, "kubernetes.Semver"),
    (list, "list"),
    (dict, "map"),
)


def is_number(value: Any) -> bool:
    """Whether it is an int, uint or double."""
    return isinstance(value, int | float) and not isinstance(value, bool)


def equal(left: Any, right: Any) -> bool:
    """CEL's ``==``; values of different types are not equal, but numbers compare by value."""
    if is_number(left) and is_number(right):
        return bool(left == right)
    if isinstance(left, KeyedList) and isinstance(right, list):
        return len(left) == len(right) and equal(left.by_key(left), left.by_key(right))
    if isinstance(left, list) and isinstance(right, list):
        return len(left) == len(right) and all(map(equal, left, right))
    if isinstance(left, dict) and isinstance(right, dict):
        return len(left) == len(right) and all(key in right and equal(value, right[key]) for key, value in left.items())
    if isinstance(left, Quantity) and isinstance(right, Quantity):
        return left.compare(right) == 0
    if isinstance(left, Semver) and isinstance(right, Semver):
        return left.compare(right) == 0
    return type(left) is type(right) and bool(left == right)


def three_way_compare(left: Any, right: Any) -> int:
    """Three-way comparison: negative, 0 or positive. Raises CelError for unordered types."""
    ordered = (str, bytes, bool, Timestamp, Duration)
    if (is_number(left) and is_number(right)) or (type(left) is type(right) and isinstance(left, ordered)):
        return (left > right) - (left < right)
    raise CelError("no such overload")


def check_overflow(value: int, like: Any) -> Any:
    """Convert an integer result to the type of ``like``. Raises CelError on overflow."""
    if isinstance(like, UInt):
        if not 0 <= value <= UINT_MAX:
            raise CelError("unsigned integer overflow")
        return UInt(value)
    if not INT_MIN <= value <= INT_MAX:
        raise CelError("integer overflow")
    return value
