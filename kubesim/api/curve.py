"""A container's resource usage over time, as a piecewise linear function.

``"100Mi"`` is constant and ``"50Mi+1Mi/s"`` grows. ``"0s=50Mi,1m=200Mi,2m=80Mi"`` interpolates between points and stays at the last, unless
``+AMOUNT/s`` follows. All arithmetic is in integers (bytes, millicores), so the time at which a level is reached is exact.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import NamedTuple

from kubesim.api import quantity
from kubesim.kernel.time import SECOND, read_duration

NEVER_NS = 2**62
POINTS_MAX = 1000
EXPECTED = 'expected an amount such as "100Mi", "50Mi+1Mi/s" or "0s=50Mi,1m=200Mi"'


class Curve(NamedTuple):
    """A piecewise linear function of the time since the container's start."""

    points: tuple[tuple[int, int], ...]  # (offset in ns, amount); the offsets ascend from 0
    slope: int = 0  # growth per second after the last point

    def at(self, offset_ns: int) -> int:
        """The amount ``offset_ns`` after the start. O(points)."""
        points = self.points
        before_ns, amount = points[0]
        for time_ns, next_amount in points[1:]:
            if offset_ns < time_ns:
                return amount + (next_amount - amount) * (offset_ns - before_ns) // (time_ns - before_ns)
            before_ns, amount = time_ns, next_amount
        return amount + self.slope * max(offset_ns - before_ns, 0) // SECOND

    def changes_after(self, offset_ns: int) -> bool:
        """Whether the amount can still change after ``offset_ns``."""
        return bool(self.slope) or offset_ns < self.points[-1][0]

    def breakpoints_after(self, offset_ns: int) -> list[int]:
        """The times after ``offset_ns`` at which a segment ends."""
        return [time_ns for time_ns, _ in self.points if time_ns > offset_ns]


def first_at_least(total: Callable[[int], int], breaks: list[int], from_ns: int, level: int) -> int:
    """The first time from ``from_ns`` on at which ``total`` reaches ``level``, or NEVER_NS.

    ``total(time_ns)`` is a sum of curves, and ``breaks`` are the ascending times at which one of them changes its slope. Between two
    breaks the sum is linear apart from rounding, so bisection finds the time. O(breaks + log time).
    """
    if total(from_ns) >= level:
        return from_ns
    low_ns = from_ns
    for high_ns in [*(each for each in breaks if each > from_ns), NEVER_NS]:
        if total(high_ns) >= level:
            while high_ns - low_ns > 1:
                middle_ns = (low_ns + high_ns) // 2
                if total(middle_ns) >= level:
                    high_ns = middle_ns
                else:
                    low_ns = middle_ns
            return high_ns
        low_ns = high_ns
    return NEVER_NS


@lru_cache(4096)
def parse_curve(text: str, resource: str = "memory") -> Curve:
    """Read a curve; the amounts of ``cpu`` are millicores, others whole units. Raises ValueError."""
    amount_of = quantity.milli_value if resource == "cpu" else quantity.value
    parts = text.split(",")
    if len(parts) > POINTS_MAX:
        raise ValueError(f"there are {len(parts)} points; expected at most {POINTS_MAX}")
    points: list[tuple[int, int]] = []
    slope = 0
    for index, part in enumerate(parts):
        time, equals, amount = part.strip().rpartition("=")
        base, plus, growth = amount.partition("+")
        time_ns = read_duration(time) if equals else 0
        is_out_of_order = time_ns <= points[-1][0] if points else time_ns != 0
        lacks_time = not equals and len(parts) > 1
        if is_out_of_order or lacks_time:
            raise ValueError(f"{part.strip()!r}: {EXPECTED}, the first point at 0s and each later than the last")
        if plus and (index < len(parts) - 1 or not growth.endswith("/s")):
            raise ValueError(f"{part.strip()!r}: {EXPECTED}, growth only at the end")
        points.append((time_ns, _amount(amount_of, base)))
        slope = _amount(amount_of, growth[:-2]) if plus else 0
    return Curve(tuple(points), slope)


def _amount(amount_of: Callable[[str], int], text: str) -> int:
    if not quantity.is_quantity(text) or amount_of(text) < 0:
        raise ValueError(f"{text!r}: {EXPECTED}, not negative")
    return amount_of(text)
