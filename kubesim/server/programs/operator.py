"""Runs a command line as an operator of a simulated cluster. ``Cluster.add_operator`` and ``kubesim explore`` use it.

The process (the program) gets a kubeconfig for a loopback server. It alternates with the simulation: in each turn the cluster's clock is
paused, and the program's requests are served until all its threads sleep. A ``Clock`` schedules the turns.
"""

import shlex
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence

from kubesim.apiserver.requests import Request
from kubesim.cluster.custom.contract import OperatorError
from kubesim.cluster.custom.external import ExternalProgram
from kubesim.cluster.custom.supervisor import Supervisor
from kubesim.faults.interceptor import RequestInfo
from kubesim.kernel.time import MILLISECOND
from kubesim.process.loop import SteppedLoop
from kubesim.server.operators.endpoint import Endpoint
from kubesim.server.operators.gateway import Gateway, application
from kubesim.server.operators.operator import OUTPUT_LINES_MAX, Operator
from kubesim.server.programs import output, procfs
from kubesim.server.programs.advice import advice_for
from kubesim.server.programs.child import Child
from kubesim.server.programs.clock_link import ClockLink
from kubesim.server.programs.contract import Clock
from kubesim.server.programs.leases import LEASES, HeldLeases
from kubesim.server.programs.real_clock import RealClock
from kubesim.server.programs.requests import Requests, wait_for_traffic
from kubesim.server.programs.virtual_clock import VirtualClock
from kubesim.server.programs.webhooks import ProgramWebhooks
from kubesim.types import Object

USER = "kubectl"
POLL_SECONDS_MIN, POLL_SECONDS_MAX = 0.0001, 0.004
SILENCE_SECONDS = 0.02  # without /proc, a program counts as idle after this long without a request
REQUESTS_MAX = 100  # in one turn, for a program that never sleeps
START_STEP_NS = 100 * MILLISECOND
START_QUIET_SECONDS = 0.25  # a program counts as started after this long without a request of a new kind


class ProcessOperator(Operator, ExternalProgram):
    """Runs ``command`` with KUBECONFIG set.

    Attributes:
        clock: A ``VirtualClock`` if the program connects to kubesim's clock socket when it starts, and otherwise a ``RealClock``.
        real_patience: The ``patience`` argument: how many real seconds to wait for the program after a change. On the virtual clock it
            applies only to the program's calls to other servers and to its subprocesses.
    """

    clock: Clock

    def __init__(
        self, supervisor: Supervisor, name: str | None, command: Sequence[object], timeout: float, patience: float, env: Mapping[str, str]
    ) -> None:
        super().__init__(supervisor, name, timeout)
        if not command:
            raise ValueError("the command is empty; expected a program and its arguments")
        self.gateway = Gateway(application(supervisor), Endpoint(uses_tls=True), self.name, SteppedLoop(time.monotonic, self.wakeup.set))
        self.webhooks = ProgramWebhooks(self.gateway.app.server, self)
        self.requests = Requests(self.gateway, supervisor.progress, lambda: self.is_in_webhook)
        self.patience = self.real_patience = patience
        self._command = [str(each) for each in command]
        self._env = env
        self._child: Child | None = None
        self._link: ClockLink | None = None
        self.leases = HeldLeases(supervisor.plane)
        self._has_requested = False  # whether the current process has requested a resource
        self._progress_count = self._attempt_count = 0
        self._ports: frozenset[int] = frozenset()
        self._last_lines: deque[str] = deque(maxlen=OUTPUT_LINES_MAX)  # unlike ``last_error``, these include debug lines
        supervisor.faults.observers.append(self._on_attempt)
        supervisor.plane.apiserver.audit.append(self._on_write)

    @property
    def is_up(self) -> bool:
        return self._child is not None

    @property
    def is_in_webhook(self) -> bool:
        return self.webhooks.open_count > 0

    @property
    def process_ids(self) -> frozenset[int]:
        return frozenset(self._child.tree.pids if self._child is not None else ())

    # -- start and end --

    def start(self) -> None:
        self._kill_now()
        self.gateway.release()  # refuses what the last process had sent
        self.leases.release()
        self.start_count += 1
        start_seconds = time.monotonic()
        self._spawn()
        self._choose_clock(start_seconds if self.start_count == 1 else None)
        if self.is_up and self.start_count == 1 and not self.kernel.is_running:
            self._run_until_started(start_seconds + self.timeout)

    def _spawn(self) -> None:
        endpoint = self.gateway.endpoint
        self._link = ClockLink(self.timeout, endpoint.port)
        env = {**self.webhooks.certificate_environment(), **self._link.environment, **self._env, "KUBECONFIG": str(endpoint.kubeconfig)}
        try:
            self._child = Child(self._command, env, endpoint.home / "output")
        except OSError as error:
            raise OperatorError(f"{self.name} did not start: {shlex.join(self._command)}: {error.strerror}") from None
        self.gateway.is_open, self._has_requested = True, False

    def _choose_clock(self, start_seconds: float | None = None) -> None:
        """Serve until the program connects to the virtual clock, or requests a resource first."""
        assert self._link is not None
        deadline, count = time.monotonic() + self.timeout, self._attempt_count
        while not self._link.accept(self.kernel.now_ns):
            self.serve_for(POLL_SECONDS_MAX / 2)
            if not self.is_up and hasattr(self, "clock"):
                return
            if self._attempt_count > count or not self.is_up:
                self.patience, self.wall_clock_ns = self.real_patience, time.time_ns
                self.clock = RealClock(self, self._link.fallback_reason, start_seconds or time.monotonic())
                self._link.close()
                return
            if time.monotonic() > deadline:
                raise self._not_started()
        self.patience, self.wall_clock_ns = 0, None
        if self._child is not None:
            self._child.tree.find_pids()
        self.clock = VirtualClock(self, self._link)

    def _run_until_started(self, deadline: float) -> None:
        """Run the cluster until the program has filled its caches and serves its webhooks."""
        novel_count, quiet_seconds = -1, 0.0
        while self.is_up:
            if self.requests.novel_count != novel_count:
                novel_count, quiet_seconds = self.requests.novel_count, self.clock.seconds()
            silence = self.clock.seconds() - quiet_seconds
            if self._has_requested and silence > START_QUIET_SECONDS and (silence > self.real_patience or self.webhooks.is_ready()):
                return
            if time.monotonic() > deadline:
                if self._has_requested:
                    return
                raise self._not_started()
            if self.wall_clock_ns is not None:
                self._on_change(is_external=True)  # so that the cluster stays in step
            self.before_run(self.kernel.now_ns + START_STEP_NS)
            self.kernel.run_due(self.kernel.now_ns + START_STEP_NS)

    def _not_started(self) -> OperatorError:
        return self.failure(f"did not start, or hangs: it asked for no resource within {self.timeout:g} s (timeout=, --timeout)")

    def failure(self, what: str) -> OperatorError:
        self.kill()  # reads the rest of the output
        self.last_error = "\n".join(self._last_lines)
        error = super().failure(what)
        advice = advice_for(self.last_error)
        return OperatorError(f"{error}\nhint: {advice}") if advice else error

    def on_clock_lost(self) -> None:
        assert self._link is not None
        if self._link.has_timed_out:
            raise self.hang(" without reading its clock")
        self._choose_clock()

    def kill(self) -> None:
        if self.requests.current is None:
            self._kill_now()
        else:  # a crash after a write: its webhooks still have to admit that write
            self.requests.current.append(self._kill_now)

    def _kill_now(self) -> None:
        if self._child is not None:
            self._child.kill()
            self._read_output()
            self._child = None
        if self._link is not None:
            self._link.close()
        self.gateway.disconnect()
        self.set_timer(None)

    def close(self) -> None:
        self._kill_now()
        self.webhooks.close()
        self.gateway.close()
        self.gateway.endpoint.close()

    def pause(self) -> Callable[[], object]:
        self.requests.hold()
        return self._resume

    def _resume(self) -> None:
        self.disruption_count += 1
        self.requests.release()
        self.supervisor.progress.note(self.kernel.now_ns)
        self._on_change(is_external=True)
        self.wakeup.set()

    # -- time --

    def turn(self) -> None:
        """Send the events, and serve the program until it is idle."""
        self.clock.turn()

    def before_run(self, until_ns: int) -> None:
        if self.is_up:
            self.clock.before_run(until_ns)

    def busy_until_ns(self) -> int:
        return self.clock.busy_until_ns() if self.is_up and not self.requests.is_paused else 0

    def linger(self) -> None:
        self._on_change(is_external=True)

    def _on_change(self, is_external: bool) -> None:
        if self.is_up and hasattr(self, "clock"):
            self.clock.on_change(is_external)

    def _on_attempt(self, attempt: RequestInfo, fault: str) -> None:
        if attempt.user != self.name:
            if attempt.resource == LEASES and self.leases.note_other_candidate(attempt.namespace, attempt.name):
                self.wakeup.set()
            return
        if attempt.verb != "event":
            self._read_output()
            self._has_requested = True
            self._attempt_count += 1
        if fault:
            self._on_change(is_external=True)

    def _on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        self.requests.on_write(request.resource, revision)
        if request.resource == LEASES and request.user == self.name:
            self.leases.on_write(obj)
        if self._progress_count != self.supervisor.progress.count:
            self._progress_count = self.supervisor.progress.count
            self._on_change(is_external=request.user == USER)

    # -- serving --

    def serve_for(self, seconds: float) -> None:
        """Serve requests for ``seconds`` of real time, or until the cluster changes."""
        end, count = time.monotonic() + seconds, self.supervisor.progress.count
        while self._serve() and count == self.supervisor.progress.count and (left := end - time.monotonic()) > 0:
            wait_for_traffic(self.gateway.loop, left)

    def serve_until_idle(self) -> bool:
        """Answer requests until all threads of the program sleep. False if it keeps sending requests, or has exited."""
        with self.requests.events_in_order():
            while self._serve_until_asleep():
                if not self.requests.send_next_events():
                    return True
        return False

    def _serve_until_asleep(self) -> bool:
        deadline, limit = time.monotonic() + self.timeout, self.requests.count + REQUESTS_MAX
        pause_seconds = POLL_SECONDS_MIN
        while self._child is not None and self.requests.count < limit:
            tree, count = self._child.tree, self.requests.count
            cpu_times = tree.cpu_times() if procfs.IS_AVAILABLE else []
            if not self._serve():
                break
            if procfs.IS_AVAILABLE and tree.has_slept_since(cpu_times):
                self._read_output()
                return True
            if count != self.requests.count:
                deadline, pause_seconds = time.monotonic() + self.timeout, POLL_SECONDS_MIN
            elif time.monotonic() > deadline:
                raise self.hang(" without a new request")
            has_traffic = wait_for_traffic(self.gateway.loop, pause_seconds if procfs.IS_AVAILABLE else SILENCE_SECONDS)
            if not procfs.IS_AVAILABLE and not has_traffic:
                return True
            pause_seconds = min(pause_seconds * 1.5, POLL_SECONDS_MAX)
        return False

    def _serve(self) -> bool:
        """Serve the pending requests; return whether the program still runs."""
        self.gateway.loop.run_until_idle()
        if self._child is not None and (status := self._child.exit_status()) is not None:
            self.on_exit(f"{'has exited' if self._has_requested else 'did not start: it exited'} with status {status}")
        return self.is_up

    def _read_output(self) -> None:
        """Record what the program has printed since the last call. Output before its first request is left out of ``log``."""
        if self._child is not None and (text := self._child.new_output()):
            text = output.readable(text)
            self._last_lines.extend(text.splitlines())
            text = output.without_debug(text)
            self.record(text)
            if self._has_requested:
                self.log.extend((self.kernel.now_ns, line) for line in text.splitlines())

    def waits_only_for_the_cluster(self) -> bool:
        if self._child is None or not self._child.tree.waits_without_timeout():
            return False
        return self._child.tree.socket_count() <= self.gateway.connection_count + len(self._ports or self.listening_ports())

    def listens_on(self, port: int) -> bool:
        """Return whether the program listens on a port, or did before a crash. Without /proc this is always True."""
        return port in self._ports or port in self.listening_ports() or not procfs.IS_AVAILABLE

    def listening_ports(self) -> frozenset[int]:
        """Return all ports on which the program has been seen to listen, including before a crash."""
        if self._child is not None:
            self._ports |= self._child.tree.listening_ports()
        return self._ports

    def caveats(self) -> dict[str, str]:
        return self.clock.caveats() | self.webhooks.caveats()
