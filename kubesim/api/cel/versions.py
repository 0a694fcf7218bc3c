"""The Kubernetes CEL libraries for resource quantities and semantic versions.

Upstream: apiserver/pkg/cel/library (quantity.go, semverlib.go).
"""

import re
from collections.abc import Callable
from typing import Any

from kubesim.api import quantity as quantities
from kubesim.api.cel.errors import CelError
from kubesim.api.cel.table import FUNCTIONS, METHODS, function, method, require_types
from kubesim.api.cel.values import INT_MAX, Quantity, Semver


@function("quantity")
def _quantity(text: str) -> Quantity:
    require_types(isinstance(text, str))
    if not quantities.is_quantity(text):
        raise CelError("quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'")
    return Quantity(text)


@function("isQuantity")
def _is_quantity(text: str) -> bool:
    return quantities.is_quantity(text)


_SEMVER = re.compile(  # groups: major, minor, patch, pre-release, build metadata
    r"(0|[1-9]\d*)\.(0|[1-9]\d*)\.(0|[1-9]\d*)(?:-((?:0|[1-9]\d*|\d*[A-Za-z-][0-9A-Za-z-]*)(?:\.(?:0|[1-9]\d*|\d*[A-Za-z-][0-9A-Za-z-]*))*))?"
    r"(?:\+([0-9A-Za-z.-]+))?"
)


def _semver_or_none(text: str, normalize: bool = False) -> Semver | None:
    """Parse a version. ``normalize`` first strips a leading "v" and leading zeros, and adds a missing minor or patch number."""
    if normalize and text:
        dotted_numbers, separator, suffix = re.match(r"v?([\d.]*)([-+]?)(.*)", text, re.DOTALL).groups()  # type: ignore[union-attr]
        numbers = [part.lstrip("0") or "0" for part in dotted_numbers.split(".")] if dotted_numbers else []
        text = ".".join([*numbers, *["0"] * (3 - len(numbers))]) + separator + suffix
    match = _SEMVER.fullmatch(text)
    if match is None:
        return None
    major_minor_patch = int(match[1]), int(match[2]), int(match[3])
    return Semver(major_minor_patch, tuple(match[4].split(".")) if match[4] else (), match[5] or "")


@function("semver")
def _semver(text: str, normalize: bool = False) -> Semver:
    require_types(isinstance(text, str))
    version = _semver_or_none(text, normalize)
    if version is None:
        raise CelError("No Major.Minor.Patch elements found" if text.count(".") < 2 else f"Invalid character(s) found in version {text!r}")
    return version


@function("isSemver")
def _is_semver(text: str, normalize: bool = False) -> bool:
    return _semver_or_none(text, normalize) is not None


def _comparison_method(test: Callable[[int], bool]) -> Callable[[Any, Any], bool]:
    """Return a method that compares two quantities or two versions. ``test`` gets a negative number, zero or a positive number."""

    def compare(left: Any, right: Any) -> bool:
        require_types(type(left) is type(right) and isinstance(left, Quantity | Semver))
        return test(left.compare(right))

    return compare


METHODS["isGreaterThan"] = _comparison_method(lambda order: order > 0)
METHODS["isLessThan"] = _comparison_method(lambda order: order < 0)
METHODS["compareTo"] = lambda left, right: left.compare(right)
METHODS["major"] = lambda version: version.numbers[0]
METHODS["minor"] = lambda version: version.numbers[1]
METHODS["patch"] = lambda version: version.numbers[2]
FUNCTIONS["sign"] = METHODS["sign"] = lambda amount: quantities.compare(amount.text, "0")


def _as_quantity(value: Any) -> Quantity:
    return value if isinstance(value, Quantity) else Quantity(str(value))


METHODS["add"] = lambda left, right: Quantity(quantities.add(left.text, _as_quantity(right).text))
METHODS["sub"] = lambda left, right: Quantity(quantities.subtract(left.text, _as_quantity(right).text))
METHODS["asApproximateFloat"] = lambda amount: quantities.milli_value(amount.text) / 1000


@method("isInteger")
def _is_integer(amount: Quantity) -> bool:
    whole = quantities.value(amount.text)
    return abs(whole) < INT_MAX and quantities.compare(amount.text, str(whole)) == 0


@method("asInteger")
def _as_integer(amount: Quantity) -> int:
    if not _is_integer(amount):
        raise CelError("cannot convert value to integer")
    return quantities.value(amount.text)
