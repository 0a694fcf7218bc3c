"""What a cluster needs of a user's controller, be it a reconcile function, a kopf operator or a process."""

from collections import deque
from collections.abc import Callable

from kubesim.errors import Error
from kubesim.kernel.time import MINUTE, SECOND

TIMER_NS_MAX = 10 * MINUTE  # convergence does not wait for a longer timer, such as an hourly resync
QUIET_NS = 70 * SECOND  # without a change, before code with timers of its own counts as converged: more than kopf's default back-off
RESTART_NS = 10 * SECOND  # the kubelet's first back-off
EXITS_MAX = 3  # in a row, without a new fault
LOG_LINES_MAX = 10_000


class OperatorError(Error, RuntimeError):
    """An operator did not start, exited or hangs. The message ends with its output."""


class HotLoop(RuntimeError):
    """A controller keeps itself busy without end. ``Cluster`` reports it as ``NotConverged``."""


class Controller:
    """A running controller.

    Attributes:
        name: Its user name in the timeline, and what faults call it (``user=``, ``component=``).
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
        """Start with empty memory."""
        raise NotImplementedError

    def kill(self) -> None:
        """Stop at once, without clean-up; nothing happens if it is not running."""
        raise NotImplementedError

    def pause(self) -> Callable[[], object]:
        """Freeze; return the function that resumes."""
        raise ValueError(f"{self.name} cannot be paused; expected a crash, or delay-event for its watches")

    def busy_until_ns(self) -> int:
        """The time up to which its timers have to run before the cluster counts as converged."""
        return 0

    def before_run(self, until_ns: int) -> None:
        """Called whenever the cluster is about to run, at most until ``until_ns``."""

    def linger(self) -> None:
        """Give work that does not follow the cluster's clock more time to show."""

    def close(self) -> None:
        """Stop for good and release threads, sockets and files."""
        self.kill()
