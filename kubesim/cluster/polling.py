"""Run a cluster until a user's condition holds, which may depend on the objects or on the clock."""

from collections.abc import Callable

from kubesim.cluster.control_plane import ControlPlane
from kubesim.kernel.time import DAY, HOUR, MINUTE, SECOND

Drive = Callable[[int, Callable[[], bool]], bool]  # runs until a time or a predicate; True if it ended before the time
# (waited less than, interval) for a condition that was seen to read the clock, and for any other.
CLOCK_INTERVALS = ((2 * DAY, SECOND), (60 * DAY, MINUTE))
OTHER_INTERVALS = ((10 * MINUTE, SECOND), (10 * HOUR, MINUTE))


def run_until(plane: ControlPlane, drive: Drive, test: Callable[[], object], until_ns: int, clock_reads: Callable[[], int] | None) -> bool:
    """Run until ``test()`` is true or the time is ``until_ns``; return whether it became true.

    It is called after each write and at intervals of virtual time. The intervals are no events, so they do not change the run.

    Args:
        clock_reads: Counts how often the cluster's clock was read. None for a test of stored objects, which needs no intervals.
    """
    kernel, start_ns = plane.kernel, plane.kernel.now_ns
    revision, holds, intervals = -1, False, OTHER_INTERVALS

    def check() -> bool:
        nonlocal holds, intervals
        before = clock_reads and clock_reads()
        holds = bool(test())
        if clock_reads and clock_reads() != before:
            intervals = CLOCK_INTERVALS
        return holds

    def check_after_write() -> bool:
        nonlocal revision
        seen, revision = revision, plane.store.revision
        return holds or (seen != revision and check())

    while True:
        waited_ns = kernel.now_ns - start_ns
        step_ns = next((step_ns for below_ns, step_ns in intervals if waited_ns < below_ns), HOUR)
        is_stopped = drive(until_ns if clock_reads is None else min(kernel.now_ns + step_ns, until_ns), check_after_write)
        if holds or check() or is_stopped or kernel.now_ns >= until_ns:
            return holds
