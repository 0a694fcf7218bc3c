"""``PriorityLevels``: give each new priority a level between those that a running array loop has already.

The loop compares Pods by the *level* of their priority, a number below ``LEVEL_LIMIT`` that sorts like it. An ordinary replay knows all
priorities in advance, and numbers them 0, 1, 2 and so on. Here the levels have gaps for the priorities that are submitted later. For
example, if the priorities 0 and 100 have the levels 5,000 and 9,000, then 97 gets 8,997.
"""

from bisect import bisect_left
from collections.abc import Iterable
from itertools import accumulate, pairwise

from kubesim.workload.traces.rows import PRIORITY_MAX

# ``sort_key_of`` in _core/array_loop/queue.pxi sets this limit. There are twice as many possible priorities, so a gap can fill up.
LEVEL_LIMIT = 10**9


class PriorityLevels:
    """The levels of some priorities, and of those that are added later."""

    def __init__(self, priorities: Iterable[int]) -> None:
        known = sorted(set(priorities))
        # Both lists begin and end with a sentinel, a priority that no job can have.
        self._priorities = [min(known[0], -PRIORITY_MAX) - 1, *known, max(known[-1], PRIORITY_MAX) + 1]
        distances = [higher - lower for lower, higher in pairwise(self._priorities)]
        span = self._priorities[-1] - self._priorities[0]
        # Half of the levels are divided equally among the gaps, and half in proportion to the priorities that each gap spans.
        half = LEVEL_LIMIT // 2
        gaps = [half // len(distances) + half * distance // span for distance in distances]
        self._levels = list(accumulate(gaps, initial=0))

    def level_of(self, priority: int) -> int | None:
        """Return the level that a priority has, or that ``add`` would give it. Return None if no level is left between its neighbours."""
        above = bisect_left(self._priorities, priority)
        lower_level, higher_level = self._levels[above - 1 : above + 1]
        distance_up = self._priorities[above] - priority
        distance_down = priority - self._priorities[above - 1]
        gap = higher_level - lower_level
        # Prefer the level whose distance from a neighbour's level equals the distance between their priorities, since each priority between
        # them then has a level left. If the gap is too small for all its priorities, use at most a quarter that way, or else halve it.
        has_room_for_all = distance_down + distance_up <= gap
        if has_room_for_all or distance_up <= gap // 4:
            return higher_level - distance_up
        if distance_down <= gap // 4:
            return lower_level + distance_down
        return lower_level + gap // 2 if gap > 1 else None

    def add(self, priority: int) -> int:
        """Store and return the level of a priority. ``level_of`` must not be None for it."""
        level = self.level_of(priority)
        assert level is not None
        position = bisect_left(self._priorities, priority)
        if self._priorities[position] != priority:
            self._priorities.insert(position, priority)
            self._levels.insert(position, level)
        return level
