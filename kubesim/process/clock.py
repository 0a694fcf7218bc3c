"""The clock that one process reads."""

import math
import time
from collections.abc import Callable

from kubesim.kernel.time import MICROSECOND, SECOND

READS_PER_TICK = 1_000
SLEEP_SECONDS_MAX = 4e9  # a longer sleep would overflow 64 bits of nanoseconds


def real_seconds() -> float:
    """The machine's monotonic clock, which is never redirected."""
    return time.clock_gettime(time.CLOCK_MONOTONIC)


class Clock:
    """Follows ``source``, a Unix time in ns. ``time.monotonic()`` counts from ``origin_ns``, to keep the precision of a float."""

    def __init__(self, source: Callable[[], int], origin_ns: int) -> None:
        self._source = source
        self.origin_ns = origin_ns
        self.read_count = 0  # since a thread was last given the turn
        self._floor_ns = 0

    def now_ns(self) -> int:
        """The Unix time."""
        return max(self._source(), self._floor_ns)

    def skip_to(self, time_ns: int) -> None:
        """Move ahead of the source. The clock then stands until the source has caught up."""
        self._floor_ns = max(self._floor_ns, time_ns)

    def read_ns(self) -> int:
        """The Unix time for the process's own code. It advances by 1, 2, 4 ns and up to 1 µs after each thousand reads in one turn.

        Code such as ``while now() - start < 15: sleep(start + 15 - now())`` relies on a clock that never stands: rounding can make the
        condition true and the delay zero at once.
        """
        self.read_count += 1
        if self.read_count % READS_PER_TICK == 0:
            doublings = min(self.read_count // READS_PER_TICK - 1, 10)
            self.skip_to(self.now_ns() + 2**doublings)
        return self.now_ns()

    def monotonic(self) -> float:
        """What ``time.monotonic()`` returns."""
        return (self.read_ns() - self.origin_ns) / SECOND

    def deadline_ns(self, seconds: float | None) -> int | None:
        """When a timeout ends: in whole microseconds, and in the future unless it is zero. None stays None."""
        if seconds is None:
            return None
        return self.now_ns() + (max(whole_microseconds_ns(seconds), MICROSECOND) if seconds > 0 else 0)


def whole_microseconds_ns(seconds: float) -> int:
    """Round up to microseconds, ignoring the error of a float."""
    return math.ceil(min(seconds, SLEEP_SECONDS_MAX) * 1e6 - 0.25) * MICROSECOND
