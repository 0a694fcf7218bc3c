"""The ranges of sizes and costs with which ``cost.py`` estimates the cost of a CEL expression.

A size is the length of a string, list or map. As in cel-go, arithmetic saturates at the largest uint64.
"""

import math
from collections.abc import Callable
from typing import NamedTuple

UINT64_MAX = 2**64 - 1
Path = tuple[str, ...]  # a variable, then field names or markers such as "@items", "@keys" and "@values"
SizeOf = Callable[[Path], "Range | None"]  # looks up the size bounds of a path in the schema


class Range(NamedTuple):
    """A minimum and a maximum."""

    least: int
    most: int

    def plus(self, other: "Range") -> "Range":
        return Range(min(self.least + other.least, UINT64_MAX), min(self.most + other.most, UINT64_MAX))

    def times(self, other: "Range") -> "Range":
        return Range(min(self.least * other.least, UINT64_MAX), min(self.most * other.most, UINT64_MAX))

    def scaled(self, factor: float) -> "Range":
        """Multiply both bounds by a factor, rounding up."""
        return Range(_scaled(self.least, factor), _scaled(self.most, factor))

    def union(self, other: "Range") -> "Range":
        """The smallest range that covers both."""
        return Range(min(self.least, other.least), max(self.most, other.most))


def _scaled(number: int, factor: float) -> int:
    found = math.ceil(float(number) * factor)
    return UINT64_MAX if found >= 2**64 else found


UNKNOWN = Range(0, UINT64_MAX)
FREE = Range(0, 0)  # a cost of zero
ONE = Range(1, 1)


class Estimate(NamedTuple):
    """The estimate for one node of an expression."""

    cost: Range
    size: Range | None  # the size of the node's value; None if unknown
    path: Path | None = None  # where the value is in the schema, if it comes from a variable
    entries: tuple[Range, Range] | None = None  # for a list or map that the expression builds: the sizes of its keys and of its values

    @property
    def size_bounds(self) -> Range:
        """The size, or the unbounded range if it is unknown."""
        return self.size if self.size is not None else UNKNOWN


def exactly(number: int) -> Range:
    return Range(number, number)
