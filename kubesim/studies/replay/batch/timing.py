"""When the ``Dispatcher`` of a replay's batch queue acts. It is the compiled object that starts jobs, whenever one arrives or ends.

``Timing`` has its delays. ``Rounds`` also wakes it at regular times for an allocator, which is a user's policy that resizes and moves jobs.
"""

from typing import NamedTuple

from kubesim._core.batch.allocating import AllocatingStrategy
from kubesim._core.batch.dispatcher import Dispatcher
from kubesim._core.kernel.event_queue import PRIORITY_BACKGROUND
from kubesim.kernel.time import HOUR
from kubesim.studies.replay.player import Player

# The replay is idle after this many rounds, or this long, without any activity.
IDLE_ROUNDS_MAX = 10_000
IDLE_NS_MAX = 30 * 24 * HOUR


class Timing(NamedTuple):
    """The delays and options that determine when a ``Dispatcher`` acts."""

    latency_ns: int = 0  # until the scheduler sees a write
    cycle_ns: int = 0  # the duration of one scheduling cycle
    interval_ns: int = 0  # the time between passes over the queue; 0 means a pass at each arrival and completion
    reorders_each_pass: bool = False  # the sort keys can change as time passes
    moves_ends: bool = False  # a job's expected end moves when its work begins, which no event tells the queue


class Rounds:
    """Wakes ``dispatcher`` at each multiple of ``interval_ns`` since the start of the trace, so that the allocator decides again.

    These *rounds* alone would keep a replay running forever. So once it is idle, they use a background timer, which lets it end.
    *Activity* is a running job that will end, or a decision that is no round.
    """

    def __init__(self, player: Player, dispatcher: Dispatcher, strategy: AllocatingStrategy, interval_ns: int) -> None:
        self._player = player
        self._dispatcher = dispatcher
        self._strategy = strategy
        self._interval_ns = interval_ns
        self._next_round_ns = 0
        self._timer = 0  # the handle of the next round's timer
        self._last_activity_ns = 0

    def advance(self, now_ns: int) -> bool:
        """Note a decision of the allocator, and keep the next round scheduled.

        Return whether the decision is a round: it falls on a multiple of the interval, and is the first decision at that instant.
        """
        is_due = now_ns >= self._next_round_ns
        is_round = is_due and now_ns % self._interval_ns == 0
        if not is_round:
            self._last_activity_ns = now_ns
        if is_due:
            self._schedule_next(now_ns)
        elif self._player.has_idle_rounds:  # the replay is active again, so replace the background timer
            self._player.kernel.cancel(self._timer)
            self._schedule_next(now_ns)
        return is_round

    def _schedule_next(self, now_ns: int) -> None:
        """Set the timer of the next round, and tell the player whether the replay is idle."""
        player = self._player
        if self._strategy.has_job_that_will_end():
            self._last_activity_ns = now_ns
        idle_limit_ns = min(IDLE_ROUNDS_MAX * self._interval_ns, IDLE_NS_MAX)
        player.has_idle_rounds = now_ns - self._last_activity_ns > max(idle_limit_ns, self._interval_ns)
        priority = PRIORITY_BACKGROUND if player.has_idle_rounds else 0
        self._next_round_ns = (now_ns // self._interval_ns + 1) * self._interval_ns
        # The timer calls ``wake`` with a delay of 0.
        self._timer = player.kernel.at(player.origin_ns + self._next_round_ns, self._dispatcher.wake, 0, priority=priority)
