"""The limit on a cluster's virtual time, and the warning for an integer duration (nanoseconds) that was probably meant as seconds."""

from kubesim.api.problems import Problem
from kubesim.kernel.durations import Duration, duration_ns, is_bare_integer, unit_advice
from kubesim.kernel.time import DAY, MILLISECOND, read_duration

__all__ = ["RUN_NS_MAX", "YEARS_MAX", "Duration", "duration_ns", "unit_warning"]

YEARS_MAX = 100
RUN_NS_MAX = YEARS_MAX * 365 * DAY  # the longest that a cluster can run; timers set beyond that must still fit in 64 bits


def unit_warning(field: str, value: Duration) -> Problem | None:
    """Return a warning for an integer so small that it was probably meant as seconds or milliseconds."""
    if not is_bare_integer(value):
        return None
    span_ns = read_duration(value, unit_ns=1)
    return Problem(field, unit_advice(span_ns)) if span_ns < MILLISECOND else None
