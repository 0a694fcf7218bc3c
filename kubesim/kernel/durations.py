"""Parses the durations that users pass to kubesim's Python API: a string such as ``"30s"``, or a ``timedelta``.

An integer is read as nanoseconds, for compatibility with earlier releases. In files, flags and traces a bare number means seconds, so a
nonzero integer issues a ``UnitWarning``. A float is refused, because it could mean ``1.5`` seconds or ``1.5 * SECOND`` nanoseconds.
"""

import re
from numbers import Integral, Real
from typing import Any, Protocol, runtime_checkable

from kubesim.errors import warn_caller
from kubesim.kernel.time import DURATION_NS_MAX, MILLISECOND, SECOND, format_duration, read_duration

NUMBER_WITH_EXPONENT = re.compile(r"(?<![\d.])\d+(\.\d+)?e[-+]\d{1,3}(?![\d.])", re.ASCII)  # as Python prints a float, such as 1e-05


@runtime_checkable
class TimeDelta(Protocol):
    """``datetime.timedelta``, or that of pandas."""

    def total_seconds(self) -> float:
        """The duration in seconds."""


Duration = int | str | TimeDelta
RealDuration = float | str | TimeDelta  # of real time; a number is seconds, as in the standard library


class Nanoseconds(int):
    """An integer duration whose unit is explicit, so that it raises no ``UnitWarning``."""


class UnitWarning(UserWarning):
    """A duration was given as an integer, which is read as nanoseconds. Write ``"30s"`` or a ``timedelta``."""


def is_bare_integer(value: object) -> bool:
    """Whether a duration is an integer that does not state its unit. Zero needs none."""
    return isinstance(value, Integral) and hasattr(value, "__index__") and not isinstance(value, bool | Nanoseconds) and value != 0


def unit_advice(value: int) -> str:
    """Return the warning text that explains how the integer ``value`` is read, and how to state its unit."""
    as_read = format_duration(value)
    advice = f'write "{value}s" for seconds' if value < MILLISECOND else f'write "{as_read}", or "{value}s" for seconds'
    return f"{value} means {as_read}, since integers are nanoseconds; {advice}"


def read_argument(value: Any, unit_ns: int = SECOND) -> int:
    """Like ``read_duration``, but a number in a string may have an exponent, so that ``f"{seconds}s"`` works for every float.

    >>> read_argument("1e-05s")
    10000
    """
    if isinstance(value, str) and "e" in value:
        value = NUMBER_WITH_EXPONENT.sub(_without_exponent, value)
    return read_duration(value, unit_ns)


def _without_exponent(number: re.Match[str]) -> str:
    from decimal import Decimal  # few programs need it, and it slows the start

    return format(Decimal(number[0]), "f")


def duration_ns(field: str, value: Duration) -> int:
    """Return an argument in nanoseconds. Raises ValueError, naming ``field``, for one that is negative or malformed."""
    if isinstance(value, Real) and not isinstance(value, Integral):
        seconds = float(value)
        example = f"{seconds}s" if 0 <= seconds < DURATION_NS_MAX // SECOND else "30s"  # the example must be valid itself
        raise ValueError(f'{field} is {value!r}; expected a duration with its unit, such as "{example}", or a timedelta')
    try:
        span_ns = read_argument(value, unit_ns=1)
    except ValueError as error:
        unit = " ns" if type(value) is int else ""
        raise ValueError(f"{field} is {value!r}{unit}; {error}") from None
    if is_bare_integer(value):
        warn_of_unit(field, span_ns)
    return span_ns


def real_duration_seconds(field: str, value: RealDuration) -> float:
    """Return an argument of real time in seconds. Raises ValueError, naming ``field``, for one that is malformed."""
    if isinstance(value, int | float | Real):
        return float(value)
    return duration_ns(field, value) / SECOND


def warn_of_unit(field: str, value: int) -> None:
    """Issue a ``UnitWarning``, attributed to the nearest calling frame outside kubesim."""
    warn_caller(f"{field}: {unit_advice(value)}", UnitWarning)
