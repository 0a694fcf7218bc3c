"""Keep Python's garbage collector from rescanning a growing cluster while a call runs.

A run allocates millions of long-lived objects and almost no cycles, so collections of the older generations find nothing and take a
third of the time. They are postponed while a call runs. Young collections continue, nothing is frozen, and the thresholds are restored
afterwards. A collector that the host has disabled or tuned is left alone.
"""

import gc
import threading
from collections.abc import Iterator
from contextlib import contextmanager

DEFAULT_THRESHOLDS = ((700, 10, 10), (2000, 10, 10))  # up to Python 3.12, and 3.13; an incremental collector needs no help
POSTPONED_OBJECTS_MAX = 2_000_000  # net allocations after which an older collection runs anyway, which bounds garbage in a long call


class Postponement:
    """Shared by all threads: the first call to begin raises the threshold, and the last to end restores it."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._call_count = 0
        self._saved: tuple[int, int, int] | None = None
        self._young_count = 0  # the collector's count of young collections when the first call began
        self._skipped_count = 0  # young collections since the last catch-up that did not count towards older ones

    @contextmanager
    def during_call(self) -> Iterator[None]:
        """Postpone older collections inside this block."""
        with self._lock:
            if not self._call_count and gc.isenabled() and gc.get_threshold() in DEFAULT_THRESHOLDS:
                self._saved, self._young_count = gc.get_threshold(), gc.get_count()[1]
                gc.set_threshold(*_raised(self._saved))
            self._call_count += 1
        try:
            yield
        finally:
            with self._lock:
                self._call_count -= 1
                if not self._call_count and self._saved is not None:
                    self._skipped_count += (gc.get_count()[1] - self._young_count) % _raised(self._saved)[1]
                    if gc.get_threshold() == _raised(self._saved):  # else the host has set its own meanwhile
                        gc.set_threshold(*self._saved)
                    self._saved = None

    @contextmanager
    def during_creation(self) -> Iterator[None]:
        """Like ``during_call``, for a block that builds a simulation. An earlier one that is garbage is freed while it is young."""
        self.catch_up()
        with self.during_call():
            yield

    def catch_up(self) -> None:
        """Run the skipped middle collections, so that Python's own rule for a full one frees earlier clusters.

        Only the first has anything to scan; the others advance the counter, which matters up to its threshold of 10.
        """
        due, self._skipped_count = -(-self._skipped_count // 10), 0
        for _ in range(min(due, 11) if gc.isenabled() else 0):
            gc.collect(1)
            self._young_count = 0


def _raised(thresholds: tuple[int, int, int]) -> tuple[int, int, int]:
    return thresholds[0], POSTPONED_OBJECTS_MAX // thresholds[0], thresholds[2]


POSTPONEMENT = Postponement()
