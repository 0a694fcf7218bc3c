"""A timeout that runs out when code is stuck, and not when a busy machine is slow to get there."""

from kubesim.hosting.threads import runtime
from kubesim.hosting.threads.clock import real_seconds

TIMEOUT_SECONDS = 120


def time_out_when(monkeypatch, is_stuck):
    """Let ``TIMEOUT_SECONDS`` of real time pass at once for the scheduler of threads, as soon as ``is_stuck()`` is true."""
    skipped_seconds = 0

    def read_clock():
        nonlocal skipped_seconds
        if is_stuck():
            skipped_seconds = TIMEOUT_SECONDS
        return real_seconds() + skipped_seconds

    monkeypatch.setattr(runtime, "real_seconds", read_clock)
