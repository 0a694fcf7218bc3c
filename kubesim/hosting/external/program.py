"""``ExternalProgram`` runs a command in any simulation. In its turn, its requests are served until all its threads sleep."""

import math
import shlex
import signal
import time
from collections.abc import Mapping, Sequence

from kubesim._base.spelling import spell_option
from kubesim.errors import Error
from kubesim.hosting.contract import Capability, Simulation
from kubesim.hosting.external import output, procfs
from kubesim.hosting.external.child import ChildProcess
from kubesim.hosting.external.clock_link import ClockSocket
from kubesim.hosting.external.contract import Clock, Traffic
from kubesim.hosting.external.real_clock import RealClock
from kubesim.hosting.external.virtual_clock import VirtualClock
from kubesim.hosting.failures import is_logged_error
from kubesim.hosting.monitored import MonitoredProgram
from kubesim.hosting.real_clusters import Guard, RealClusterError
from kubesim.hosting.threads.clock import real_seconds
from kubesim.kernel.time import MINUTE, SECOND

POLL_SECONDS_MIN, POLL_SECONDS_MAX = 0.0002, 0.004
START_POLL_SECONDS = 0.02
IDLE_WITHOUT_PROCFS_SECONDS = 0.02  # without /proc, a program that cannot be asked counts as idle after this long without a request
DELIVERY_SECONDS = 0.001  # for bytes on the loopback device, where nothing counts them
TURN_REQUESTS_MAX = 100  # ends the turn of a program that never sleeps


class ExternalProgram(MonitoredProgram):
    """An operating system process. A subclass sets ``traffic``, and calls ``launch`` in its ``start``.

    Attributes:
        clock: A ``VirtualClock`` if the program connects to kubesim's clock socket when it starts, and otherwise a ``RealClock``.
        patience_seconds: How many real seconds to wait for the program after a change. On the virtual clock it applies only to the
            program's calls to other servers and to its subprocesses.
    """

    capabilities = Capability.OS_PROCESS | Capability.LEVEL_TRIGGERED | Capability.GRACEFUL_STOP
    combinations = 2
    first_request = "sent no request"  # what a program that did not start has failed to do
    patience_option = spell_option("--patience")  # how messages name the option
    logs_start_up = False  # whether ``log`` has the output before its first request
    keeps_real_time = False  # whether, on the real clock, the simulation may never jump ahead of it
    kubeconfig: str | None = None  # the path, if the simulation has a Kubernetes API
    traffic: Traffic

    def __init__(self, simulation: Simulation, name: str, command: Sequence[object], timeout: float, patience: float) -> None:
        super().__init__(simulation, name, timeout)
        if not command:
            raise ValueError("the command is empty; expected a program and its arguments")
        self.command = [str(each) for each in command]
        self.patience = self.patience_seconds = patience
        self.child: ChildProcess | None = None
        self.clock: Clock = RealClock(self)
        self._clock_socket = ClockSocket(timeout)

    @property
    def is_alive(self) -> bool:
        return self.child is not None

    @property
    def process_ids(self) -> frozenset[int]:
        """The ids of the program's process and its descendants, as of the last time that it was idle."""
        return frozenset(self.child.tree.pids if self.child is not None else ())

    # -- start and end --

    def launch(self, command: Sequence[str], env: Mapping[str, str], captures_output: bool = True) -> None:
        """Start a process, and choose its clock."""
        self.start_count += 1
        start_seconds = real_seconds()
        clock_variables = self._clock_socket.listen(self.kernel.now_ns)
        guard = Guard(self.name, self.kubeconfig)
        try:
            self.child = ChildProcess(command, {**clock_variables, **env}, captures_output, guard)
        except (OSError, RealClusterError) as error:
            self._clock_socket.close()
            guard.close()
            cause = f"{shlex.join(self.command)}: {error.strerror}" if isinstance(error, OSError) else error
            raise self.error_type(f"{self.name} did not start: {cause}") from None
        self.traffic.first_count = 0
        self._choose_clock(start_seconds if self.start_count == 1 else None)

    def _choose_clock(self, start_seconds: float | None = None) -> None:
        """Serve until the program connects to the virtual clock. If it begins its work first, use the real clock.

        ``start_seconds`` is the monotonic time of the program's first start, and None after a restart.
        """
        deadline = real_seconds() + self.timeout
        first_count = self.traffic.first_count
        while not self._clock_socket.accept(self.kernel.now_ns):
            self.traffic.loop.wait_for_traffic(START_POLL_SECONDS, self._clock_socket.descriptors)
            if not self._serve_pending():
                return
            if self.traffic.first_count > first_count:
                self._clock_socket.close()
                self._use_clock(RealClock(self, start_seconds, self._clock_socket.fallback_reason), is_virtual=False)
                return
            if real_seconds() > deadline:
                raise self.startup_timeout_error()
        if self.child is not None:
            self.child.tree.find_pids()
        self._use_clock(VirtualClock(self, self._clock_socket), is_virtual=True)

    def _use_clock(self, clock: Clock, is_virtual: bool) -> None:
        self.clock = clock
        self.capabilities = type(self).capabilities | (Capability.VIRTUAL_CLOCK if is_virtual else Capability(0))
        self.patience, self.wall_clock_ns = (0, None) if is_virtual else (self.patience_seconds, time.time_ns)
        self.failures.lasting_ns = MINUTE if is_virtual else int(min(MINUTE, self.patience * SECOND / 4))
        if self.keeps_real_time and not is_virtual:
            self.patience_seconds = math.inf
            self._problems.clear()
            self.warn("real-clock", f"{self.name} runs on the real clock, and so does the simulation; for Go, use `kubesim go build`")

    def startup_timeout_error(self) -> Error:
        """Kill a program that has not begun its work in time, and return the error to raise."""
        advice = f"see {spell_option('--timeout')}"
        return self.failure(f"did not start, or hangs: it {self.first_request} within {self.timeout:g} s; {advice}")

    def on_clock_lost(self) -> None:
        """Handle a process that no longer responds on the clock's socket. If the program is a script, it may start another process."""
        if self._clock_socket.has_timed_out:
            raise self.timeout_failure(" without reading its clock")
        self._choose_clock()

    def on_process_exit(self, status: int) -> None:
        """Handle the end of the process."""
        self.on_exit(f"{'has exited' if self.traffic.first_count else 'did not start: it exited'} with status {status}")

    def terminate(self) -> None:
        super().terminate()
        if self.child is not None:
            self.child.send_signal(signal.SIGTERM)
        self.on_change(is_external=True)

    def kill(self) -> None:
        if self.child is not None:
            self.child.kill()
            self.read_output()
            self.child = None
        self._clock_socket.close()
        self.traffic.disconnect()
        self.set_timer(None)

    # -- time --

    def turn(self) -> None:
        self.clock.turn()

    def before_run(self, until_ns: int) -> None:
        if self.is_alive:
            self.clock.before_run(until_ns)

    def busy_until_ns(self) -> int:
        return self.clock.busy_until_ns() if self.is_alive and not self.is_paused else 0

    def wait_in_real_time(self) -> None:
        self.on_change(is_external=True)

    def on_change(self, is_external: bool) -> None:
        """Tell the clock of a change. ``is_external`` is true if the user's test or a fault made it."""
        if self.is_alive:
            self.clock.on_change(is_external)

    # -- serving --

    def serve_for(self, seconds: float) -> None:
        """Serve requests for ``seconds`` of real time, or until the simulation changes."""
        end = real_seconds() + seconds
        change_count = self.simulation.change_count
        with self.traffic.events_in_order():
            while self._serve_pending():
                if self.traffic.is_holding_events:
                    self._serve_and_send_events()
                remaining_seconds = end - real_seconds()
                if remaining_seconds <= 0 or change_count != self.simulation.change_count:
                    return
                self.traffic.loop.wait_for_traffic(remaining_seconds)

    def serve_until_idle(self) -> bool:
        """Answer requests until all threads of the program sleep. False if it keeps sending requests, or has exited."""
        with self.traffic.events_in_order():
            return self._serve_and_send_events()

    def _serve_and_send_events(self) -> bool:
        # A program that reacts to its own writes may never run out of events, so the limit is for the whole turn.
        request_limit = self.traffic.count + TURN_REQUESTS_MAX
        while self._serve_until_asleep(request_limit):
            if not self.traffic.send_next_events():
                self.read_output()
                return True
        self.traffic.send_next_events()
        return False

    def _serve_until_asleep(self, request_limit: int) -> bool:
        traffic = self.traffic
        deadline = real_seconds() + self.timeout
        pause_seconds = POLL_SECONDS_MIN
        while self.child is not None and traffic.count < request_limit:
            tree, previous_request_count = self.child.tree, traffic.count
            cpu_times = tree.cpu_times() if procfs.IS_AVAILABLE else []
            has_work = traffic.loop.has_work()  # then the program will hardly be asleep right afterwards
            if not self._serve_pending(has_work):
                break
            if not has_work and (tree.has_slept_since(cpu_times) if procfs.IS_AVAILABLE else self._seems_idle()):
                return True
            if previous_request_count != traffic.count:
                deadline, pause_seconds = real_seconds() + self.timeout, POLL_SECONDS_MIN
            elif real_seconds() > deadline:
                raise self.timeout_failure(" without a new request")
            traffic.loop.wait_for_traffic(pause_seconds)
            pause_seconds = min(pause_seconds * 2, POLL_SECONDS_MAX)
        return False

    def _seems_idle(self) -> bool:
        """Decide without /proc. A Go program is asked twice, since bytes that it has sent to itself may wake it again."""
        wait_for_traffic = self.traffic.loop.wait_for_traffic
        is_idle = self._clock_socket.is_idle() if isinstance(self.clock, VirtualClock) else None
        if is_idle is None:
            return not wait_for_traffic(IDLE_WITHOUT_PROCFS_SECONDS)
        return is_idle and not wait_for_traffic(DELIVERY_SECONDS) and bool(self._clock_socket.is_idle()) and not wait_for_traffic(0)

    def _serve_pending(self, has_work: bool | None = None) -> bool:
        """Serve the pending requests; return whether the program still runs."""
        if self.traffic.loop.has_work() if has_work is None else has_work:
            self.traffic.loop.run_until_idle()
        if self.child is not None and (status := self.child.exit_status()) is not None:
            self.on_process_exit(status)
        return self.is_alive

    def read_output(self) -> None:
        """Record what the program has printed since the last call."""
        if self.child is not None and (text := self.child.new_output()):
            text = output.shorten_stack_traces(text)
            self._last_lines.extend(text.splitlines())
            for kind, version in output.missing_kinds(text):
                remedy = "add its CustomResourceDefinition to the setup"
                self.warn("missing-definition", f"{self.name} asks for the kind {kind} of {version}, which is unknown; {remedy}", kind)
            text = output.without_debug(text)
            self.record(text)
            if self.traffic.first_count or self.logs_start_up:
                for line in text.splitlines():
                    self.log_line(line)
                    self.failures.read_line(line)
                    if is_logged_error(line):
                        self.report_error(line)

    def waits_only_for_the_simulation(self) -> bool:
        """Return True only if the program certainly has no timer, and no connection to another server."""
        if self.child is None or not self.child.tree.waits_without_timeout():
            return False
        return self.child.tree.socket_count() <= self.traffic.connection_count + len(self._ports or self.listening_ports())

    def listens_on(self, port: int) -> bool:
        """Return whether the program listens on a port, or did before a crash. Without /proc this is always True."""
        return port in self._ports or port in self.listening_ports() or not procfs.IS_AVAILABLE

    def listening_ports(self) -> frozenset[int]:
        if self.child is not None:
            self._ports |= self.child.tree.listening_ports()
        return super().listening_ports()
