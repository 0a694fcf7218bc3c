"""The base of the programs that bring their own main loop and talk to the simulation over sockets: kopf operators and commands."""

from collections import deque

from kubesim._base.spelling import spell_option
from kubesim.errors import Error
from kubesim.hosting.contract import HotLoop, OperatorError, Program, Simulation

OUTPUT_LINES_MAX = 30
TURNS_MAX = 5_000  # more turns than this at one virtual time count as a hot loop


class MonitoredProgram(Program):
    """A program that is watched for hot loops and exits."""

    error_type: type[Error] = OperatorError

    def __init__(self, simulation: Simulation, name: str, timeout: float) -> None:
        super().__init__(simulation, name, timeout)
        self._last_lines: deque[str] = deque(maxlen=OUTPUT_LINES_MAX)  # of all its output; ``last_error`` has only the important ones
        self._turn_count = self._turns_at_ns = 0
        self._terminated_start = -1  # the ``start_count`` at the last ``terminate``

    def terminate(self) -> None:
        self._terminated_start = self.start_count
        self.wakeup.set()

    @property
    def copy_obstacle(self) -> str:
        return "a server or an operator is connected to it"

    def _on_wakeup(self) -> None:
        if not self.is_alive:
            return
        now_ns = self.kernel.now_ns
        self._turn_count, self._turns_at_ns = self._turn_count + 1 if self._turns_at_ns == now_ns else 1, now_ns
        if self._turn_count > TURNS_MAX:
            raise HotLoop(
                f"hot loop: {self.name} made {TURNS_MAX} round trips to the apiserver without a pause{self.simulation.hang_hint()}"
            )
        super()._on_wakeup()
        if self.kernel.next_time() != self.kernel.now_ns:  # nothing more is due at this time, so the turns were no hot loop
            self._turn_count = 0

    def on_exit(self, how: str) -> None:
        """Restart the program if a fault may have caused its exit, and otherwise raise an error, in which ``how`` describes the exit."""
        if self._terminated_start == self.start_count:
            self.crash()
        elif not self.simulation.restart_after_failure(self):
            raise self.failure(how)

    def timeout_failure(self, how: str = "") -> Error:
        """Kill a program that has exceeded its timeout, and return the error to raise. ``how`` adds detail to the message."""
        advice = f"(if it is only slow, raise {spell_option('--timeout')}){self.simulation.hang_hint()}"
        return self.failure(f"hangs: it has kept running for {self.timeout:g} s{how} {advice}")

    def failure(self, what: str) -> Error:
        """Kill the program, and return the error to raise. ``what`` completes a sentence that starts with its name."""
        self.kill()
        self.last_error = "\n".join(self._last_lines)
        headline = f"{self.name} {what}" + ("" if self.last_error else "; it printed nothing")
        error = self.error_type(headline + (self.last_error and f"; its output:\n{self.last_error}"))
        if isinstance(error, OperatorError):
            error.headline = headline
        return error

    def log_line(self, line: str) -> None:
        """Add a line of the program's output to ``log``, and pass it to the observers."""
        self.log.append((self.kernel.now_ns, line))
        for observer in self.simulation.output_observers:
            observer(line)

    def record(self, output: str) -> None:
        """Keep the last lines of the program's output in ``last_error``."""
        self.last_error = "\n".join([*self.last_error.splitlines(), *output.splitlines()][-OUTPUT_LINES_MAX:])
