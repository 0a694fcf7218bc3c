"""A kopf operator on the cluster's clock.

The operator and the cluster take turns. Requests from the operator's event loop are collected during its round and answered afterwards
in a fixed order. A blocking client is answered at once, which is deterministic too, because nothing else runs meanwhile.
"""

import logging
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

import kopf

from kubesim.cluster.custom.contract import QUIET_NS, TIMER_NS_MAX, OperatorError
from kubesim.cluster.custom.supervisor import Supervisor
from kubesim.kernel.time import SECOND
from kubesim.process.clock import Clock, whole_microseconds_ns
from kubesim.process.loop import SteppedLoop
from kubesim.process.runtime import Hang
from kubesim.server.apiserver.app import App
from kubesim.server.operators.endpoint import reused_endpoint
from kubesim.server.operators.environment import Environment
from kubesim.server.operators.gateway import Gateway, application
from kubesim.server.operators.kopf_patches import patched
from kubesim.server.operators.kopf_runtime import KopfRuntime, check_kopf
from kubesim.server.operators.operator import Operator
from kubesim.server.operators.program import Program
from kubesim.server.operators.webhooks import OperatorWebhooks

WEBHOOK_POLL_SECONDS = 0.005


class KopfOperator(Operator):
    """Runs a kopf operator. ``app`` is the HTTP API of a cluster that is served already."""

    combinations = 10
    is_in_step = True  # its requests are answered inside its turn

    def __init__(self, supervisor: Supervisor, name: str | None, program: Program, timeout: float, app: App | None = None) -> None:
        super().__init__(supervisor, name, timeout)
        check_kopf()
        app = app or application(supervisor)
        self.runtime: KopfRuntime | None = None
        self._program = program
        self._epoch_ns = self.kernel.now_ns // SECOND * SECOND
        self._lead_ns = 0  # of the operator's clock over the cluster's
        self._pause_count = 0
        self._awaited = (-1, 0)  # the progress count, and the last of the timers that were pending then
        with ExitStack() as resources:
            endpoint = resources.enter_context(reused_endpoint())
            resources.enter_context(patched())
            self.gateway = Gateway(app, endpoint, self.name, SteppedLoop(self._clock, self.wakeup.set))
            resources.callback(self.gateway.close)
            resources.callback(OperatorWebhooks(app.server, self).close)
            self._resources = resources.pop_all()

    def _clock(self) -> float:
        return (self.kernel.now_ns - self._epoch_ns) / SECOND

    def _settings(self) -> kopf.OperatorSettings:
        return kopf.OperatorSettings()

    def _new_runtime(self) -> KopfRuntime:
        clock = Clock(lambda: self.kernel.now_ns + self._lead_ns, self._epoch_ns)
        environment = Environment(self._program, self.gateway.endpoint, self.kernel.rng(f"operator/{self.name}").u64())
        runtime = KopfRuntime(self.kernel, self.name, clock, self.wakeup.set, environment, self._settings())
        runtime.is_suspended = self._pause_count > 0
        runtime.on_output = self._on_output
        runtime.servers.append(self.gateway.loop)
        runtime.async_ports = self.gateway.ordered_ports
        return runtime

    def start(self) -> None:
        self._close_runtime()
        self.runtime = self._new_runtime()
        self._start_ns = self.kernel.now_ns
        self.start_count += 1
        self.gateway.is_open = True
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

    def turn(self) -> None:
        """Answer the requests of the last round, and run the next."""
        runtime, gateway = self.runtime, self.gateway
        assert runtime is not None
        if runtime.is_suspended:
            return
        gateway.release()
        if gateway.is_open and not self.run_round(runtime):
            raise self.hang(" of real time")
        if not gateway.is_open:
            return
        if runtime.exit is not None:
            self._on_output("".join(traceback.format_exception(runtime.exit, limit=-3)), logging.ERROR)
            self.on_exit("has exited" if runtime.ready.is_set() else "did not start")
        elif not runtime.ready.is_set() and self.kernel.now_ns >= self._start_ns + TIMER_NS_MAX:
            raise self.failure("did not start: its startup handlers have not succeeded in 10 minutes of the cluster's time")
        elif gateway.waiting or gateway.is_calling_out:
            gateway.loop.run_until_idle(0 if gateway.waiting else WEBHOOK_POLL_SECONDS)
            self.wakeup.set()
        else:
            self._follow_timers(runtime)

    def run_round(self, runtime: KopfRuntime) -> bool:
        """Run the operator until it is idle or waits for the cluster. If it hangs, end it and return False."""
        try:
            runtime.run_round(self.timeout)
        except Hang as hang:
            self._on_output(str(hang), logging.ERROR)
            self.kill()
            self._close_runtime()
            return False
        return True

    def _own_timers(self, runtime: KopfRuntime) -> list[int]:
        return [time_ns - self._lead_ns for time_ns in runtime.timers_ns()]

    def _follow_timers(self, runtime: KopfRuntime) -> None:
        own = self._own_timers(runtime)
        served = [self._epoch_ns + whole_microseconds_ns(when) for when in self.gateway.loop.timers()]
        if not runtime.ready.is_set():
            own.append(self._start_ns + TIMER_NS_MAX)
        self.set_timer(min((*own, *served), default=None), self.wakeup.set)
        progress = self.supervisor.progress
        if self._awaited[0] != progress.count or progress.time_ns == self.kernel.now_ns:
            self._awaited = progress.count, max((each for each in own if each <= self.kernel.now_ns + TIMER_NS_MAX), default=0)

    def busy_until_ns(self) -> int:
        return max(max(self.supervisor.progress.time_ns, self.supervisor.faults.held_until_ns) + QUIET_NS, self._awaited[1])

    def kill(self) -> None:
        self.gateway.disconnect()
        self.set_timer(None)
        if self.runtime is not None:
            self.runtime.is_dead = True

    def pause(self) -> Callable[[], object]:
        self._count_pause_faults(1)
        return partial(self._count_pause_faults, -1)

    def _count_pause_faults(self, change: int) -> None:
        self._pause_count += change
        if self.runtime is not None:
            self.runtime.is_suspended = self._pause_count > 0
            self.wakeup.set()

    def _close_runtime(self) -> None:
        """End the threads of a killed operator. ``kill`` cannot: a fault calls it in the middle of a request."""
        runtime, self.runtime = self.runtime, None
        if runtime is not None:
            runtime.close()
        self.gateway.release()

    def close(self) -> None:
        with self._resources:
            self.kill()
            self._close_runtime()
