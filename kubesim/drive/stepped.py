"""Run a simulation on the caller's asyncio event loop, with the virtual clock paused until ``advance`` is called.

The kernel's events that are due now run as soon as possible, and later ones only in ``advance``. An hour's back-off thus takes no real
time, and a test controls exactly how far the simulation has run.
"""

import asyncio
import time
from asyncio import AbstractEventLoop
from collections.abc import Callable

from kubesim.kernel.loop import Kernel

SLICE_NS = 5_000_000  # the wall time for which the kernel runs before the asyncio loop gets control again
PAUSED_EVENTS = 2_000  # this many events run without a break while the clock is paused


def run_slice(run: Callable[[int, int], int], time_ns: int, event_count: int = 1) -> bool:
    """Run the events up to ``time_ns`` with a kernel's ``run_due`` or ``drain``, for about ``SLICE_NS``. Return whether some may be left.

    The wall clock is read after every ``event_count`` events.
    """
    deadline_ns = time.perf_counter_ns() + SLICE_NS
    while run(time_ns, event_count) == event_count:
        if time.perf_counter_ns() >= deadline_ns:
            return True
    return False


async def run_ahead(kernel: Kernel, end_ns: int, until: Callable[[], bool] | None, is_watched: Callable[[], bool]) -> bool:
    """Run a kernel at full speed until the time ``end_ns``, or until ``until()`` is true. Return whether ``until()`` became true.

    ``until`` is checked each time all events of one virtual time have run. This coroutine yields to the event loop after each slice.
    While ``is_watched()`` reports that an API client has a watch open, it also yields after each virtual time, so that the client sees
    changes in order. Other tasks may advance the kernel meanwhile, even past ``end_ns``.
    """
    await _run_instant(kernel, kernel.now_ns)
    while until is None or not until():
        next_ns = kernel.next_time()
        if not 0 <= next_ns <= end_ns:  # next_ns is negative if there are no events
            kernel.run_due(max(end_ns, kernel.now_ns))
            return until is not None and until()
        # ``drain`` runs the events up to a time as ``run_due`` does, but leaves the clock at the last event instead of at that time.
        if until is not None or is_watched():
            await _run_instant(kernel, next_ns)
        else:
            run_slice(kernel.drain, end_ns)
        await asyncio.sleep(0)
    return True


async def _run_instant(kernel: Kernel, time_ns: int) -> None:
    while run_slice(kernel.drain, time_ns):
        await asyncio.sleep(0)


class SteppedDriver:
    """Runs a kernel on an event loop with a paused clock.

    ``is_watched()`` returns whether an API client has a watch open (see ``run_ahead``). The default always returns False.
    """

    def __init__(self, kernel: Kernel, loop: AbstractEventLoop, is_watched: Callable[[], bool] = lambda: False) -> None:
        self.kernel = kernel
        self.is_watched = is_watched
        self._loop = loop
        self._is_scheduled = False
        self._is_stopped = False
        self._advance_count = 0  # the calls of ``advance`` that are in progress

    def now_ns(self) -> int:
        """Return the kernel's time, which only ``advance`` moves."""
        return self.kernel.now_ns

    def wake(self) -> None:
        """Ask the event loop to run the kernel's events that are due now."""
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_soon(self._run_due_events)

    def _run_due_events(self) -> None:
        self._is_scheduled = False
        # What a request has made due runs before the next request is read, so that a test's history does not depend on the machine's load.
        event_count = 1 if self._advance_count else PAUSED_EVENTS
        if not self._is_stopped and run_slice(self.kernel.run_due, self.kernel.now_ns, event_count):
            self.wake()

    async def advance(self, duration_ns: int, until: Callable[[], bool] | None = None) -> bool:
        """Advance virtual time by ``duration_ns``, but stop early if ``until()`` becomes true. Return whether it did."""
        self._advance_count += 1
        try:
            return await run_ahead(self.kernel, self.kernel.now_ns + duration_ns, until, self.is_watched)
        finally:
            self._advance_count -= 1

    def stop(self) -> None:
        """Stop running the kernel."""
        self._is_stopped = True
