"""Durations as arguments of Python calls: a string such as ``"30s"``, or a ``timedelta``.

An integer is nanoseconds, as in earlier releases. Everywhere else (files, flags, traces) a bare number is seconds, so an integer
always raises a ``UnitWarning``. A float is refused: it could be ``1.5`` seconds or ``1.5 * SECOND`` nanoseconds.
"""

import sys
import warnings
from numbers import Integral, Real
from typing import Protocol, runtime_checkable

from kubesim.kernel.time import MILLISECOND, format_duration, read_duration


@runtime_checkable
class TimeDelta(Protocol):
    """``datetime.timedelta``, or that of pandas."""

    def total_seconds(self) -> float:
        """The duration in seconds."""


Duration = int | str | TimeDelta


class Nanoseconds(int):
    """An integer duration whose unit is explicit, so that it raises no ``UnitWarning``."""


class UnitWarning(UserWarning):
    """A duration was given as an integer, which is read as nanoseconds. Write ``"30s"`` or a ``timedelta``."""


def is_bare_integer(value: object) -> bool:
    """Whether a duration is an integer that does not state its unit. Zero needs none."""
    return isinstance(value, Integral) and hasattr(value, "__index__") and not isinstance(value, bool | Nanoseconds) and value != 0


def unit_advice(value: int) -> str:
    """Say how an integer is read, and how to state its unit."""
    meant = format_duration(value)
    advice = f'write "{value}s" for seconds' if value < MILLISECOND else f'write "{meant}", or "{value}s" for seconds'
    return f"{value} means {meant}, since integers are nanoseconds; {advice}"


def duration_ns(field: str, value: Duration) -> int:
    """Return an argument in nanoseconds. Raises ValueError, naming ``field``, for one that is negative or malformed."""
    if isinstance(value, Real) and not isinstance(value, Integral):
        raise ValueError(f'{field} is {value!r}; expected a duration with its unit, such as "{value}s", or a timedelta')
    try:
        span_ns = read_duration(value, unit_ns=1)
    except ValueError as error:
        reason = str(error).replace("nanoseconds", "seconds") if isinstance(value, str) else error
        raise ValueError(f"{field} is {value!r}{' ns' if type(value) is int else ''}; {reason}") from None
    if is_bare_integer(value):
        warn_of_unit(field, span_ns)
    return span_ns


def warn_of_unit(field: str, value: int) -> None:
    """Raise a ``UnitWarning`` at the line of the program that called kubesim."""
    frame, level = sys._getframe(), 1
    while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith(("kubesim.", "contextlib")):
        frame, level = frame.f_back, level + 1
    warnings.warn(f"{field}: {unit_advice(value)}", UnitWarning, stacklevel=level)
