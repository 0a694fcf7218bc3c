"""Durations as users give them: a string such as ``"30s"``, a ``timedelta``, or integer nanoseconds."""

from numbers import Integral
from typing import Protocol, runtime_checkable

from kubesim.api.problems import Problem
from kubesim.kernel.time import DAY, MICROSECOND, MILLISECOND, format_duration, parse_duration

YEARS_MAX = 100
RUN_NS_MAX = YEARS_MAX * 365 * DAY  # of a cluster's life; timers beyond it must still fit 64 bits of nanoseconds


@runtime_checkable
class TimeDelta(Protocol):
    """``datetime.timedelta``, or that of pandas."""

    def total_seconds(self) -> float:
        """The duration in seconds."""


Duration = int | str | TimeDelta


def duration_ns(field: str, value: Duration) -> int:
    """Return a duration in nanoseconds. Raises ValueError, naming ``field``, for one that is negative or malformed."""
    span_ns = _nanoseconds(value)
    if span_ns is None:
        raise ValueError(f'{field} is {value!r}; expected a duration such as "30s" or "1m30s", or a number of nanoseconds')
    if span_ns < 0:
        raise ValueError(f"{field} is {value}{' ns' if isinstance(value, int) else ''}; expected 0 or more")
    return span_ns


def _nanoseconds(value: object) -> int | None:
    if isinstance(value, str):
        try:
            return parse_duration(value)
        except ValueError:
            return None
    if isinstance(value, Integral) and hasattr(value, "__index__") and not isinstance(value, bool):
        return int(value)
    return round(value.total_seconds() * 1_000_000) * MICROSECOND if isinstance(value, TimeDelta) else None


def unit_warning(field: str, value: Duration) -> Problem | None:
    """Return a warning for an integer so small that it was probably meant as seconds or milliseconds."""
    if not isinstance(value, Integral) or not 0 < int(value) < MILLISECOND:
        return None
    return Problem(field, f'{value} means {format_duration(int(value))}, since integers are nanoseconds; write "{value}s" for seconds')
