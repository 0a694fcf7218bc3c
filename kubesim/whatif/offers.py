"""The kinds of new node that a plan can add, and a greedy choice among them."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import count, cycle, islice
from typing import NamedTuple

from kubesim.api.node_template import NodeTemplate, NodeTemplates
from kubesim.cluster.cluster import Cluster
from kubesim.types import Object
from kubesim.whatif.needs import Supply
from kubesim.whatif.pods import demand_of
from kubesim.whatif.search import Counts
from kubesim.whatif.spare import EPSILON, Shortage
from kubesim.workload.pools import Pool, name_prefix

CAREFUL_ROUNDS = 4  # then the smallest step doubles in each round
LEAP = 4  # the factor on the last step that is tried before giving up


class Offer(NamedTuple):
    """New nodes of one pool in one zone."""

    pool: Pool
    zone: str
    template: NodeTemplate

    @property
    def prefix(self) -> str:
        """The name prefix of the new nodes."""
        return name_prefix(self.pool.name, self.zone, "new")


class Outcome(NamedTuple):
    """The result of a trial.

    By workload, ``placed`` and ``pending`` count Pods, ``reasons`` says why Pods are pending, and ``samples`` has one pending Pod. ``used``
    is the sum of the placed Pods' requests.
    """

    placed: Counter[str]
    pending: Counter[str]
    reasons: dict[str, str]
    samples: dict[str, Object]
    used: Counter[str]
    shortage: Shortage

    def is_as_good_as(self, goal: "Outcome") -> bool:
        """Whether it places at least as many Pods as ``goal``, and keeps at least as much spare capacity."""
        places = self.reasons.keys() <= goal.reasons.keys() and all(self.placed[name] >= goal.placed[name] for name in goal.reasons)
        return places and self.shortage.is_within(goal.shortage)


def outcome_of(placed: Sequence[tuple[str, Object]], pending: Sequence[tuple[str, Object, str]], shortage: Shortage) -> Outcome:
    """Build an outcome from (workload, Pod) for the placed Pods and (workload, Pod, reason) for the pending ones."""
    counts = Counter(name for name, _ in placed), Counter(name for name, _, _ in pending)
    reasons, samples = {name: why for name, _, why in pending}, {name: pod for name, pod, _ in pending}
    return Outcome(*counts, reasons, samples, demand_of(pod for _, pod in placed), shortage)


def offers_of(cluster: Cluster, pools: Sequence[Pool]) -> list[Offer]:
    """An offer for each pool and zone, the most expensive first."""
    templates, pools = NodeTemplates(cluster.objects), sorted(pools, key=lambda pool: -pool.price)
    return [Offer(pool, *each) for pool in pools for each in pool.fresh_nodes(list(filter(pool.has, templates.nodes)), templates).items()]


class Greedy:
    """Adds the nodes that place the most for their price, until none help. ``outcome`` predicts or simulates a choice."""

    def __init__(
        self, offers: Sequence[Offer], supplies: Sequence[Supply], sizes: Counter[str], outcome: Callable[[Counts], Outcome]
    ) -> None:
        self._offers, self._supplies, self._sizes, self._outcome = offers, supplies, sizes, outcome

    def grow(self, counts: Counts) -> Counts:
        """Add nodes until the Pods are placed, and then until the spare capacity is reached."""
        for best_step in (self._for_pods, self._for_spare):
            for round_ in count():
                smallest = 1 << max(round_ - CAREFUL_ROUNDS, 0)
                better = best_step(counts, smallest) or best_step(counts, smallest * LEAP)
                if better is None:
                    break
                counts = better
        return counts

    def _for_pods(self, counts: Counts, smallest: int) -> Counts | None:
        before = self._outcome(counts)
        wanted = demand_of(before.samples[name] for name in before.pending.elements())

        def gain(after: Outcome) -> float:
            share = sum((after.used[name] - before.used[name]) / amount for name, amount in wanted.items() if amount)
            if after.reasons.keys() < before.reasons.keys():  # a finished rollout may use no more than a stuck one
                return max(share, 1 / before.pending.total())
            return share if after.used["pods"] > before.used["pods"] or after.used > before.used else 0

        return self._best(counts, self._steps(counts, self._filled(before), smallest), gain)

    def _for_spare(self, counts: Counts, smallest: int) -> Counts | None:
        before = self._outcome(counts)
        if not any(before.shortage):
            return None

        def gain(after: Outcome) -> float:
            return sum(before.shortage) - sum(after.shortage) if after.reasons.keys() <= before.reasons.keys() else 0

        return self._best(counts, self._steps(counts, dict.fromkeys(range(len(counts)), 0), smallest), gain)

    def _best(self, counts: Counts, steps: Iterable[Counts], gain: Callable[[Outcome], float]) -> Counts | None:
        def value(step: Counts) -> float:
            return gain(self._outcome(step)) / sum(offer.pool.price * (new - old) for offer, new, old in zip(self._offers, step, counts))

        best = max((step for step in steps if step != counts), key=value, default=None)
        return best if best is not None and gain(self._outcome(best)) > EPSILON else None

    def _filled(self, before: Outcome) -> dict[int, int]:
        """For each offer that can take some of the waiting Pods, how many nodes those would fill."""
        filled = {}
        for index, supply in enumerate(self._supplies):
            fitting = {name for name, pod in before.samples.items() if supply.admits(pod) and demand_of([pod]) <= supply.free}
            if demand := +demand_of(before.samples[name] for name in before.pending.elements() if name in fitting):
                filled[index] = max(amount // supply.free[name] for name, amount in demand.items())
        return filled

    def _steps(self, counts: Counts, filled: dict[int, int], smallest: int) -> Iterator[Counts]:
        """Yield the choices to try next: ``filled[i]`` more nodes of offer ``i``, in its zone or spread over its pool's zones."""
        for index, nodes in filled.items():
            pool = self._offers[index].pool
            siblings = [other for other, offer in enumerate(self._offers) if offer.pool is pool]
            room = max(pool.max - self._sizes[pool.name] - sum(counts[other] for other in siblings), 0)
            for group in (sorted(filled.keys() & siblings), [index]):
                more = Counter(islice(cycle(group), min(max(nodes, smallest * len(group)), room)))
                yield tuple(old + more[other] for other, old in enumerate(counts))
