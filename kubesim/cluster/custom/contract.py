"""The base class of the user's controllers in a cluster: reconcile functions, spawned functions, kopf operators and external processes.

The cluster's ``Supervisor`` uses this interface to start and crash them, and to decide when the cluster has converged (become idle).
"""

from collections import deque
from collections.abc import Callable

from kubesim.errors import Error
from kubesim.kernel.time import MINUTE, SECOND

TIMER_NS_MAX = 10 * MINUTE  # convergence does not wait for a longer timer, such as an hourly resync
# Code that manages its own timers counts as converged after this long without a change. This exceeds kopf's default back-off.
QUIET_NS = 70 * SECOND
RESTART_NS = 10 * SECOND  # the delay before an exited controller is restarted, equal to the kubelet's first back-off
EXITS_MAX = 3  # how many consecutive exits without a new fault are followed by a restart
LOG_LINES_MAX = 10_000


class OperatorError(Error, RuntimeError):
    """An operator did not start, exited or hangs. The message ends with its output."""


class HotLoop(RuntimeError):
    """A controller keeps itself busy without end. ``Cluster`` reports it as ``NotConverged``."""


class Controller:
    """A running controller.

    Attributes:
        name: Its user name in the timeline, which also selects it in faults (``user=``, ``component=``).
        last_error: The traceback of its last exception, or an operator's last error output.
        log: What an operator has logged or printed after its start-up, as pairs of the cluster's time in ns and a line.
        patience: The real seconds that it may sleep before it retries; 0 if it follows the cluster's clock.
    """

    is_deterministic = True
    patience: float = 0
    combinations = 50  # how many combinations of faults ``explore`` tries by default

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
        """Freeze; return the function that resumes."""
        raise ValueError(f"{self.name} cannot be paused; expected a crash, or delay-event for its watches")

    def busy_until_ns(self) -> int:
        """Return the time until which the cluster must run for this controller's pending timers before it counts as converged."""
        return 0

    def before_run(self, until_ns: int) -> None:
        """Called whenever the cluster is about to run, at most until ``until_ns``."""

    def linger(self) -> None:
        """Allow more time for work that runs on the real clock, so that its effects can appear."""

    def close(self) -> None:
        """Stop for good and release threads, sockets and files."""
        self.kill()
