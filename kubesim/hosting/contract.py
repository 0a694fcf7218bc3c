"""The interface of a user's program, and of the simulation that hosts it."""

import math
from collections import deque
from collections.abc import Callable, Container
from contextvars import ContextVar
from enum import Flag, auto
from itertools import chain, count

from kubesim.api.problems import Problem
from kubesim.errors import Error
from kubesim.kernel.loop import PRIORITY_BACKGROUND, PRIORITY_LATE, Kernel
from kubesim.kernel.time import MINUTE
from kubesim.kernel.wake import Wakeup

AWAITED_TIMER_NS_MAX = 10 * MINUTE  # convergence does not wait for a longer timer, such as an hourly resync
LOG_LINES_MAX = 10_000
OWN_THREAD = "own-thread"  # the code of a problem
THREAD_POOL = "thread-pool"  # the code of a problem
SILENT_WEBHOOK = "webhook-not-listening"  # the code of a problem
GRPCIO_ADVICE = (
    "grpcio cannot run in a spawned function, because it has its own threads and clock. "
    "For etcd, use quorum.client() or a client of the JSON gateway, such as etcd3gw."
)
MISSING_SURROUNDINGS = ("no-mounts", "service-port", "forbidden", "missing-definition")  # the problems that may explain a failure

CallSite = tuple[tuple[str, int], ...]  # the file and the line of each frame of a program's own code; empty if unknown
call_site: ContextVar[CallSite] = ContextVar("call_site", default=())  # from where the request that is being served was sent


class OperatorError(Error, RuntimeError):
    """An operator did not start, exited or hangs. The message ends with its output."""

    def __init__(self, message: str, headline: str = "") -> None:
        super().__init__(message)
        self.headline = headline or message  # the message without the output


class HotLoop(RuntimeError):
    """A controller keeps itself busy without end. ``Cluster`` reports it as ``NotConverged``."""


class Capability(Flag):
    """What holds for a program. Ask with ``Capability.X in program.capabilities``, and never for its class."""

    DETERMINISTIC = auto()  # two runs with the same seed and faults behave identically
    VIRTUAL_CLOCK = auto()  # its timers follow the simulation's clock
    LEVEL_TRIGGERED = auto()  # it acts on the current state, so it is expected to catch up after missing several changes
    CALLED_DIRECTLY = auto()  # kubesim calls it for each object, so silence does not mean that it hangs
    GRACEFUL_STOP = auto()  # ``terminate`` runs its clean-up handlers
    OS_PROCESS = auto()  # it is a process of the operating system, whose requests vary from run to run


class Simulation:
    """What a program needs from its simulation. The defaults suit one that does not track changes.

    Attributes:
        handle_exit: Gets a spawned program that is about to end, and its error or None. If it returns True, it has killed the program and
            will restart it, and the error is not raised.
        notes_call_sites: Whether the kopf operators that start from now on set ``call_site``.
        is_disturbed: Returns whether a search has injected a fault. An exception in a secondary thread then ends only that thread, as in
            Python. Otherwise it ends the program, so that the test sees it.
    """

    def __init__(self, kernel: Kernel) -> None:
        self.kernel = kernel
        self.output_observers: list[Callable[[str], object]] = []  # called with each line that an operator or a command logs
        self.error_observers: list[Callable[[str, str], object]] = []  # called with a program's name and each error that it logs
        self.handle_exit: Callable[[Program, BaseException | None], bool] = lambda program, error: False
        self.notes_call_sites = False
        self.is_disturbed: Callable[[], object] = lambda: False

    @property
    def change_count(self) -> int:
        """Grows with each change to which programs may react."""
        return 0

    @property
    def changed_ns(self) -> int:
        """When the last change was, or when the last delayed watch event will have arrived."""
        return 0

    @property
    def is_delaying_events(self) -> bool:
        """Whether a fault may still be holding back watch events."""
        return False

    def hang_hint(self) -> str:
        """Return what a program that never sleeps may be waiting for, as a line to append to a message; or ""."""
        return ""

    def throttle_ns(self) -> int:
        """Return how long a program must wait before its next turn."""
        return 0

    def restart_after_failure(self, program: "Program") -> bool:
        """Arrange a new start of a program that has exited with an error, or return False if the error is to be raised."""
        return False


class Program:
    """A user's code in a simulation: a reconcile function, a spawned function, a kopf operator or a command.

    Attributes:
        name: Identifies it in errors and faults, and is the user name of its API requests.
        timeout: After this many real seconds without becoming idle, it counts as hung.
        last_error: The traceback of its last exception, or its last error output.
        log: What it has logged or printed after its start-up, as pairs of the simulation's time in ns and a line.
        failures: Its work that has failed, and has not succeeded since.
        wakeup: ``wakeup.set()`` schedules a turn, after the ordinary events of this instant.
    """

    capabilities = Capability.DETERMINISTIC | Capability.VIRTUAL_CLOCK | Capability.LEVEL_TRIGGERED
    combinations = 50  # the default number of fault combinations that ``explore`` tries on it
    patience: float = 0  # on the real clock, the longest retry delay to allow for, in seconds
    wall_clock_ns: Callable[[], int] | None = None  # on the real clock, returns its time
    account: tuple[str, str] | None = None  # the namespace and the name of an operator's ServiceAccount
    thread_error = ""  # the first exception that has ended one of its secondary threads after a fault
    had_multiple_queued = False  # whether several objects were ever queued together, so that their order could have mattered

    def __init__(self, simulation: Simulation, name: str, timeout: float = math.inf) -> None:
        from kubesim.hosting.failures import Failures

        if not timeout > 0:
            raise ValueError(f"timeout is {timeout!r}; expected a number of real seconds above 0")
        self.timeout = timeout
        self.simulation = simulation
        self.kernel = simulation.kernel
        self.name = name
        self.last_error = ""
        self.log: deque[tuple[int, str]] = deque(maxlen=LOG_LINES_MAX)
        self.failures = Failures(name, self._own_time_ns, self._virtual_time_ns)
        self.wakeup = Wakeup(self.kernel, self._on_wakeup, delay_ns=0, priority=PRIORITY_LATE)
        self.start_count = 0
        self.disruption_count = 0  # faults of its process that may make it exit, such as pauses
        self._problems: dict[Problem, None] = {}
        self._ports: set[int] = set()
        self._stopped_start = -1  # the ``start_count`` at the last ``kill``
        self._pause_count = 0
        self._timer = 0

    def start(self) -> None:
        """Start without any state from an earlier run."""
        raise NotImplementedError

    def kill(self) -> None:
        """Stop at once, without clean-up; nothing happens if it is not running."""
        raise NotImplementedError

    def crash(self) -> None:
        """Stop as ``kill`` does, for a fault that will call ``start`` when it ends."""
        stopped_start = self._stopped_start
        self.kill()
        self._stopped_start = stopped_start

    def terminate(self) -> None:
        """Ask it to clean up and exit, as SIGTERM does. This needs the capability ``GRACEFUL_STOP``."""
        raise NotImplementedError

    def _note_stop(self) -> None:
        """To be called by ``kill``, so that the end of a fault does not undo it."""
        self._stopped_start = self.start_count

    @property
    def is_stopped(self) -> bool:
        """Whether ``kill`` has ended its latest start."""
        return self._stopped_start == self.start_count

    def close(self) -> None:
        """Stop for good and release threads, sockets and files."""
        self.kill()

    def pause(self) -> Callable[[], object]:
        """Freeze it while the clock goes on, and return ``resume``."""
        self._pause_count += 1
        self._on_pause_change()
        return self.resume

    def resume(self) -> None:
        """Undo one ``pause``."""
        self._pause_count = max(self._pause_count - 1, 0)
        self.wakeup.set()
        self._on_pause_change()

    def _on_pause_change(self) -> None:
        """A hook for subclasses, called when ``is_paused`` may have changed."""

    @property
    def is_alive(self) -> bool:
        """Whether it has neither ended nor been killed."""
        raise NotImplementedError

    @property
    def is_paused(self) -> bool:
        """Whether ``pause`` was called more often than ``resume``."""
        return self._pause_count > 0

    @property
    def is_deterministic(self) -> bool:
        """Whether it has the capability ``DETERMINISTIC``."""
        return Capability.DETERMINISTIC in self.capabilities

    @property
    def is_exclusive(self) -> bool:
        """Whether it may hold ports or files, so that it must be killed before another copy of it starts."""
        return Capability.OS_PROCESS in self.capabilities or bool(self._ports)

    @property
    def lacks_webhook_server(self) -> bool:
        """Whether its start waits for a webhook server that has never listened."""
        return False

    @property
    def copy_obstacle(self) -> str:
        """Why the simulation cannot be copied with this program in it now; empty if it can."""
        return ""

    def turn(self) -> None:
        """Run until idle, and set ``wakeup`` or the timer for the next turn."""
        raise NotImplementedError

    def _on_wakeup(self) -> None:
        if delay_ns := self.simulation.throttle_ns():
            self.kernel.after(delay_ns, self.wakeup.set)
        else:
            self.turn()

    def set_timer(self, time_ns: int | None, function: Callable[[], object] | None = None) -> None:
        """Replace the single timer, which sets ``wakeup`` by default; None cancels it. It does not keep the simulation from being idle."""
        kernel = self.kernel
        kernel.cancel(self._timer)
        function = function or self.wakeup.set
        self._timer = 0 if time_ns is None else kernel.at(max(time_ns, kernel.now_ns), function, priority=PRIORITY_BACKGROUND)

    def _virtual_time_ns(self) -> int:
        return self.kernel.now_ns

    def _own_time_ns(self) -> int:
        return self.kernel.now_ns if self.wall_clock_ns is None else self.wall_clock_ns()

    def busy_until_ns(self) -> int:
        """Return the time until which the simulation must run for this program's pending timers before it counts as converged."""
        return 0

    def before_run(self, until_ns: int) -> None:
        """Called whenever the simulation is about to run, at most until ``until_ns``."""

    def on_request_held(self) -> None:
        """Called for each request that an outage holds. A correct program may then exit, as when it cannot renew its Lease."""
        self.disruption_count += 1

    def on_outage_end(self) -> None:
        """Called at the end of an outage that has held one of its requests."""
        self.wakeup.set()

    def wait_in_real_time(self) -> None:
        """Wait in real time, so that a program on the real clock can finish pending work."""

    def listening_ports(self) -> frozenset[int]:
        """Return the TCP ports on which it listens, or listened before it crashed."""
        return frozenset(self._ports)

    def report_error(self, text: str) -> None:
        """Pass on a message that it has logged at the level of an error."""
        for observer in self.simulation.error_observers:
            observer(self.name, text)

    def warn(self, code: str, message: str, label: str = "") -> None:
        """Record something that could not be checked or simulated."""
        self._problems[Problem(self.name, message, label=label, code=code)] = None

    def problems(self) -> list[Problem]:
        """Return what could not be checked or simulated so far. Each has a ``code``, and a message that names the program."""
        return [*self._problems]

    def hints(self) -> str:
        """Return what it has missed in its surroundings, as lines to append to the message of a failure."""
        return "".join(f"\nhint: {each.message}" for each in self._problems if each.code in MISSING_SURROUNDINGS)

    def caveats(self) -> dict[str, str]:
        """Return the messages of ``problems`` by ``code``, or by ``code/label``."""
        return {"/".join(filter(None, (each.code, each.label))): each.message for each in self.problems()}


def numbered_name(stem: str, taken: Container[str]) -> str:
    """Return the first of ``stem``, ``stem-2``, ``stem-3`` and so on that is not taken."""
    return next(name for name in chain([stem], (f"{stem}-{number}" for number in count(2))) if name not in taken)
