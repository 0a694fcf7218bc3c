"""A kopf operator on the cluster's clock.

The operator and the cluster take turns. Requests from the operator's event loop are collected during its round and answered afterwards
in a fixed order. A blocking client is answered at once, which is deterministic too, because nothing else runs meanwhile.
"""

import math
import sys
import time
import traceback
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from threading import Thread

import kopf

from kubesim.cluster.custom.contract import TIMER_NS_MAX
from kubesim.cluster.custom.supervisor import Supervisor
from kubesim.kernel.time import MICROSECOND, SECOND
from kubesim.server.apiserver.app import App
from kubesim.server.operators.endpoint import Endpoint
from kubesim.server.operators.gateway import Gateway, application
from kubesim.server.operators.kopf_thread import KopfThread, Source
from kubesim.server.operators.loop import SteppedLoop
from kubesim.server.operators.operator import Operator
from kubesim.server.operators.patches import patched, use_kubeconfig
from kubesim.server.operators.threads import OperatorLoop, interrupt

QUIET_NS = 70 * SECOND  # without a change, before it counts as converged: more than kopf's default back-off
BLOCKED_SECONDS = 0.05  # of silence with a request open: the handler waits for the cluster
WEBHOOK_POLL_SECONDS = 0.005
STOP_ROUNDS_MAX = 100
_free_endpoints: list[Endpoint] = []  # reused, because client libraries cache their configuration for the life of the process


class KopfOperator(Operator):
    """Runs a kopf operator. ``app`` is the HTTP API of a cluster that is served already."""

    combinations = 10

    def __init__(self, supervisor: Supervisor, name: str | None, source: Source, timeout: float, app: App | None = None) -> None:
        super().__init__(supervisor, name, timeout)
        if not callable(source) and not Path(source).is_file():
            raise FileNotFoundError(f"{source}: no such file; expected a kopf operator, or a command as a list of strings")
        app = app or application(supervisor)
        self.thread: KopfThread | None = None
        self._source = source
        self._epoch_ns = self.kernel.now_ns // SECOND * SECOND
        self._lead_ns = 0  # of the operator's clock over the cluster's
        self._awaited = (-1, 0)  # the progress count, and the last of the timers that were pending then
        self._resources = ExitStack()
        endpoint = _free_endpoints.pop() if _free_endpoints else Endpoint(uses_tls=False)
        self._resources.callback(_free_endpoints.append, endpoint)
        self._resources.enter_context(patched(endpoint.kubeconfig))
        self.gateway = Gateway(app, endpoint, self.name, SteppedLoop(self._clock, self.wakeup.set))
        self._resources.callback(self.gateway.close)

    def _clock(self) -> float:
        return (self.kernel.now_ns - self._epoch_ns) / SECOND

    def _own_clock(self) -> float:
        return (self.kernel.now_ns + self._lead_ns - self._epoch_ns) / SECOND

    def _settings(self) -> kopf.OperatorSettings:
        return kopf.OperatorSettings()

    def start(self) -> None:
        self._bury()
        gateway = self.gateway
        loop = OperatorLoop(self._own_clock, self._epoch_ns // SECOND, gateway.ordered_ports, self.record)
        on_idle = partial(gateway.loop.call_soon_threadsafe, self._stop_waiting)
        thread = KopfThread(self._source, self._settings(), gateway.endpoint, loop, on_idle)
        self.thread, self._start_ns = thread, self.kernel.now_ns
        self.start_count += 1
        thread.start()
        gateway.is_open = True
        self.wakeup.set()
        if not self.kernel.is_running:  # it watches before the scenario goes on
            self.kernel.run_due(self.kernel.now_ns)

    def _stop_waiting(self) -> None:
        self.gateway.loop.wait_seconds = 0

    def turn(self) -> None:
        """Answer the requests of the last round, and run the next."""
        thread, gateway = self.thread, self.gateway
        assert thread is not None
        gateway.release()
        if gateway.is_open and not self._round(thread):
            raise self.failure(f"hangs: it has kept running for {self.timeout:g} s of real time")
        if not gateway.is_open:
            return
        if thread.exit is not None:
            self.record("".join(traceback.format_exception(thread.exit, limit=-3)))
            self.on_exit("has exited" if thread.ready.is_set() else "did not start")
        elif not thread.ready.is_set() and self.kernel.now_ns >= self._start_ns + TIMER_NS_MAX:
            raise self.failure("did not start: its startup handlers have not succeeded in 10 minutes of the cluster's time")
        elif gateway.waiting or gateway.is_calling_out:
            gateway.loop.run_until_idle(0 if gateway.waiting else WEBHOOK_POLL_SECONDS)
            self.wakeup.set()
        else:
            self._follow_timers(thread)

    def _round(self, thread: KopfThread, is_last: bool = False) -> bool:
        """Serve blocking clients until the operator is idle or waits for the cluster; False if it hangs."""
        use_kubeconfig(self.gateway.endpoint.kubeconfig)
        if not thread.is_busy:
            thread.begin_round(is_last)
        deadline = time.monotonic() + self.timeout
        while thread.is_busy:
            self.gateway.loop.run_until_idle(BLOCKED_SECONDS, deadline)
            if thread.is_busy and time.monotonic() > deadline:
                self._abandon(thread)
                return False
            if thread.is_busy and self.gateway.open_count and self.gateway.is_open:
                if not thread.loop.running:
                    break
                thread.loop.carry_on()
            elif thread.is_busy:
                self._on_silence(thread)
        self.gateway.loop.run_until_idle()
        return True

    def _on_silence(self, thread: KopfThread) -> None:
        """Called repeatedly while the operator is busy and has no request open."""

    def _abandon(self, thread: KopfThread) -> None:
        self.thread, thread.loop.is_dead = None, True
        hanging: list[Thread] = [*thread.loop.running]
        for each in hanging or [thread]:
            self.record("".join(traceback.format_stack(sys._current_frames().get(each.ident or 0), 4)))
            interrupt(each)
        thread.loop.running.clear()
        thread.loop.carry_on()
        thread.begin_round(is_last=True)
        thread.join(1)

    def _own_timers(self, thread: KopfThread) -> list[int]:
        return [self._time_ns(when) - self._lead_ns for when in thread.loop.timers()]

    def _follow_timers(self, thread: KopfThread) -> None:
        own = [] if thread.is_busy else self._own_timers(thread)  # a blocked loop runs no timers
        served = map(self._time_ns, self.gateway.loop.timers())
        if not thread.ready.is_set():
            own.append(self._start_ns + TIMER_NS_MAX)
        self.set_timer(min((*own, *served), default=None), self.wakeup.set)
        progress = self.supervisor.progress
        if self._awaited[0] != progress.count or progress.time_ns == self.kernel.now_ns:
            self._awaited = progress.count, max((each for each in own if each <= self.kernel.now_ns + TIMER_NS_MAX), default=0)

    def _time_ns(self, when: float) -> int:
        return self._epoch_ns + math.ceil(min(when, self._clock() + 1e8) * 1e6 - 0.25) * MICROSECOND

    def busy_until_ns(self) -> int:
        return max(max(self.supervisor.progress.time_ns, self.supervisor.faults.held_until_ns) + QUIET_NS, self._awaited[1])

    def stop(self) -> None:
        """Let kopf run its cleanup handlers. Its timers are skipped; the cluster's clock stays where it is."""
        thread = self.thread
        if thread is None or not self.gateway.is_open:
            return
        thread.loop.call_soon_threadsafe(thread.stopping.set)
        for _ in range(STOP_ROUNDS_MAX):
            if not self._round(thread) or thread.exit is not None:
                break
            if not self.gateway.waiting:
                thread.loop.clock = partial(float, min(thread.loop.timers(), default=thread.loop.time()))
            self.gateway.release()
        self.kill()

    def kill(self) -> None:
        self.gateway.disconnect()
        self.set_timer(None)
        if self.thread is not None:
            self.thread.loop.is_dead = True

    def _bury(self) -> None:
        """End the thread of a killed operator. ``kill`` cannot: a fault calls it in the middle of a request."""
        thread, self.thread = self.thread, None
        if thread is not None and (not thread.is_busy or self._round(thread)) and self._round(thread, is_last=True):
            for each in (thread, *thread.loop.workers):
                each.join(1)
        self.gateway.release()

    def close(self) -> None:
        with self._resources:
            self.kill()
            self._bury()
