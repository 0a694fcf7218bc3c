"""``PriorityRanks``: give each new priority a rank between those that a running array loop has already.

The loop compares Pods by the *rank* of their priority, a number below ``RANK_LIMIT`` that sorts like it. An ordinary replay knows all
priorities in advance, and numbers them 0, 1, 2 and so on. Here the ranks have gaps for the priorities that are submitted later. For
example, if the priorities 0 and 100 have the ranks 5,000 and 9,000, then 97 gets 8,997.
"""

from bisect import bisect_left
from collections.abc import Iterable
from itertools import accumulate, pairwise

from kubesim.workload.traces.rows import PRIORITY_MAX

# ``sort_key_of`` in _core/array_loop/queue.pxi sets this limit. There are twice as many possible priorities, so a gap can run out of ranks.
RANK_LIMIT = 10**9


class PriorityRanks:
    """The ranks of some priorities, and of those that are added later."""

    def __init__(self, priorities: Iterable[int]) -> None:
        known = sorted(set(priorities))
        # Both lists begin and end with a sentinel, a priority that no job can have.
        self._priorities = [min(known[0], -PRIORITY_MAX) - 1, *known, max(known[-1], PRIORITY_MAX) + 1]
        distances = [higher - lower for lower, higher in pairwise(self._priorities)]
        span = self._priorities[-1] - self._priorities[0]
        # Half of the ranks are divided equally among the gaps, and half in proportion to the priorities that each gap spans.
        half = RANK_LIMIT // 2
        gaps = [half // len(distances) + half * distance // span for distance in distances]
        self._ranks = list(accumulate(gaps, initial=0))

    def rank_of(self, priority: int) -> int | None:
        """Return the rank that a priority has, or that ``add`` would give it. Return None if no rank is left between its neighbours."""
        above = bisect_left(self._priorities, priority)
        lower_rank, higher_rank = self._ranks[above - 1 : above + 1]
        distance_up = self._priorities[above] - priority
        distance_down = priority - self._priorities[above - 1]
        gap = higher_rank - lower_rank
        # Prefer a rank that is as far from a neighbour's as the priority is, since each priority between the two then has a rank left.
        # In a gap that is too small for all its priorities, that may take at most a quarter. Otherwise, halve the gap.
        has_room_for_all = distance_down + distance_up <= gap
        if has_room_for_all or distance_up <= gap // 4:
            return higher_rank - distance_up
        if distance_down <= gap // 4:
            return lower_rank + distance_down
        return lower_rank + gap // 2 if gap > 1 else None

    def add(self, priority: int) -> int:
        """Store and return the rank of a priority. ``rank_of`` must not be None for it."""
        rank = self.rank_of(priority)
        assert rank is not None
        position = bisect_left(self._priorities, priority)
        if self._priorities[position] != priority:
            self._priorities.insert(position, priority)
            self._ranks.insert(position, rank)
        return rank
