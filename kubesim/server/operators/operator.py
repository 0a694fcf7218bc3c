"""The base class of operators, whether they run in this interpreter (kopf) or as real processes.

It alternates between the operator and the simulation, detects hot loops, and restarts an operator that exits after a fault. The
``Supervisor`` is the part of a cluster that manages users' controllers.
"""

from collections.abc import Callable

from kubesim.cluster.custom.contract import EXITS_MAX, RESTART_NS, Controller, HotLoop, OperatorError
from kubesim.cluster.custom.supervisor import Supervisor
from kubesim.kernel.loop import PRIORITY_BACKGROUND, PRIORITY_LATE
from kubesim.kernel.wake import Wakeup
from kubesim.server.operators.gateway import Gateway

OUTPUT_LINES_MAX = 30
TURNS_MAX = 5_000  # at one virtual time; more is a hot loop


class Operator(Controller):
    """A controller that talks to the apiserver over HTTP. The cluster's clock is paused while it runs, which is called a turn."""

    gateway: Gateway

    def __init__(self, supervisor: Supervisor, name: str | None, timeout: float) -> None:
        if not timeout > 0:
            raise ValueError(f"timeout is {timeout!r}; expected a number of real seconds above 0")
        super().__init__(supervisor.free_name(name, "operator"))
        self.supervisor = supervisor
        self.kernel = supervisor.kernel
        self.timeout = timeout
        self.wakeup = Wakeup(self.kernel, self._on_wakeup, 0, PRIORITY_LATE)
        self.start_count = 0
        self.disruption_count = 0  # faults injected into it, other than request faults
        self._timer: int | None = None
        self._turns = (0, 0)  # a virtual time, and the number of turns at that time
        self._exits = (0, 0)  # the number of faults so far, and the exits since the last of them

    def turn(self) -> None:
        """Exchange requests and events once; set ``wakeup`` if there is more to do in this instant."""
        raise NotImplementedError

    def _on_wakeup(self) -> None:
        if not self.gateway.is_open:
            return
        delay_ns = self.supervisor.throttle_ns()
        if delay_ns:
            self.kernel.after(delay_ns, self.wakeup.set)
            return
        self._turns = _extend_streak(self._turns, self.kernel.now_ns)
        if self._turns[1] > TURNS_MAX:
            raise HotLoop(f"hot loop: {self.name} made {TURNS_MAX} round trips to the apiserver without a pause")
        self.turn()
        if self.kernel.next_time() != self.kernel.now_ns:
            self._turns = (0, 0)

    def set_timer(self, time_ns: int | None, function: Callable[[], object] = bool) -> None:
        """Replace the operator's single timer, or cancel it if ``time_ns`` is None. The timer does not keep the cluster from being idle."""
        if self._timer is not None:
            self.kernel.cancel(self._timer)
        self._timer = None if time_ns is None else self.kernel.at(max(time_ns, self.kernel.now_ns), function, priority=PRIORITY_BACKGROUND)

    def on_exit(self, how: str) -> None:
        """Handle an exit of the operator: restart it if a fault may have caused the exit, as a Deployment would.

        Raises OperatorError if its first run exits without any fault, or if it keeps exiting without a new fault.
        """
        fault_count = len(self.supervisor.faults.log) + self.disruption_count
        self._exits = _extend_streak(self._exits, fault_count)
        if (not fault_count and self.start_count == 1) or self._exits[1] > EXITS_MAX:
            raise self.failure(how)
        self.supervisor.restart(self.name, RESTART_NS)

    def hang(self, how: str = "") -> OperatorError:
        """Kill an operator that has exceeded its timeout, and return the error to raise."""
        return self.failure(f"hangs: it has kept running for {self.timeout:g} s{how} (if it is only slow, raise timeout= or --timeout)")

    def failure(self, what: str) -> OperatorError:
        """Kill the operator, and return the error to raise."""
        self.kill()
        return OperatorError(f"{self.name} {what}" + (f"; its output:\n{self.last_error}" if self.last_error else "; it printed nothing"))

    def record(self, output: str) -> None:
        """Keep the last lines of the operator's output."""
        self.last_error = "\n".join([*self.last_error.splitlines(), *output.splitlines()][-OUTPUT_LINES_MAX:])


def _extend_streak(streak: tuple[int, int], key: int) -> tuple[int, int]:
    """Return the (key, count) pair ``streak`` with its count incremented, or (key, 1) if the key has changed."""
    return key, streak[1] + 1 if streak[0] == key else 1
