"""The kernel: an event queue, the named random streams of one seed, and the digest of the run.

It is single-threaded, never sleeps and reads no clock. A driver (``kubesim/drive``) decides whether time jumps or follows the wall clock.
"""

from collections.abc import Callable, Generator
from typing import Self

from kubesim._core.kernel.agenda import PRIORITY_STANDING, Agenda
from kubesim._core.kernel.random import Stream
from kubesim._core.kernel.trace import Trace
from kubesim.kernel.rng import Streams
from kubesim.kernel.time import EPOCH_NS

__all__ = ["PRIORITY_EARLY", "PRIORITY_LATE", "PRIORITY_NORMAL", "PRIORITY_STANDING", "Kernel"]

# Among equal times the lower runs first; equal priorities run in the order of insertion.
PRIORITY_EARLY = -100
PRIORITY_NORMAL = 0
PRIORITY_LATE = 100
# From PRIORITY_STANDING (1000) on, an event is a background event: a timer that always exists (compaction, the expiry of an Event), or a
# timeout that is not expected to fire. They run like all others, but a simulation in which only they are left counts as idle.


class Kernel(Agenda):
    """Virtual time and the events that are scheduled in it.

    ``seed`` decides every random draw. ``shuffle_ties`` runs events of equal time and priority in a random order, to explore schedules that
    the order of insertion never produces. The class inherits from the compiled ``Agenda``, because ``now_ns``, ``at``, ``after``, ``soon``
    and ``cancel`` are the hottest calls of a simulation.

    >>> kernel = Kernel(seed=1)
    >>> handle = kernel.after(1_500_000_000, print, "hello")
    >>> kernel.run_due(EPOCH_NS + 2_000_000_000)
    hello
    1
    """

    __slots__ = ("_streams", "on_reseed", "seed", "shuffle_ties", "start_ns", "trace")

    def __new__(cls, seed: int = 0, start_ns: int = EPOCH_NS, shuffle_ties: bool = False) -> Self:
        """Allocate the event queue, which takes its parameters here and not in ``__init__``."""
        tie_seed = Stream(seed, "kernel/ties").u64() | 1 if shuffle_ties else 0
        return super().__new__(cls, start_ns, tie_seed)

    def __init__(self, seed: int = 0, start_ns: int = EPOCH_NS, shuffle_ties: bool = False) -> None:
        self.seed = seed
        self.start_ns = start_ns
        self.shuffle_ties = shuffle_ties
        self.trace = Trace()
        self._streams = Streams(seed)
        self.on_reseed: list[Callable[[], object]] = []  # for whatever has drawn a future time, and can draw it again

    def rng(self, name: str) -> Stream:
        """Return the random stream of this name: its draws depend on (seed, name) only, never on which streams were asked for before."""
        return self._streams.stream(name)

    def reseed(self, seed: int) -> None:
        """Change all draws from now on. The order of ``shuffle_ties`` stays."""
        self._streams.reseed(seed)
        self.seed = self._streams.seed
        for function in list(self.on_reseed):
            function()

    def run(self) -> Generator[int | None, int, None]:
        """A generator for drivers: it yields the next event's time (None without one), is sent the present time, and runs what is due.

        Every event sees its own time as ``now_ns``, even if the driver is late. Afterwards ``now_ns`` is the driver's time.
        """
        while True:
            deadline_ns = self.next_time()
            time_ns = yield (None if deadline_ns < 0 else deadline_ns)
            self.run_due(time_ns)
