"""The base class of the user's controllers in a simulated cluster.

Such a controller is a reconcile function, a function started with ``Cluster.spawn``, a kopf operator or an external process.

The cluster's ``Supervisor`` uses this interface to start and crash them, and to decide when the cluster has converged (become idle).
"""

from collections import deque
from collections.abc import Callable

from kubesim.errors import Error
from kubesim.kernel.time import MINUTE, SECOND

AWAITED_TIMER_NS_MAX = 10 * MINUTE  # convergence does not wait for a longer timer, such as an hourly resync
# A controller that manages its own timers counts as converged after this long without a change. This exceeds kopf's default back-off.
IDLE_PERIOD_NS = 70 * SECOND
RESTART_NS = 10 * SECOND  # the delay before an exited controller is restarted, equal to the kubelet's first back-off
EXITS_MAX = 3  # how many times in a row an exited controller is restarted; injecting a new fault resets the count
LOG_LINES_MAX = 10_000


class OperatorError(Error, RuntimeError):
    """An operator did not start, exited or hangs. The message ends with its output."""


class HotLoop(RuntimeError):
    """A controller keeps itself busy without end. ``Cluster`` reports it as ``NotConverged``."""


class Controller:
    """A running controller.

    Attributes:
        name: The user name of its API requests. Injected faults select it by this name (``user=``, ``component=``).
        last_error: The traceback of its last exception, or an operator's last error output.
        log: What an operator has logged or printed after its start-up, as pairs of the cluster's time in ns and a line.
        is_deterministic: Whether two runs with the same seed and faults behave identically.
        patience: The longest retry delay to allow for, in seconds, if the controller runs on the real clock. Otherwise 0.
    """

    is_deterministic = True
    patience: float = 0
    combinations = 50  # the default number of fault combinations that ``explore``, the automatic fault search, tries on it

    def __init__(self, name: str) -> None:
        self.name = name
        self.last_error = ""
        self.log: deque[tuple[int, str]] = deque(maxlen=LOG_LINES_MAX)

    def start(self) -> None:
        """Start without any state from an earlier run."""
        raise NotImplementedError

    def kill(self) -> None:
        """Stop at once, without clean-up; nothing happens if it is not running."""
        raise NotImplementedError

    def pause(self) -> Callable[[], object]:
        """Freeze the controller, and return a function that resumes it. Raises ValueError if it cannot be paused."""
        raise ValueError(f"{self.name} cannot be paused; expected a crash, or delay-event for its watches")

    def busy_until_ns(self) -> int:
        """Return the time until which the cluster must run for this controller's pending timers before it counts as converged."""
        return 0

    def before_run(self, until_ns: int) -> None:
        """Called whenever the cluster is about to run, at most until ``until_ns``."""

    def wait_in_real_time(self) -> None:
        """Wait in real time, so that a controller that runs on the real clock can finish pending work. By default, do nothing."""

    def close(self) -> None:
        """Stop for good and release threads, sockets and files."""
        self.kill()
