"""A limit on real time, for the layers that may not read the wall clock."""

import time

from kubesim.kernel.durations import Duration, duration_ns, is_bare_integer
from kubesim.kernel.time import SECOND


class Deadline:
    """Passes ``span_ns`` of real time after its creation, or never if that is None."""

    def __init__(self, span_ns: int | None) -> None:
        self._end_seconds = float("inf") if span_ns is None else time.monotonic() + span_ns / SECOND

    @property
    def has_passed(self) -> bool:
        """Whether the time is up."""
        return time.monotonic() >= self._end_seconds


def deadline_after(field: str, span: Duration | None) -> Deadline:
    """Return the deadline for a user's argument. Raises ValueError, naming ``field``, for a duration without a unit."""
    if is_bare_integer(span):
        raise ValueError(f'{field} is {span!r}; expected a duration with its unit, such as "{span}s", or a timedelta')
    return Deadline(None if span is None else duration_ns(field, span))
