"""Runs the kernel inside an asyncio event loop, in real time or a multiple of it.

The asyncio loop is in control. Code that handles input, such as an HTTP request, calls ``wake()`` first, so that the kernel's time is
current. Once per loop iteration, ``RealTimeDriver`` then runs the ``work`` callbacks, the kernel's due events and the ``flush`` callbacks,
in that order.

A kernel that cannot keep up runs for a few milliseconds at a time, so that the loop can serve requests in between. Its time then lags
behind the wall clock until it has caught up, but it never goes back.
"""

import time
from asyncio import AbstractEventLoop, Handle
from collections.abc import Callable

from kubesim.drive.stepped import run_ahead, run_slice
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import SECOND

_NO_EVENT = -1  # what ``Kernel.next_time`` returns if the kernel has no events
FULL_SLICES_MAX = 8  # how many slices the calls of ``wake`` may use up in one loop iteration
FIRST_REPORTED_LAG_NS = 2 * SECOND  # in real time
REPORTED_LAG_GROWTH = 4  # the next report needs a lag this many times as large


class RealTimeDriver:
    """Runs ``kernel`` at ``factor`` virtual seconds per second of ``clock_ns``. It may yield after every ``slice_events`` events.

    The inputs of one loop iteration share one run of the kernel, as long as its time is less than ``tolerance_ns`` behind.
    """

    def __init__(
        self,
        kernel: Kernel,
        loop: AbstractEventLoop,
        factor: float = 1.0,
        clock_ns: Callable[[], int] = time.monotonic_ns,
        slice_events: int = 1,
        tolerance_ns: int = 0,
    ) -> None:
        if not 0 < factor < float("inf"):
            raise ValueError(f"factor is {factor}; expected a finite number above 0: virtual seconds per real second")
        self.kernel, self.factor = kernel, factor
        # Whether a client has a watch open. If so, ``advance`` yields to the loop more often, so that the client sees changes in order.
        self.is_watched: Callable[[], bool] = lambda: False
        self.work: list[Callable[[], object]] = []  # called before the kernel's due events
        self.flush: list[Callable[[], object]] = []  # called after them
        self.on_lag: Callable[[float], object] = lambda seconds: None  # called, ever more rarely, when the kernel cannot keep up
        self._tolerance_ns = tolerance_ns
        self._full_slice_count = 0  # of ``wake``, in this loop iteration
        self._behind_since_ns: int | None = None  # on ``clock_ns``
        self._next_reported_lag_ns = FIRST_REPORTED_LAG_NS
        self._loop, self._clock_ns, self._slice_events = loop, clock_ns, slice_events
        self._wall_start_ns, self._virtual_start_ns = clock_ns(), kernel.now_ns
        self._timer: Handle | None = None
        self._timer_ns = _NO_EVENT  # the virtual time for which ``_timer`` is set
        self._is_scheduled = self._is_stopped = False

    def now_ns(self) -> int:
        """Return the virtual time that corresponds to the wall clock now."""
        elapsed_ns = self._clock_ns() - self._wall_start_ns
        return self._virtual_start_ns + (elapsed_ns if self.factor == 1.0 else int(elapsed_ns * self.factor))

    def wake(self) -> None:
        """Bring the kernel's time up to date, and call ``soon``."""
        now_ns = self.now_ns()
        is_current = self._is_scheduled and 0 <= now_ns - self.kernel.now_ns < self._tolerance_ns
        if not is_current and self._full_slice_count < FULL_SLICES_MAX:
            self._full_slice_count += run_slice(self.kernel.run_due, now_ns, self._slice_events)
        self.soon()

    def soon(self) -> None:
        """Schedule ``work``, the due events and ``flush`` to run before the loop next waits for input."""
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_soon(self._on_soon)

    def _on_soon(self) -> None:
        self._is_scheduled = False
        self._full_slice_count = 0
        self._run()

    def _on_timer(self) -> None:
        self._timer = None
        self._run()

    def _run(self) -> None:
        if self._is_stopped:
            return
        for work in self.work:
            work()
        is_behind = run_slice(self.kernel.run_due, self.now_ns(), self._slice_events)
        for flush in self.flush:
            flush()
        if is_behind:
            self._report_lag()
            self.soon()
            return
        self._behind_since_ns = None
        if self._timer is None or self._timer_ns != self.kernel.next_time():
            self._set_timer(self.kernel.next_time())

    def _report_lag(self) -> None:
        """Report a large lag that lasts. The kernel soon makes up for a slow start or a suspended process."""
        if self._behind_since_ns is None:
            self._behind_since_ns = self._clock_ns()
        has_lasted = self._clock_ns() - self._behind_since_ns >= FIRST_REPORTED_LAG_NS
        lag_ns = int((self.now_ns() - self.kernel.now_ns) / self.factor)
        if has_lasted and lag_ns >= self._next_reported_lag_ns:
            self._next_reported_lag_ns = REPORTED_LAG_GROWTH * lag_ns
            self.on_lag(lag_ns / SECOND)

    def _set_timer(self, time_ns: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_ns = time_ns
        if time_ns < 0:
            self._timer = None
        else:
            delay_seconds = max(time_ns - self.now_ns(), 0) / SECOND / self.factor
            self._timer = self._loop.call_later(delay_seconds, self._on_timer)

    async def advance(self, duration_ns: int, until: Callable[[], bool] | None = None) -> bool:
        """Skip ahead by ``duration_ns`` at full speed, or until ``until()`` is true. Return whether it became true."""
        is_reached = await run_ahead(self.kernel, self.now_ns() + duration_ns, until, self.is_watched)
        # Shift the mapping from wall time to virtual time, so that the clock continues from where the kernel is now.
        self._virtual_start_ns += max(self.kernel.now_ns - self.now_ns(), 0)
        self.wake()
        return is_reached

    def stop(self) -> None:
        """Stop running the kernel."""
        self._is_stopped = True
        self._set_timer(_NO_EVENT)  # cancels the timer
