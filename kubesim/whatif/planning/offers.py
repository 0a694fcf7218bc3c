"""The kinds of new node (``Offer``) that the capacity planner ``whatif.plan`` can add, and a greedy algorithm to pick their numbers.

A *pool* is a configured type of machine. A *choice* (``counts``) is the number of new nodes of each offer, and a *step* is a choice with
more nodes than the current one. ``Shortage`` measures how much of the spare capacity that the user has asked for is missing.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, KeysView, Sequence
from itertools import count, cycle, islice
from typing import NamedTuple

from kubesim.api.device_claims import SLICES
from kubesim.api.meta import name_of
from kubesim.api.node_template import NodeTemplate, NodeTemplates
from kubesim.api.reading.documents import value_at
from kubesim.cluster.cluster import Cluster
from kubesim.types import Object
from kubesim.whatif.forecast import UnplacedPods
from kubesim.whatif.planning.amounts import Amounts
from kubesim.whatif.planning.needs import NodeSupply
from kubesim.whatif.planning.search import Counts
from kubesim.whatif.planning.spare import EPSILON, Shortage
from kubesim.workload.manifests import Manifest
from kubesim.workload.pools import Pool, name_prefix

SINGLE_STEP_ROUNDS = 4  # after this many rounds, the minimum step doubles in each round
LAST_TRY_FACTOR = 4  # if a step does not help, one this many times larger is tried before giving up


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
    """The predicted or simulated result of a choice.

    Attributes:
        placed: The number of placed Pods, by workload.
        pending: The number of pending Pods, by workload.
        reasons: Why each incomplete workload does not run.
        samples: One pending Pod of each workload.
        requests: Those of each sample.
        used: The sum of the placed Pods' requests.
        shortage: The missing spare capacity.
    """

    placed: Counter[str]
    pending: Counter[str]
    reasons: dict[str, str]
    samples: dict[str, Object]
    requests: dict[str, Counter[str]]
    used: Counter[str]
    shortage: Shortage

    @property
    def incomplete(self) -> KeysView[str]:
        """The workloads that do not run completely."""
        return self.reasons.keys()

    def pending_requests(self, workloads: Iterable[str]) -> Counter[str]:
        """Return the total requests of the pending Pods of some workloads, without those that are zero."""
        total: Counter[str] = Counter()
        for name in workloads:
            total += Counter({resource: amount * self.pending[name] for resource, amount in self.requests[name].items()})
        return total

    def is_as_good_as(self, goal: "Outcome") -> bool:
        """Whether it completes the same workloads as ``goal``, places as many Pods of the others, and keeps as much spare capacity."""
        places_as_many = all(self.placed[name] >= goal.placed[name] for name in goal.incomplete)
        return self.incomplete <= goal.incomplete and places_as_many and self.shortage.is_within(goal.shortage)


def outcome_of(
    placed: list[Object], unplaced: UnplacedPods, workload_of: Callable[[Object], str], shortage: Shortage, amounts: Amounts
) -> Outcome:
    """Sum up the Pods by workload. Each of the ``unplaced`` ones comes with the reason."""
    samples = {workload_of(pod): pod for pod, _ in unplaced}
    return Outcome(
        placed=Counter(map(workload_of, placed)),
        pending=Counter(workload_of(pod) for pod, _ in unplaced),
        reasons={workload_of(pod): why for pod, why in unplaced},
        samples=samples,
        requests={name: amounts.requests([pod]) for name, pod in samples.items()},
        used=amounts.requests(placed),
        shortage=shortage,
    )


def offers_of(cluster: Cluster, pools: Sequence[Pool], manifest: Manifest) -> list[Offer]:
    """Return an offer for each pool and zone, the most expensive first. The ``manifest`` may give the present nodes their devices."""
    given = [
        item.object for item in manifest.items if item.object.get("kind") == "ResourceSlice" and value_at(item.object, "spec.pool.name")
    ]
    slices = {name_of(each): each for each in (*cluster.objects(SLICES), *given)}
    templates = NodeTemplates(lambda resource: slices.values() if resource == SLICES else cluster.objects(resource))
    offers = []
    for pool in sorted(pools, key=lambda pool: -pool.price):
        existing_nodes = list(filter(pool.contains_node, templates.nodes))
        offers += [Offer(pool, zone, template) for zone, template in pool.new_node_templates(existing_nodes, templates).items()]
    return offers


class GreedyNodeChooser:
    """Repeatedly adds the nodes that give the most improvement for their price, until none help.

    ``supplies`` has the free resources of one node of each offer, and ``sizes`` the current size of each pool. ``outcome`` predicts or
    simulates a choice.
    """

    def __init__(
        self, offers: Sequence[Offer], supplies: Sequence[NodeSupply], sizes: Counter[str], outcome: Callable[[Counts], Outcome]
    ) -> None:
        self._offers = offers
        self._supplies = supplies
        self._pool_sizes = sizes
        self._outcome = outcome

    def grow(self, counts: Counts) -> Counts:
        """Add nodes until the Pods are placed, and then until the spare capacity is reached."""
        for best_step in (self._step_for_pods, self._step_for_spare):
            for round_ in count():
                step_min = 1 << max(round_ - SINGLE_STEP_ROUNDS, 0)  # the fewest nodes to add per zone
                better = best_step(counts, step_min) or best_step(counts, step_min * LAST_TRY_FACTOR)
                if better is None:
                    break
                counts = better
        return counts

    def _step_for_pods(self, counts: Counts, step_min: int) -> Counts | None:
        """Return the step that places the most pending Pods for its price, or None if none places any."""
        before = self._outcome(counts)
        pending_requests = before.pending_requests(before.pending)

        def gain(after: Outcome) -> float:
            """Return the fraction of the pending requests that is now placed, summed over the resources."""
            share = sum((after.used[name] - before.used[name]) / amount for name, amount in pending_requests.items() if amount)
            completes_more_workloads = after.incomplete < before.incomplete  # a proper subset
            if completes_more_workloads:  # always a gain, even if usage does not grow: a finished rollout has also removed its old Pods
                return max(share, 1 / before.pending.total())
            places_more_pods = after.used["pods"] > before.used["pods"]
            uses_more = after.used > before.used  # more of one resource, and less of none
            return share if places_more_pods or uses_more else 0

        return self._best_step(counts, self._candidate_steps(counts, self._nodes_to_fill(before), step_min), gain)

    def _step_for_spare(self, counts: Counts, step_min: int) -> Counts | None:
        """Return the step that adds the most spare capacity for its price, or None if none is missing or no step helps."""
        before = self._outcome(counts)
        if not before.shortage.total:
            return None

        def gain(after: Outcome) -> float:
            """Return by how much the shortage falls, or 0 if another workload becomes incomplete."""
            return before.shortage.total - after.shortage.total if after.incomplete <= before.incomplete else 0

        no_estimates = dict.fromkeys(range(len(counts)), 0)  # so every offer is tried, with the smallest step
        return self._best_step(counts, self._candidate_steps(counts, no_estimates, step_min), gain)

    def _best_step(self, counts: Counts, steps: Iterable[Counts], gain: Callable[[Outcome], float]) -> Counts | None:
        """Return the step with the highest ``gain`` per added price, or None if it gains nothing."""

        def gain_per_price(step: Counts) -> float:
            added_price = sum(offer.pool.price * (new - old) for offer, new, old in zip(self._offers, step, counts))
            return gain(self._outcome(step)) / added_price

        best = max((step for step in steps if step != counts), key=gain_per_price, default=None)
        return best if best is not None and gain(self._outcome(best)) > EPSILON else None

    def _nodes_to_fill(self, before: Outcome) -> dict[int, int]:
        """Return, by the index of each offer that can take some of the pending Pods, how many of its nodes those Pods would fill."""
        node_counts = {}
        for index, supply in enumerate(self._supplies):
            fitting = (name for name, pod in before.samples.items() if supply.admits(pod) and before.requests[name] <= supply.free)
            if demand := before.pending_requests(fitting):
                node_counts[index] = max(amount // supply.free[name] for name, amount in demand.items())
        return node_counts

    def _candidate_steps(self, counts: Counts, estimates: dict[int, int], step_min: int) -> Iterator[Counts]:
        """Yield two steps for each offer in ``estimates``, which has the number of nodes to add by the offer's index.

        The first step spreads those nodes over all offers of the same pool that have an estimate, and the second takes only this offer.
        """
        for index, estimate in estimates.items():
            pool = self._offers[index].pool
            same_pool = [other for other, offer in enumerate(self._offers) if offer.pool is pool]
            pool_size = self._pool_sizes[pool.name] + sum(counts[other] for other in same_pool)
            room_in_pool = max(pool.max - pool_size, 0)
            all_zones = sorted(estimates.keys() & same_pool)
            for receivers in (all_zones, [index]):
                wanted_count = max(estimate, step_min * len(receivers))
                yield _dealt_out(counts, min(wanted_count, room_in_pool), receivers)


def _dealt_out(counts: Counts, node_count: int, receivers: list[int]) -> Counts:
    """Return ``counts`` with ``node_count`` more nodes, which go in turn to the offers with the indices ``receivers``."""
    added = Counter(islice(cycle(receivers), node_count))
    return tuple(old + added[index] for index, old in enumerate(counts))
