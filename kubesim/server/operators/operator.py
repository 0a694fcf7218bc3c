"""The base class that runs a user's Kubernetes operator against the simulated cluster, in this interpreter (kopf) or as a real process.

The operator and the simulation alternate. In a *turn*, the cluster's clock is paused while the operator receives its watch events and sends
its requests. This class schedules the turns, detects hot loops, and restarts an operator that exits after an injected fault. The
``Supervisor`` is the part of a cluster that manages users' controllers.
"""

from collections.abc import Callable
from typing import NamedTuple

from kubesim.cluster.custom.contract import EXITS_MAX, RESTART_NS, Controller, HotLoop, OperatorError
from kubesim.cluster.custom.supervisor import Supervisor
from kubesim.kernel.loop import PRIORITY_BACKGROUND, PRIORITY_LATE
from kubesim.kernel.wake import Wakeup
from kubesim.server.operators.gateway import Gateway

OUTPUT_LINES_MAX = 30
TURNS_MAX = 5_000  # more turns than this at one virtual time count as a hot loop


class _Streak(NamedTuple):
    """How many times in a row something has happened while ``key`` stayed the same."""

    key: int
    length: int


class Operator(Controller):
    """A controller that talks to the apiserver over HTTP. Subclasses implement ``turn``, and ``wakeup.set()`` schedules one.

    ``name`` identifies it in the cluster; with None, a name is chosen. After ``timeout`` real seconds without becoming idle, it counts as
    hung.
    """

    gateway: Gateway  # passes the operator's HTTP requests to the apiserver

    def __init__(self, supervisor: Supervisor, name: str | None, timeout: float) -> None:
        if not timeout > 0:
            raise ValueError(f"timeout is {timeout!r}; expected a number of real seconds above 0")
        super().__init__(supervisor.unused_name(name, "operator"))
        self.supervisor = supervisor
        self.kernel = supervisor.kernel
        self.timeout = timeout
        self.wakeup = Wakeup(self.kernel, self._on_wakeup, delay_ns=0, priority=PRIORITY_LATE)  # after this instant's ordinary events
        self.start_count = 0
        self.disruption_count = 0  # faults of its process, such as pauses; ``supervisor.faults.log`` has the faults of its requests
        self._timer: int | None = None
        self._turns = _Streak(key=0, length=0)  # the turns at one virtual time, which is the key
        self._exits = _Streak(key=0, length=0)  # the exits since the last fault; the key is the number of faults so far

    def turn(self) -> None:
        """Exchange requests and events once; set ``wakeup`` if there is more to do in this instant."""
        raise NotImplementedError

    def _on_wakeup(self) -> None:
        if not self.gateway.is_open:
            return
        delay_ns = self.supervisor.throttle_ns()  # stands in for the rate limit of a real client
        if delay_ns:
            self.kernel.after(delay_ns, self.wakeup.set)
            return
        self._turns = _extend_streak(self._turns, self.kernel.now_ns)
        if self._turns.length > TURNS_MAX:
            raise HotLoop(f"hot loop: {self.name} made {TURNS_MAX} round trips to the apiserver without a pause")
        self.turn()
        if self.kernel.next_time() != self.kernel.now_ns:  # nothing more is due at this time, so the turns were no hot loop
            self._turns = _Streak(key=0, length=0)

    def set_timer(self, time_ns: int | None, function: Callable[[], object] = lambda: None) -> None:
        """Replace the operator's single timer, or cancel it if ``time_ns`` is None. The timer does not keep the cluster from being idle."""
        if self._timer is not None:
            self.kernel.cancel(self._timer)
        self._timer = None if time_ns is None else self.kernel.at(max(time_ns, self.kernel.now_ns), function, priority=PRIORITY_BACKGROUND)

    def on_exit(self, how: str) -> None:
        """Handle an exit of the operator: restart it if a fault may have caused the exit, as a Deployment would.

        Raises OperatorError if its first run exits without any fault, or if it keeps exiting without a new fault. ``how`` describes the
        exit in that error.
        """
        fault_count = len(self.supervisor.faults.log) + self.disruption_count
        self._exits = _extend_streak(self._exits, fault_count)
        if (not fault_count and self.start_count == 1) or self._exits.length > EXITS_MAX:
            raise self.failure(how)
        self.supervisor.restart(self.name, RESTART_NS)

    def timeout_failure(self, how: str = "") -> OperatorError:
        """Kill an operator that has exceeded its timeout, and return the error to raise. ``how`` adds detail to the message."""
        return self.failure(f"hangs: it has kept running for {self.timeout:g} s{how} (if it is only slow, raise timeout= or --timeout)")

    def failure(self, what: str) -> OperatorError:
        """Kill the operator, and return the error to raise. ``what`` completes a sentence that starts with the operator's name."""
        self.kill()
        return OperatorError(f"{self.name} {what}" + (f"; its output:\n{self.last_error}" if self.last_error else "; it printed nothing"))

    def record(self, output: str) -> None:
        """Keep the last lines of the operator's output in ``last_error``, which ``failure`` quotes."""
        self.last_error = "\n".join([*self.last_error.splitlines(), *output.splitlines()][-OUTPUT_LINES_MAX:])


def _extend_streak(streak: _Streak, key: int) -> _Streak:
    """Return the streak lengthened by one, or a new streak if the key has changed."""
    return _Streak(key, streak.length + 1 if streak.key == key else 1)
