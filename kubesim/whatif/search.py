"""The optimizer behind ``whatif.plan``: search for the cheapest node counts that pass a test, which is a prediction or a simulation.

Adding and removing nodes are the same problem: choose a count for each option (a type of new node, or an existing node to keep) at the
lowest price. Resource totals rule out most choices and give a lower bound, but only the test can accept a choice.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from itertools import islice
from typing import NamedTuple

import numpy as np

from kubesim.workload.pools import Pool

VISITS_MAX = 50_000
EXCHANGES_MAX = 2000
OPTIONS_MAX = 40  # above this, enumeration rarely finishes, so it gives up sooner
FORECAST_PODS = 20_000  # placements that a search may spend on predictions
LOSS_PODS = 50  # predicting one node or zone failure costs about this many placements
FORECAST_COUNT_RANGE = range(6, 401)
EPSILON = 1e-9
Counts = tuple[int, ...]


class Need(NamedTuple):
    """The chosen nodes must supply ``amount`` together; ``supplies`` has what one node of each option supplies."""

    amount: float
    supplies: tuple[float, ...]


def forecast_budget(pod_count: int, loss_count: int) -> int:
    """Return how many predictions a search may make, if each places ``pod_count`` Pods and tests ``loss_count`` failures."""
    work = pod_count + (pod_count + LOSS_PODS * loss_count if loss_count else 0)
    return min(max(FORECAST_PODS // max(work, 1), FORECAST_COUNT_RANGE[0]), FORECAST_COUNT_RANGE[-1])


class Search:
    """Starts from a choice that passes ``works`` and looks for a cheaper one, with at most ``budget`` calls. The result is ``best``.

    Option ``i`` belongs to ``pools[i]`` and can be chosen up to ``limits[i]`` times. ``fixed`` counts each pool's other nodes.
    """

    def __init__(
        self,
        pools: Sequence[Pool],
        limits: Counts,
        fixed: Counter[str],
        needs: Sequence[Need],
        works: Callable[[Counts], bool],
        budget: int,
    ) -> None:
        self._pools = pools
        self._limits = limits
        numbers = {name: number for number, name in enumerate(dict.fromkeys(pool.name for pool in pools))}
        self._pool_numbers = np.array([numbers[pool.name] for pool in pools], dtype=int)
        self._pool_limits = np.array(list({pool.name: max(pool.max - fixed[pool.name], 0) for pool in pools}.values()))
        self._prices = np.array([pool.price for pool in pools], dtype=float)
        # [need, option]: the fraction of the need that one node of the option supplies
        self._shares = np.array([np.divide(need.supplies, need.amount) for need in needs], dtype=float).reshape(len(needs), len(pools))
        self._works = cache(works)
        self.budget = budget
        self.best: Counts = ()
        self.lower_bound = 0.0
        self.exhaustive = False  # whether every cheaper choice has been ruled out

    def cost(self, counts: Counts) -> float:
        """The price of a choice."""
        return float(self._prices @ counts)

    def run(self, start: Counts) -> None:
        """Drop nodes in option order. Then test all cheaper choices if there are few, or else swap nodes for cheaper ones."""
        self.best = start
        self._prune()
        cheaper = self._cheaper_choices()
        self.lower_bound = self._relaxed_bound() if cheaper is None else min(map(self.cost, [*cheaper, self.best]))
        if cheaper is not None:
            # First try only one choice for each combination of pool sizes, then all of them.
            self._try_in_order(list({tuple(self._counts_by_pool(each)): each for each in reversed(cheaper)}.values())[::-1])
            self.exhaustive = self._try_in_order(cheaper)
        while not self.exhaustive and any(map(self._try_choice, islice(self._exchanges(), EXCHANGES_MAX))):
            self._prune()
        self.lower_bound = min(self.lower_bound, self.cost(self.best))
        self.exhaustive |= self.cost(self.best) <= self.lower_bound + EPSILON

    @property
    def calls_left(self) -> int:
        """How many more simulations the budget allows."""
        return self.budget - self._works.cache_info().misses

    def _counts_by_pool(self, counts: Counts) -> np.ndarray:
        return np.bincount(self._pool_numbers, counts)

    def is_possible(self, counts: Counts) -> bool:
        """Whether a choice supplies enough, and grows no pool beyond its maximum."""
        if (self._shares @ counts < 1 - EPSILON).any():
            return False
        return bool((self._counts_by_pool(counts) <= np.maximum(self._pool_limits, self._counts_by_pool(self.best or self._limits))).all())

    def _try_choice(self, counts: Counts) -> bool:
        """Make ``counts`` the best choice if the budget allows a test and it passes. Return whether it is the best choice now."""
        if self.calls_left > 0 and self.is_possible(counts) and self._works(counts):
            self.best = counts
        return self.best == counts

    def _prune(self) -> None:
        """Drop nodes in batches that double after a success and halve after a failure."""
        # The option of each chosen node, ordered so that the options with the most nodes lose theirs first.
        units = [index for _, index in sorted((-level, index) for index, count in enumerate(self.best) for level in range(count))]
        size = len(units)
        while units and self.calls_left > 0:
            dropped = Counter(units[:size])
            if self._try_choice(tuple(count - dropped[index] for index, count in enumerate(self.best))):
                units, size = units[size:], 2 * size
            elif size > 1:
                size //= 2
            else:
                units = [index for index in units if index != units[0]]

    def _exchanges(self) -> Iterator[Counts]:
        """Yield choices in which one node is replaced by as many cheaper nodes as together still cost less."""
        for removed in (index for index, count in enumerate(self.best) if count and self.calls_left > 0):
            for added in np.flatnonzero(self._prices < self._prices[removed] - EPSILON).tolist():
                if more := min(int((self._prices[removed] - EPSILON) // self._prices[added]), self._limits[added] - self.best[added]):
                    yield tuple(count - (index == removed) + more * (index == added) for index, count in enumerate(self.best))

    def _try_in_order(self, choices: list[Counts]) -> bool:
        """Accept the cheapest choice that works. Return False, without testing any, if the budget does not cover them all."""
        choices = sorted((each for each in choices if self.cost(each) < self.cost(self.best) - EPSILON), key=self.cost)
        if len(choices) > self.calls_left:
            return False
        for choice in choices:
            if self._try_choice(choice):
                break
        return True

    def _cheaper_choices(self) -> list[Counts] | None:
        """Return all cheaper choices that supply enough, the most evenly spread first, or None if there are too many to list."""
        most = np.cumsum((self._shares * self._limits)[:, ::-1], axis=1)[:, ::-1]  # [need, i]: the most that options i.. supply
        rate = np.maximum.accumulate((self._shares / self._prices)[:, ::-1], axis=1)[:, ::-1]  # their best supply per price
        found: list[Counts] = []
        stack: list[tuple[Counts, float, np.ndarray]] = [((), self.cost(self.best) - EPSILON, np.full(len(self._shares), 1 - EPSILON))]
        visits = 0
        while stack and visits < (VISITS_MAX if len(self._pools) <= OPTIONS_MAX else VISITS_MAX // 25):
            counts, price_left, lacking = stack.pop()
            index = len(counts)
            if index == len(self._pools):
                found += [counts] if price_left > 0 and self.is_possible(counts) else []
            elif (lacking <= np.minimum(most[:, index], price_left * rate[:, index])).all():
                for count in range(min(self._limits[index], int(price_left // self._prices[index])) + 1):
                    stack.append(((*counts, count), price_left - count * self._prices[index], lacking - count * self._shares[:, index]))
                    visits += 1
        return None if stack else sorted(found, key=lambda counts: (sum(count * count for count in counts), counts))

    def _relaxed_bound(self) -> float:
        """Return a lower bound on the cost: meet each need separately with fractional nodes, and take the highest price."""
        costs = [0.0]
        for shares in self._shares:
            cost, lacking = 0.0, 1.0
            for index in sorted(np.flatnonzero(shares), key=(self._prices / np.maximum(shares, EPSILON)).__getitem__):
                count = min(self._limits[index], lacking / shares[index])
                cost, lacking = cost + count * self._prices[index], lacking - count * shares[index]
            costs.append(float(cost))
        if len(set(self._prices)) == 1:  # with a single price, round up to whole nodes
            return float(np.ceil(max(costs) / self._prices[0] - EPSILON) * self._prices[0])
        return max(costs)
