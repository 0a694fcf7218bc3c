"""Size and cost ranges for static estimation. Arithmetic saturates below 2**64."""

import math
from collections.abc import Callable
from typing import NamedTuple

LIMIT = 2**64 - 1
Path = tuple[str, ...]
SizeOf = Callable[[Path], "Range | None"]


class Range(NamedTuple):
    """A minimum and a maximum."""

    least: int
    most: int

    def plus(self, other: "Range") -> "Range":
        """The sum."""
        return Range(min(self.least + other.least, LIMIT), min(self.most + other.most, LIMIT))

    def times(self, other: "Range") -> "Range":
        """The product."""
        return Range(min(self.least * other.least, LIMIT), min(self.most * other.most, LIMIT))

    def scaled(self, factor: float) -> "Range":
        """Times a factor, rounded up."""
        return Range(_scaled(self.least, factor), _scaled(self.most, factor))

    def union(self, other: "Range") -> "Range":
        """The smallest range that covers both."""
        return Range(min(self.least, other.least), max(self.most, other.most))


def _scaled(number: int, factor: float) -> int:
    found = math.ceil(float(number) * factor)
    return LIMIT if found >= 2**64 else found


UNKNOWN = Range(0, LIMIT)
FREE, ONE = Range(0, 0), Range(1, 1)


class Sized(NamedTuple):
    """A node's cost, the size of its value if known, the value's schema path, and the sizes of its entries."""

    cost: Range
    size: Range | None
    path: Path | None = None
    entries: tuple[Range, Range] | None = None  # of keys and values that are computed

    @property
    def known(self) -> Range:
        """The size, or the unbounded range if it is unknown."""
        return self.size if self.size is not None else UNKNOWN


def exactly(number: int) -> Range:
    """A range of one number."""
    return Range(number, number)
