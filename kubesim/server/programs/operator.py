"""Runs a command line as an operator of a simulated cluster. ``Cluster.add_operator`` and ``kubesim explore`` use it.

The process (the program) gets a kubeconfig for a loopback server, the ``Gateway``. It takes turns with the simulation: in a turn, the
cluster's clock is paused, and the program's requests are served until all its threads sleep. A ``Clock`` schedules the turns.

The ``Supervisor`` manages all controllers that the user has added. Its ``progress.count`` grows with each change of the cluster. A change
is *external* if the user's test or an injected fault made it.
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
from kubesim.server.programs.child import ChildProcess
from kubesim.server.programs.clock_link import ClockSocket
from kubesim.server.programs.contract import Clock
from kubesim.server.programs.leases import LEASES, HeldLeases
from kubesim.server.programs.real_clock import RealClock
from kubesim.server.programs.requests import RequestMiddleware, wait_for_traffic
from kubesim.server.programs.virtual_clock import VirtualClock
from kubesim.server.programs.webhooks import ProgramWebhooks
from kubesim.types import Object

TEST_USER = "kubectl"  # the API user of the writes that the user's test makes
POLL_SECONDS_MIN, POLL_SECONDS_MAX = 0.0001, 0.004
IDLE_WITHOUT_PROCFS_SECONDS = 0.02  # without /proc, a program counts as idle after this long without a request
TURN_REQUESTS_MAX = 100  # ends the turn of a program that never sleeps
START_STEP_NS = 100 * MILLISECOND
STARTUP_SILENCE_SECONDS = 0.25  # a program counts as started after this long without a request of a new kind


class ProcessOperator(Operator, ExternalProgram):
    """Runs ``command`` with KUBECONFIG set.

    Args:
        name: The operator's name, which is also its API user. None picks an unused name.
        timeout: The real seconds after which a program that has not started, or has not gone idle, counts as hanging.
        env: Additional environment variables.

    Attributes:
        clock: A ``VirtualClock`` if the program connects to kubesim's clock socket when it starts, and otherwise a ``RealClock``.
        patience_seconds: The ``patience`` argument: how many real seconds to wait for the program after a change. On the virtual clock
            it applies only to the program's calls to other servers and to its subprocesses.
        patience: ``patience_seconds`` on the real clock, and 0 on the virtual clock.
        wall_clock_ns: Returns the program's time on the real clock. It is None on the virtual clock.
        wakeup: Inherited. ``wakeup.set()`` schedules a turn at the current virtual time.
        leases: The Leases that the program holds, as for leader election.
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
        self.requests = RequestMiddleware(self.gateway, supervisor.progress, lambda: self.is_in_webhook)
        self.patience = self.patience_seconds = patience
        self._command = [str(each) for each in command]
        self._env = env
        self._child: ChildProcess | None = None
        self._clock_socket: ClockSocket | None = None
        self.leases = HeldLeases(supervisor.plane)
        self._has_requested_resource = False  # reset for each new process
        self._progress_count = 0  # the value of ``supervisor.progress.count`` at the last write
        self._resource_request_count = 0
        self._ports: frozenset[int] = frozenset()  # the ports on which the program has been seen to listen
        self._last_lines: deque[str] = deque(maxlen=OUTPUT_LINES_MAX)  # unlike ``last_error``, these include debug lines
        supervisor.faults.observers.append(self._on_request)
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
        self.gateway.release()  # rejects the pending requests of the previous process
        self.leases.release()
        self.start_count += 1
        start_seconds = time.monotonic()
        self._spawn()
        self._choose_clock(start_seconds if self.start_count == 1 else None)
        if self.is_up and self.start_count == 1 and not self.kernel.is_running:
            self._run_until_started(start_seconds + self.timeout)

    def _spawn(self) -> None:
        endpoint = self.gateway.endpoint
        self._clock_socket = ClockSocket(self.timeout, endpoint.port)
        env = {
            **self.webhooks.certificate_environment(),
            **self._clock_socket.environment,
            **self._env,
            "KUBECONFIG": str(endpoint.kubeconfig),
        }
        try:
            self._child = ChildProcess(self._command, env, endpoint.home / "output")
        except OSError as error:
            raise OperatorError(f"{self.name} did not start: {shlex.join(self._command)}: {error.strerror}") from None
        self.gateway.is_open, self._has_requested_resource = True, False

    def _choose_clock(self, start_seconds: float | None = None) -> None:
        """Serve until the program connects to the virtual clock. If it requests a resource or exits first, use the real clock.

        ``start_seconds`` is the monotonic time of the program's first start, and None after a restart.
        """
        assert self._clock_socket is not None
        deadline = time.monotonic() + self.timeout
        initial_request_count = self._resource_request_count
        while not self._clock_socket.accept(self.kernel.now_ns):
            self.serve_for(POLL_SECONDS_MAX / 2)
            if not self.is_up and hasattr(self, "clock"):  # it has exited; keep the clock that was chosen earlier
                return
            if self._resource_request_count > initial_request_count or not self.is_up:
                self.patience, self.wall_clock_ns = self.patience_seconds, time.time_ns
                self.clock = RealClock(self, self._clock_socket.fallback_reason, start_seconds or time.monotonic())
                self._clock_socket.close()
                return
            if time.monotonic() > deadline:
                raise self._startup_timeout_error()
        self.patience, self.wall_clock_ns = 0, None
        if self._child is not None:
            self._child.tree.find_pids()
        self.clock = VirtualClock(self, self._clock_socket)

    def _run_until_started(self, deadline: float) -> None:
        """Run the cluster until the program has filled its caches and serves its webhooks."""
        distinct_count, last_new_request_seconds = -1, 0.0
        while self.is_up:
            if self.requests.distinct_count != distinct_count:
                distinct_count, last_new_request_seconds = self.requests.distinct_count, self.clock.seconds()
            silence = self.clock.seconds() - last_new_request_seconds
            if (
                self._has_requested_resource
                and silence > STARTUP_SILENCE_SECONDS
                and (silence > self.patience_seconds or self.webhooks.is_ready())
            ):
                return
            if time.monotonic() > deadline:
                if self._has_requested_resource:
                    return
                raise self._startup_timeout_error()
            if self.wall_clock_ns is not None:
                self._on_change(is_external=True)  # keeps the cluster's clock at the pace of real time
            self.before_run(self.kernel.now_ns + START_STEP_NS)
            self.kernel.run_due(self.kernel.now_ns + START_STEP_NS)

    def _startup_timeout_error(self) -> OperatorError:
        return self.failure(f"did not start, or hangs: it asked for no resource within {self.timeout:g} s (timeout=, --timeout)")

    def failure(self, what: str) -> OperatorError:
        """Kill the program, and return the error to raise, with a hint if its last output shows a known cause."""
        self.kill()  # reads the rest of the output
        self.last_error = "\n".join(self._last_lines)
        error = super().failure(what)
        advice = advice_for(self.last_error)
        return OperatorError(f"{error}\nhint: {advice}") if advice else error

    def on_clock_lost(self) -> None:
        assert self._clock_socket is not None
        if self._clock_socket.has_timed_out:
            raise self.timeout_failure(" without reading its clock")
        self._choose_clock()

    def kill(self) -> None:
        if self.requests.completion_callbacks is None:
            self._kill_now()
        else:  # a fault crashes the program during one of its writes; keep it alive until its own webhooks have admitted that write
            self.requests.completion_callbacks.append(self._kill_now)

    def _kill_now(self) -> None:
        if self._child is not None:
            self._child.kill()
            self._read_output()
            self._child = None
        if self._clock_socket is not None:
            self._clock_socket.close()
        self.gateway.disconnect()
        self.set_timer(None)

    def close(self) -> None:
        self._kill_now()
        self.webhooks.close()
        self.gateway.close()
        self.gateway.endpoint.close()

    def pause(self) -> Callable[[], object]:
        self.requests.pause()
        return self._resume

    def _resume(self) -> None:
        self.disruption_count += 1
        self.requests.resume()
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

    def wait_in_real_time(self) -> None:
        self._on_change(is_external=True)

    def _on_change(self, is_external: bool) -> None:
        if self.is_up and hasattr(self, "clock"):
            self.clock.on_change(is_external)

    def _on_request(self, request: RequestInfo, fault: str) -> None:
        if request.user != self.name:
            if request.resource == LEASES and self.leases.note_other_candidate(request.namespace, request.name):
                self.wakeup.set()  # another client has requested a Lease that the program holds
            return
        if request.verb != "event":  # "event" is the delivery of a watch event, not a request of the program
            self._read_output()
            self._has_requested_resource = True
            self._resource_request_count += 1
        if fault:
            self._on_change(is_external=True)

    def _on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        self.requests.on_write(request.resource, revision)
        if request.resource == LEASES and request.user == self.name:
            self.leases.on_write(obj)
        if self._progress_count != self.supervisor.progress.count:
            self._progress_count = self.supervisor.progress.count
            self._on_change(is_external=request.user == TEST_USER)

    # -- serving --

    def serve_for(self, seconds: float) -> None:
        """Serve requests for ``seconds`` of real time, or until the cluster changes."""
        end, initial_change_count = time.monotonic() + seconds, self.supervisor.progress.count
        while (
            self._serve_pending()
            and initial_change_count == self.supervisor.progress.count
            and (remaining_seconds := end - time.monotonic()) > 0
        ):
            wait_for_traffic(self.gateway.loop, remaining_seconds)

    def serve_until_idle(self) -> bool:
        """Answer requests until all threads of the program sleep. False if it keeps sending requests, or has exited."""
        with self.requests.events_in_order():
            while self._serve_until_asleep():
                if not self.requests.send_next_events():
                    return True
        return False

    def _serve_until_asleep(self) -> bool:
        deadline, request_limit = time.monotonic() + self.timeout, self.requests.count + TURN_REQUESTS_MAX
        pause_seconds = POLL_SECONDS_MIN
        while self._child is not None and self.requests.count < request_limit:
            tree, previous_request_count = self._child.tree, self.requests.count
            cpu_times = tree.cpu_times() if procfs.IS_AVAILABLE else []
            if not self._serve_pending():
                break
            if procfs.IS_AVAILABLE and tree.has_slept_since(cpu_times):
                self._read_output()
                return True
            if previous_request_count != self.requests.count:
                deadline, pause_seconds = time.monotonic() + self.timeout, POLL_SECONDS_MIN
            elif time.monotonic() > deadline:
                raise self.timeout_failure(" without a new request")
            has_traffic = wait_for_traffic(self.gateway.loop, pause_seconds if procfs.IS_AVAILABLE else IDLE_WITHOUT_PROCFS_SECONDS)
            if not procfs.IS_AVAILABLE and not has_traffic:
                return True
            pause_seconds = min(pause_seconds * 1.5, POLL_SECONDS_MAX)
        return False

    def _serve_pending(self) -> bool:
        """Serve the pending requests; return whether the program still runs."""
        self.gateway.loop.run_until_idle()
        if self._child is not None and (status := self._child.exit_status()) is not None:
            self.on_exit(f"{'has exited' if self._has_requested_resource else 'did not start: it exited'} with status {status}")
        return self.is_up

    def _read_output(self) -> None:
        """Record what the program has printed since the last call. Output before its first request is left out of ``log``."""
        if self._child is not None and (text := self._child.new_output()):
            text = output.shorten_stack_traces(text)
            self._last_lines.extend(text.splitlines())
            text = output.without_debug(text)
            self.record(text)
            if self._has_requested_resource:
                self.log.extend((self.kernel.now_ns, line) for line in text.splitlines())

    def waits_only_for_the_cluster(self) -> bool:
        """Return whether the program is blocked without a timeout, and has only its listening sockets and connections to the gateway."""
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
