"""A kopf operator on the cluster's clock.

The operator and the cluster take turns. Requests from the operator's event loop are collected during its round and answered afterwards
in a fixed order. A blocking client is answered at once, which is deterministic too, because nothing else runs meanwhile.
"""

import logging
import math
import os
import sys
import threading
import time
import traceback
from contextlib import ExitStack
from functools import partial
from threading import Thread

import kopf

from kubesim.cluster.custom.contract import TIMER_NS_MAX, OperatorError
from kubesim.cluster.custom.supervisor import Supervisor
from kubesim.kernel.time import MICROSECOND, SECOND
from kubesim.server.apiserver.app import App
from kubesim.server.operators.endpoint import Endpoint
from kubesim.server.operators.environment import Environment
from kubesim.server.operators.gateway import Gateway, application
from kubesim.server.operators.kopf_thread import KopfThread, check_kopf
from kubesim.server.operators.loop import SteppedLoop
from kubesim.server.operators.operator import Operator
from kubesim.server.operators.patches import patched
from kubesim.server.operators.program import Program
from kubesim.server.operators.threads import OperatorLoop, interrupt
from kubesim.server.operators.webhooks import OperatorWebhooks

QUIET_NS = 70 * SECOND  # without a change, before it counts as converged: more than kopf's default back-off
WEBHOOK_POLL_SECONDS = 0.005
_free_endpoints: list[Endpoint] = []  # reused, because client libraries cache their configuration for the life of the process


class KopfOperator(Operator):
    """Runs a kopf operator. ``app`` is the HTTP API of a cluster that is served already."""

    combinations = 10
    is_in_step = True  # its requests are answered inside its turn
    blocked_seconds = 0.05  # of silence with a request open: the handler waits for the cluster

    def __init__(self, supervisor: Supervisor, name: str | None, program: Program, timeout: float, app: App | None = None) -> None:
        super().__init__(supervisor, name, timeout)
        check_kopf()
        app = app or application(supervisor)
        self.thread: KopfThread | None = None
        self._program = program
        self._epoch_ns = self.kernel.now_ns // SECOND * SECOND
        self._lead_ns = 0  # of the operator's clock over the cluster's
        self._awaited = (-1, 0)  # the progress count, and the last of the timers that were pending then
        with ExitStack() as resources:
            endpoint = _free_endpoints.pop() if _free_endpoints else Endpoint(uses_tls=False)
            resources.callback(_free_endpoints.append, endpoint)
            resources.enter_context(patched())
            self.gateway = Gateway(app, endpoint, self.name, SteppedLoop(self._clock, self.wakeup.set))
            resources.callback(self.gateway.close)
            resources.callback(OperatorWebhooks(app.server, self).close)
            self._resources = resources.pop_all()

    def _clock(self) -> float:
        return (self.kernel.now_ns - self._epoch_ns) / SECOND

    def _own_clock(self) -> float:
        return (self.kernel.now_ns + self._lead_ns - self._epoch_ns) / SECOND

    def _settings(self) -> kopf.OperatorSettings:
        return kopf.OperatorSettings()

    def start(self) -> None:
        self._bury()
        gateway = self.gateway
        loop = OperatorLoop(self._own_clock, self._epoch_ns // SECOND, gateway.ordered_ports, self._on_output)
        on_idle = partial(gateway.loop.call_soon_threadsafe, self._stop_waiting)
        environment = Environment(self._program, gateway.endpoint, self.kernel.rng(f"operator/{self.name}").u64())
        thread = KopfThread(environment, self._settings(), loop, on_idle)
        self.thread, self._start_ns = thread, self.kernel.now_ns
        self.start_count += 1
        thread.start()
        gateway.is_open = True
        self.wakeup.set()
        if not self.kernel.is_running:  # it watches before the scenario goes on
            self.kernel.run_due(self.kernel.now_ns)

    def _on_output(self, text: str, level: int) -> None:
        self.log.extend((self.kernel.now_ns, line) for line in text.splitlines())
        if level >= logging.ERROR:
            self.record(text)

    def failure(self, what: str) -> OperatorError:
        """Kill the operator, and return the error to raise, with all its last output."""
        self.last_error = ""
        self.record("\n".join(line for _, line in self.log))
        return super().failure(what)

    def _stop_waiting(self) -> None:
        self.gateway.loop.wait_seconds = 0

    def turn(self) -> None:
        """Answer the requests of the last round, and run the next."""
        thread, gateway = self.thread, self.gateway
        assert thread is not None
        gateway.release()
        if gateway.is_open and not self.run_round(thread):
            raise self.hang(" of real time")
        if not gateway.is_open:
            return
        if thread.exit is not None:
            self._on_output("".join(traceback.format_exception(thread.exit, limit=-3)), logging.ERROR)
            self.on_exit("has exited" if thread.ready.is_set() else "did not start")
        elif not thread.ready.is_set() and self.kernel.now_ns >= self._start_ns + TIMER_NS_MAX:
            raise self.failure("did not start: its startup handlers have not succeeded in 10 minutes of the cluster's time")
        elif gateway.waiting or gateway.is_calling_out:
            gateway.loop.run_until_idle(0 if gateway.waiting else WEBHOOK_POLL_SECONDS)
            self.wakeup.set()
        else:
            self._follow_timers(thread)

    def run_round(self, thread: KopfThread, is_last: bool = False) -> bool:
        """Serve blocking clients until the operator is idle or waits for the cluster; False if it hangs."""
        with thread.environment.turn():
            return self._serve_round(thread, is_last)

    def _serve_round(self, thread: KopfThread, is_last: bool) -> bool:
        if not thread.is_busy:
            thread.begin_round(is_last)
        deadline = time.monotonic() + self.timeout
        while thread.is_busy:
            self.gateway.loop.run_until_idle(self.blocked_seconds, deadline)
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
            self._on_output(_stack_of(each), logging.ERROR)
            interrupt(each)
        thread.loop.running.clear()
        thread.loop.carry_on()
        thread.begin_round(is_last=True)
        thread.finish()

    def _own_timers(self, thread: KopfThread) -> list[int]:
        return [self._time_ns(when) - self._lead_ns for when in thread.timers()]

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

    def kill(self) -> None:
        self.gateway.disconnect()
        self.set_timer(None)
        if self.thread is not None:
            self.thread.loop.is_dead = True

    def _bury(self) -> None:
        """End the thread of a killed operator. ``kill`` cannot: a fault calls it in the middle of a request."""
        thread, self.thread = self.thread, None
        if thread is not None:
            if not thread.is_busy or self.run_round(thread):
                self.run_round(thread, is_last=True)
            thread.finish()
        self.gateway.release()

    def close(self) -> None:
        with self._resources:
            self.kill()
            self._bury()


def _stack_of(thread: Thread) -> str:
    """Where a thread is, without the frames of this package and of ``threading``."""
    stack = traceback.extract_stack(sys._current_frames().get(thread.ident or 0))
    hidden = (os.path.dirname(__file__), threading.__file__)
    return "".join(traceback.format_list([frame for frame in stack if not frame.filename.startswith(hidden)][-4:]))
