"""An asyncio event loop that has a given clock and runs only when it is told to."""

import asyncio
import math
import selectors
from collections.abc import Callable
from typing import Any

from kubesim.process.clock import real_seconds

RESOLUTION_SECONDS = 1e-6


class _Selector(selectors.DefaultSelector):
    """Leaves waiting to its loop."""

    loop: "SteppedLoop"

    def select(self, timeout: float | None = None) -> Any:
        return self.loop.wait_for_events(super().select, timeout)


class SteppedLoop(asyncio.SelectorEventLoop):
    """``clock`` gives the time in seconds. ``on_work`` is called when a callback is scheduled while the loop is not running.

    Attributes:
        ports: Where it serves processes. They wait in virtual time for sockets that are connected there.
        has_open_requests: Whether such a client waits for a response.
    """

    def __init__(self, clock: Callable[[], float], on_work: Callable[[], object] = bool) -> None:
        selector = _Selector()
        selector.loop = self
        self.clock = clock
        self.on_work = on_work
        self.ports: set[int] = set()
        self.has_open_requests: Callable[[], bool] = bool
        self.wait_seconds = self.deadline = self._reached = 0.0
        self._keeps_waiting: Callable[[], bool] | None = None
        super().__init__(selector)
        self._clock_resolution = RESOLUTION_SECONDS
        self._transports: dict[int, Any] = {}  # not weak, as asyncio has it: abandoned connections are closed too

    def wait_for_events(self, select: Callable[[float], Any], timeout: float | None) -> Any:
        """Poll the sockets, and stop the loop where an ordinary one would sleep."""
        if real_seconds() > self.deadline or (self._keeps_waiting is not None and not self._keeps_waiting()):
            self.wait_seconds = 0
        if self.reach_next_timer() or timeout == 0:
            return select(0)
        events = select(self.wait_seconds)
        if not events:
            self.stop()
        return events

    def time(self) -> float:
        """The time of the loop's clock."""
        return max(self.clock(), self._reached)

    def skip_to(self, when: float) -> None:
        """Let the time be at least ``when``."""
        self._reached = max(self._reached, when)

    def reach_next_timer(self) -> bool:
        """Round the time up to a timer that is due within the resolution. Code that sleeps "for the rest" would spin otherwise."""
        heap = vars(self)["_scheduled"]
        is_due = bool(heap) and heap[0].when() < self.time() + RESOLUTION_SECONDS
        if is_due:
            self.skip_to(heap[0].when())
        return is_due

    def call_soon(self, callback: Any, *arguments: Any, context: Any = None) -> asyncio.Handle:  # type: ignore[override]
        """Schedule a callback."""
        if not self.is_running():
            self.on_work()
        return super().call_soon(callback, *arguments, context=context)

    def run_until_idle(
        self, wait_seconds: float = 0.0, deadline: float = math.inf, keeps_waiting: Callable[[], bool] | None = None
    ) -> None:
        """Run until nothing is due and the sockets have been silent for ``wait_seconds`` of real time.

        It does not wait past ``deadline``, a ``time.monotonic``, or once ``keeps_waiting()`` is false. It may be called from a callback
        or task of another loop.
        """
        outer = asyncio._get_running_loop()
        task = outer and asyncio.current_task(outer)
        if task:  # from Python 3.14 on, a thread has one current task for all its loops
            asyncio._leave_task(task.get_loop(), task)
        asyncio._set_running_loop(None)
        self.wait_seconds, self.deadline, self._keeps_waiting = wait_seconds, deadline, keeps_waiting
        try:
            self.run_forever()
        finally:
            asyncio._set_running_loop(outer)
            if task:
                asyncio._enter_task(task.get_loop(), task)

    def timers(self) -> list[float]:
        """When the pending timers are due."""
        return [timer.when() for timer in vars(self)["_scheduled"] if not timer.cancelled()]

    def abort_connections(self) -> None:
        """Close all sockets that the loop has connected or accepted."""
        for transport in list(self._transports.values()):
            if hasattr(transport, "abort") and not transport.is_closing():
                transport.abort()

    def cancel_tasks(self) -> bool:
        """Cancel all tasks; return whether there were any."""
        return bool([task.cancel() for task in asyncio.all_tasks(self)])
