"""Durations as Python arguments: a string such as ``"30s"``, a ``timedelta``, or integer nanoseconds."""

from numbers import Integral
from typing import Protocol, runtime_checkable

from kubesim.api.problems import Problem
from kubesim.kernel.time import DAY, MILLISECOND, format_duration, read_duration

YEARS_MAX = 100
RUN_NS_MAX = YEARS_MAX * 365 * DAY  # of a cluster's life; timers beyond it must still fit 64 bits of nanoseconds


@runtime_checkable
class TimeDelta(Protocol):
    """``datetime.timedelta``, or that of pandas."""

    def total_seconds(self) -> float:
        """The duration in seconds."""


Duration = int | str | TimeDelta


def duration_ns(field: str, value: Duration) -> int:
    """Return an argument in nanoseconds. Raises ValueError, naming ``field``, for one that is negative or malformed."""
    try:
        return read_duration(value, unit_ns=1)
    except ValueError as error:
        reason = str(error).replace("nanoseconds", "seconds") if isinstance(value, str) else error
        raise ValueError(f"{field} is {value!r}{' ns' if type(value) is int else ''}; {reason}") from None


def unit_warning(field: str, value: Duration) -> Problem | None:
    """Return a warning for an integer so small that it was probably meant as seconds or milliseconds."""
    if not isinstance(value, Integral) or not 0 < int(value) < MILLISECOND:
        return None
    return Problem(field, f'{value} means {format_duration(int(value))}, since integers are nanoseconds; write "{value}s" for seconds')
