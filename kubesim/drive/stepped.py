"""Run a simulation on the caller's asyncio event loop, with the virtual clock paused until ``advance`` is called.

The *kernel* is the simulation's own queue of timed events. Events that are due now run as soon as possible, and later ones only in
``advance``. An hour's back-off thus takes no real time, and a test controls exactly how far the simulation has run.
"""

import asyncio
from asyncio import AbstractEventLoop
from collections.abc import Callable

from kubesim.kernel.loop import Kernel

EVENTS_PER_ITERATION = 2_000  # how many kernel events may run before the asyncio loop gets control again


async def run_ahead(kernel: Kernel, end_ns: int, until: Callable[[], bool] | None, is_watched: Callable[[], bool]) -> bool:
    """Run a kernel at full speed until the time ``end_ns``, or until ``until()`` is true. Return whether ``until()`` became true.

    ``until`` is checked each time all events of one virtual time have run. This coroutine yields to the event loop regularly. While
    ``is_watched()`` reports that an API client has a watch open, it yields after each virtual time, so that the client sees changes in
    order. Other tasks may advance the kernel meanwhile, even past ``end_ns``.
    """
    kernel.run_due(kernel.now_ns)
    while until is None or not until():
        next_ns = kernel.next_time()
        if not 0 <= next_ns <= end_ns:  # next_ns is negative if there are no events
            kernel.run_due(max(end_ns, kernel.now_ns))
            return until is not None and until()
        # ``drain`` runs the events up to a time as ``run_due`` does, but leaves the clock at the last event instead of at that time.
        if until is not None or is_watched():
            kernel.drain(next_ns)
        else:
            kernel.drain(end_ns, EVENTS_PER_ITERATION)
        await asyncio.sleep(0)
    return True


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
        kernel = self.kernel
        if not self._is_stopped and kernel.run_due(kernel.now_ns, EVENTS_PER_ITERATION) >= EVENTS_PER_ITERATION:
            self.wake()

    async def advance(self, duration_ns: int, until: Callable[[], bool] | None = None) -> bool:
        """Advance virtual time by ``duration_ns``, but stop early if ``until()`` becomes true. Return whether it did."""
        return await run_ahead(self.kernel, self.kernel.now_ns + duration_ns, until, self.is_watched)

    def stop(self) -> None:
        """Stop running the kernel."""
        self._is_stopped = True
