"""The kopf operator of a served cluster, whose test may wait for it in virtual time or in real time."""

import asyncio
import time
from collections import Counter
from collections.abc import Callable

import kopf

from kubesim.cluster.custom.supervisor import Supervisor
from kubesim.kernel.time import MICROSECOND, MILLISECOND, SECOND
from kubesim.server.apiserver.app import App
from kubesim.server.kopf_operator import READY_SECONDS_MAX, impatient
from kubesim.server.operators.kopf_operator import KopfOperator
from kubesim.server.operators.kopf_thread import KopfThread, Source
from kubesim.server.operators.threads import Worker

POLL_NS = 10 * MILLISECOND
GRACE_NS = 100 * MILLISECOND  # shorter pauses of the test do not count, so that a test in virtual time stays deterministic
STALL_SECONDS, STALL_CPU_SECONDS = 0.5, 0.01  # a handler that uses less CPU waits for something outside the cluster
EXACT_SHORT_TIMERS = 100
SHORT_TIMER_NS_MAX = 60 * SECOND


class ServedKopf(KopfOperator):
    """Its clock is the cluster's, plus the real time for which that has been paused. Its default back-offs are short."""

    def __init__(self, supervisor: Supervisor, user: str, source: Source, app: App) -> None:
        super().__init__(supervisor, supervisor.free_name(None, user), source, READY_SECONDS_MAX, app)
        self._polled = time.monotonic_ns(), self.kernel.now_ns
        self._paused_ns = 0
        self._short_timers = _ShortTimers()
        self._active = time.monotonic(), time.process_time()
        self._detached: list[Worker] = []

    def _settings(self) -> kopf.OperatorSettings:
        settings: kopf.OperatorSettings = impatient(super()._settings())
        return settings

    def poll(self, wake: Callable[[], object]) -> None:
        """From now on, serve the operator's timers and real sockets while the cluster's clock is paused. ``wake`` runs the kernel."""
        if self not in self.supervisor.controllers.values():
            return
        before, self._polled = self._polled, (time.monotonic_ns(), self.kernel.now_ns)
        moved_ns = self._polled[1] - before[1]
        behind_ns = self._polled[0] - before[0] - moved_ns
        # One long call into the server counts as one poll.
        self._paused_ns = self._paused_ns + min(behind_ns, POLL_NS) if moved_ns < POLL_NS else 0
        if self._paused_ns > GRACE_NS:
            self._lead_ns += max(behind_ns, 0) // MICROSECOND * MICROSECOND
            self._short_timers = _ShortTimers()
        if self._paused_ns:
            self.wakeup.set()
            wake()
        asyncio.get_running_loop().call_later(POLL_NS / SECOND, self.poll, wake)

    def has_started(self, deadline: float) -> bool:
        """Whether the startup handlers have succeeded. Raises OperatorError if they failed, or after a ``time.monotonic`` deadline."""
        thread = self.thread
        if thread is not None and thread.ready.is_set():
            return True
        if thread is None or thread.exit is not None or time.monotonic() > deadline:
            raise self.failure("did not start")
        return False

    @property
    def waits_in_real_time(self) -> bool:
        """Whether a handler is blocked on something that the cluster's clock cannot bring about."""
        return any(each.is_alive() for each in self._detached)

    def turn(self) -> None:
        """Answer the requests of the last round, and run the next."""
        self._active = time.monotonic(), time.process_time()
        super().turn()

    def _on_silence(self, thread: KopfThread) -> None:
        """Stop waiting for a blocked handler: it may be waiting for the test, which is waiting for the server."""
        now = time.monotonic(), time.process_time()
        if now[1] - self._active[1] > STALL_CPU_SECONDS:
            self._active = now
        elif now[0] - self._active[0] > STALL_SECONDS:
            self._active = now
            for worker in [*thread.loop.running]:
                self._detached = [*filter(Worker.is_alive, self._detached), worker]
                thread.loop.carry_on(worker)

    def _own_timers(self, thread: KopfThread) -> list[int]:
        return self._short_timers.spaced(super()._own_timers(thread), self.kernel.now_ns)


class _ShortTimers:
    """Slows down a long chain of timers under a second: a handler that always fails would be retried 72,000 times in a virtual hour."""

    def __init__(self) -> None:
        self._actual: dict[tuple[int, int], int] = {}  # when a timer is due, and its number among those due then -> when it fires
        self._count = 0  # of the instants in the chain
        self._last_ns = self._end_ns = 0

    def spaced(self, timers: list[int], now_ns: int) -> list[int]:
        keys = [(due_ns, number) for due_ns, count in Counter(timers).items() for number in range(count)]
        self._actual = {key: self._actual.get(key) or self._place(key[0], now_ns) for key in keys}
        return [*self._actual.values()]

    def _place(self, due_ns: int, now_ns: int) -> int:
        if due_ns - now_ns >= SECOND - MILLISECOND:
            return due_ns
        self._count = 0 if now_ns > self._end_ns else self._count + (now_ns != self._last_ns)
        doublings = min(max(self._count - EXACT_SHORT_TIMERS, 0), 32)
        due_ns = now_ns + min((due_ns - now_ns) << doublings, SHORT_TIMER_NS_MAX)
        self._last_ns, self._end_ns = now_ns, max(self._end_ns, due_ns)
        return due_ns
