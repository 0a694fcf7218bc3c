"""The loops behind ``Embedded.wait_for``: advance a served cluster's clock, and give its clients real time to react."""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from kubesim.cluster.waiting.condition_wait import ConditionWait
from kubesim.drive.session import check_intact
from kubesim.drive.stepped import SteppedDriver
from kubesim.server.apiserver.process import Process

if TYPE_CHECKING:
    from kubesim.server.embedded import Embedded

CATCH_UP_SECONDS_MAX = 3.0  # the real time for which ``wait_for`` lets clients react before its first check
POLL_SECONDS = 0.002
REACTION_SECONDS = 0.005  # the real time that clients get to react to a watch event before the clock moves on


class WouldDeadlock(RuntimeError):
    """Raised when an HTTP client is used in the server's own thread, where the response could never arrive."""


class ServedWaiter:
    """Waits for conditions on one server. ``run`` is called in the caller's thread, and the coroutines run in the server's ``loop``.

    ``check_operators`` raises if the user's code has failed. ``needs_timers`` returns whether that code may await a virtual timer.
    """

    def __init__(
        self,
        served: "Embedded",
        process: Process,
        loop: asyncio.AbstractEventLoop,
        check_operators: Callable[[], None],
        needs_timers: Callable[[], bool],
    ) -> None:
        self._served = served
        self._process = process
        self._loop = loop
        self._check_operators = check_operators
        self._needs_timers = needs_timers

    def run(self, wait: ConditionWait, end_ns: int, patience_seconds: float) -> bool:
        """Return whether the condition becomes true by the virtual time ``end_ns``."""
        if wait.catches_up and self._served.wait(self._let_controllers_react(wait, end_ns)):
            return False
        deadline = self._loop.time() + patience_seconds
        try:
            return self._served.wait(self._wait_for(wait.holds, end_ns, deadline))
        except WouldDeadlock:
            if isinstance(wait.condition, str):
                raise
            return self._wait_in_caller(wait.condition, end_ns, deadline)

    async def _let_controllers_react(self, wait: ConditionWait, timeout_ns: int) -> bool:
        """Run the steps of ``CatchUp``, and let the clients react to each watch event. On the wall clock, the steps take real time.

        Return True if the steps reached the time ``timeout_ns`` and the condition was false then.
        """
        cluster = self._process.cluster
        deadline = self._loop.time() + CATCH_UP_SECONDS_MAX
        if self._process.clock.is_watched():  # a client may be reacting to an event that it has got already
            await self._wait_for_idle_clients(deadline)
        is_late = False
        for step_end_ns, must_hold in wait.catch_up_steps(timeout_ns):
            while cluster.kernel.now_ns < step_end_ns:
                self._check_operators()
                check_intact(cluster.kernel)
                await self._run_next_event(step_end_ns, deadline)
            if must_hold:
                is_late = not await self._evaluate(wait)
        return is_late

    async def _evaluate(self, wait: ConditionWait) -> Any:
        """Evaluate a condition once: in the server's loop, or in another thread if it sends HTTP requests."""
        try:
            return wait.holds()
        except WouldDeadlock:
            if isinstance(wait.condition, str):
                raise
            return await asyncio.to_thread(wait.condition, self._served.cluster)

    async def _run_next_event(self, end_ns: int, deadline: float) -> None:
        """Let the clock reach the next event, or ``end_ns`` if that is earlier. Once ``deadline`` has passed, take no real time."""
        driver = self._process.driver
        if not isinstance(driver, SteppedDriver) and self._loop.time() < deadline:
            await asyncio.sleep(POLL_SECONDS)
            await driver.advance(0)  # brings the kernel's time up to the wall clock's
            return
        next_ns = driver.kernel.next_time()  # negative if no event is scheduled
        stop_ns = next_ns if 0 <= next_ns < end_ns else end_ns
        await driver.advance(max(stop_ns - driver.now_ns(), 0))
        if self._process.app.watches.has_pending_events:
            await self._wait_for_idle_clients(deadline)

    def _wait_in_caller(self, is_met: Callable[[Any], Any], end_ns: int, deadline: float) -> bool:
        """Wait for a condition that sends HTTP requests. It is evaluated in the caller's thread, again after each write."""
        store = self._served.call(lambda: self._process.cluster.parts.store)
        seen_revision = store.revision

        def has_changed() -> bool:
            return store.revision != seen_revision

        while not is_met(self._served.cluster):
            if self._loop.time() >= deadline:  # the condition's own writes must not prolong the wait
                seen_revision = store.revision
            if not self._served.wait(self._wait_for(has_changed, end_ns, deadline)):
                return is_met(self._served.cluster)
            seen_revision = store.revision
        return True

    async def _wait_for(self, is_met: Callable[[], Any], end_ns: int, deadline: float) -> bool:
        """Wait in the server's loop until ``is_met()``, and return whether it became true.

        ``end_ns`` is the limit in virtual time. Once the real time ``deadline`` has passed, an idle cluster's clock advances to ``end_ns``.
        """
        driver = self._process.driver
        kernel = driver.kernel
        app = self._process.app
        while not is_met():
            self._check_operators()
            check_intact(kernel)
            if kernel.now_ns >= end_ns and not isinstance(driver, SteppedDriver):
                return False
            next_ns = kernel.next_time()  # negative if no event is scheduled
            # Advance to the next event if the cluster has work, or if the user's controllers may be waiting for a virtual timer.
            is_event_in_range = 0 <= next_ns <= end_ns
            is_idle = self._process.cluster.parts.is_settled  # with several hosts, messages in flight count too
            if isinstance(driver, SteppedDriver) and (self._needs_timers() or not is_idle) and is_event_in_range:
                await driver.advance(max(next_ns - kernel.now_ns, 0), is_met)
                if app.watches.has_pending_events:
                    await self._wait_for_idle_clients(deadline)
            elif self._loop.time() >= deadline:
                return await driver.advance(max(end_ns - kernel.now_ns, 0), is_met)
            else:
                await asyncio.sleep(POLL_SECONDS)
        return True

    async def _wait_for_idle_clients(self, deadline: float) -> None:
        """Wait until no request has completed for ``REACTION_SECONDS``, or until ``deadline``."""
        app = self._process.app
        last_count = -1
        while app.requests.completed_count != last_count and self._loop.time() < deadline:
            last_count = app.requests.completed_count
            await asyncio.sleep(REACTION_SECONDS)
