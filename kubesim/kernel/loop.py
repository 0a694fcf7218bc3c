"""The kernel of a simulation: its event queue, its seeded random streams, and the digest (a running hash) of its history.

The kernel is single-threaded, never sleeps and reads no real clock. A driver from ``kubesim/drive`` runs it, and decides whether virtual
time jumps from event to event or follows the wall clock.
"""

from collections.abc import Callable, Generator
from typing import Self

from kubesim._core.kernel.event_queue import PRIORITY_BACKGROUND, EventQueue
from kubesim._core.kernel.random import Stream
from kubesim._core.kernel.trace import Trace
from kubesim.kernel.interruptions import interrupted_component
from kubesim.kernel.rng import Series, Streams
from kubesim.kernel.standstill import StandstillLimit
from kubesim.kernel.time import EPOCH_NS

__all__ = ["PRIORITY_BACKGROUND", "PRIORITY_EARLY", "PRIORITY_LATE", "PRIORITY_NORMAL", "Kernel"]

# Among events of equal time, the lower priority runs first. Events of equal priority run in the order of insertion.
PRIORITY_EARLY = -100
PRIORITY_NORMAL = 0
PRIORITY_LATE = 100
# An event with a priority of at least ``PRIORITY_BACKGROUND`` (1000) is a background event. Examples are housekeeping timers, such as etcd
# compaction, and timeouts that are not expected to fire. A simulation in which only background events are left counts as idle.


class Kernel(EventQueue):
    """Virtual time and the events that are scheduled in it.

    ``seed`` decides every random draw. ``shuffle_ties`` runs events of equal time and priority in a random order, to explore schedules that
    the order of insertion never produces. The class inherits from the compiled ``EventQueue``, because ``now_ns``, ``at``, ``after``,
    ``soon`` and ``cancel`` are the hottest calls of a simulation.

    >>> kernel = Kernel(seed=1)
    >>> handle = kernel.after(1_500_000_000, print, "hello")
    >>> kernel.run_due(EPOCH_NS + 2_000_000_000)
    hello
    1
    """

    __slots__ = (
        "_streams",
        "identity_salt",
        "interruption",
        "last_failure",
        "on_reseed",
        "origin_ns",
        "seed",
        "series",
        "shuffle_ties",
        "standstill",
        "start_ns",
        "trace",
    )

    def __new__(cls, seed: int = 0, start_ns: int = EPOCH_NS, shuffle_ties: bool = False) -> Self:
        """Allocate the event queue, which takes its parameters here and not in ``__init__``."""
        tie_seed = Stream(seed, "kernel/ties").u64() | 1 if shuffle_ties else 0  # "| 1" avoids 0, which turns shuffling off
        return super().__new__(cls, start_ns, tie_seed)

    def __init__(self, seed: int = 0, start_ns: int = EPOCH_NS, shuffle_ties: bool = False) -> None:
        self.seed = seed
        self.start_ns = start_ns
        self.origin_ns = start_ns  # the time 0 of scheduler plugins: when the cluster finished starting, or the trace began
        self.shuffle_ties = shuffle_ties
        self.trace = Trace()
        self.interruption = ""  # why the simulation's state cannot be trusted any more; see _core/kernel/long_call.pyx
        self.last_failure: BaseException | None = None  # the last exception that has ended a run
        self.standstill = StandstillLimit()
        self._streams = Streams(seed)
        self.series = Series(seed)  # for the random values of Pods
        self.identity_salt = ""  # in a restored cluster, a hash of the uids that it started with
        self.on_reseed: list[Callable[[], object]] = []  # called after ``reseed``, so that components can redraw their random deadlines

    def note_burst(self, count: int, function: object, arguments: tuple[object, ...]) -> None:
        """Raise Standstill if events have run without end at this instant."""
        self.standstill.sample(self, count, function, arguments)

    def note_failure(self, error: BaseException) -> None:
        """Mark the simulation as broken if an exception has passed through a built-in component. After any other it can go on."""
        self.last_failure = error
        if not self.interruption and (component := interrupted_component(error)):
            detail = f" ({error})" if str(error) else ""
            self.interruption = f"{type(error).__name__}{detail} interrupted the {component}"

    def rng(self, name: str) -> Stream:
        """Return the random stream with this name. Its draws depend only on the seed and the name, not on other streams."""
        return self._streams.stream(name)

    def identity_rng(self, name: str) -> Stream:
        """Return a stream for uids or names. In a restored cluster, it does not repeat those of the simulation that made the objects."""
        return self._streams.stream(name + self.identity_salt)

    def adopt_rng(self, name: str, stream: Stream) -> None:
        """Make an existing object the stream with this name, for a component that has served an earlier simulation."""
        self._streams.adopt(name, stream)

    def reseed(self, seed: int) -> None:
        """Reseed all random streams, so that future draws differ. The event order of ``shuffle_ties`` is not affected."""
        self._streams.reseed(seed)
        self.seed = self.series.seed = self._streams.seed
        for function in list(self.on_reseed):
            function()

    def run(self) -> Generator[int | None, int]:
        """Return a generator through which a driver runs the simulation.

        It yields the time of the next event, or None if there is none. The driver sends back the current time, and the generator runs the
        events that are due by then. During each event ``now_ns`` is that event's time, even if the driver is late. Afterwards ``now_ns`` is
        the driver's time.
        """
        while True:
            deadline_ns = self.next_time()
            time_ns = yield (None if deadline_ns < 0 else deadline_ns)
            self.run_due(time_ns)
