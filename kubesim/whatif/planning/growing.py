"""Find the nodes that ``whatif.plan``, the capacity planner, should add to a cluster so that the user's manifests can run.

An *offer* is a type of machine (a pool) in one zone. The search chooses ``counts``, the number of new nodes of each offer. For example,
``(2, 0, 1)`` adds two nodes of the first offer and one of the third.

1. Predict good counts cheaply with a ``Forecast``, which places the Pods with the scheduling engine alone.
2. Verify them with a full simulation that adds the nodes and applies the manifests. Add more nodes if Pods remain pending.
3. Spend the remaining simulations on looking for cheaper counts whose ``Outcome`` is as good.

An ``Outcome`` counts the ``placed`` and ``pending`` Pods by workload, and names the ``incomplete`` workloads. Its ``shortage`` is how much
is missing of ``spare``: the capacity that the user wants left free, as headroom or to survive a failure.

A *supply* is one new node of an offer with the resources that its DaemonSet Pods leave free. A *need* is a total of one resource that the
new nodes must supply together. A *budget* is here a number of simulations or predictions, and not a PodDisruptionBudget.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache, cached_property, partial

from kubesim.api.meta import uid_of
from kubesim.cluster.cluster import Cluster
from kubesim.types import Object
from kubesim.whatif.forecast import Forecast
from kubesim.whatif.isolation import SimulationRunner
from kubesim.whatif.planning.amounts import Amounts
from kubesim.whatif.planning.expansion import Expansion
from kubesim.whatif.planning.needs import NodeSupply
from kubesim.whatif.planning.offers import GreedyNodeChooser, Outcome, offers_of, outcome_of
from kubesim.whatif.planning.search import Counts, Need, Search, prediction_budget
from kubesim.whatif.planning.spare import SpareCapacity
from kubesim.whatif.pods import workload_of
from kubesim.workload.hooks import Stages
from kubesim.workload.pools import Pool


class NodeAdditionSearch:
    """The search for nodes to add. ``outcome(counts)`` simulates a choice on a copy of the cluster, and caches the result.

    ``expansion`` adds nodes and applies the manifests. The search uses it only inside ``runner.run``, which calls a function in a forked
    copy of the cluster. So the cluster itself never changes.
    """

    def __init__(self, cluster: Cluster, stages: Stages, pools: Sequence[Pool], spare: SpareCapacity, runner: SimulationRunner) -> None:
        self._cluster = cluster
        self._spare = spare
        self._runner = runner
        self._pool_sizes = Counter(pool.name for pool in pools for node in cluster.objects("nodes") if pool.contains_node(node))
        self.offers = offers_of(cluster, pools, stages.main)
        self.expansion = Expansion(cluster, stages, self.offers)
        self._no_nodes = (0,) * len(self.offers)
        self.outcome = cache(self._simulate_on_copy)

    def _simulate_on_copy(self, counts: Counts) -> Outcome:
        return self._runner.run(f"adding {sum(counts):,} nodes", lambda: self.expansion.simulate(counts, self._spare))

    @cached_property
    def supplies(self) -> list[NodeSupply]:
        """One new node of each offer, with its DaemonSet Pods and the resources that remain free."""
        return self._runner.run("measuring DaemonSets", self.expansion.measure_supplies)

    def search(self, budget: Callable[[int], int]) -> Search:
        """Add nodes until no more Pods get placed, then look for a cheaper choice.

        ``budget(pod_count)`` returns the number of simulations that the search may run.
        """
        counts = self._sufficient_counts(budget)
        goal = self.outcome(counts)
        needs = self._runner.run("computing the lower bound", lambda: self._needs_after_applying(goal)) if any(counts) else []
        return self._search_cheaper(counts, self.outcome, needs, budget(goal.placed.total()))

    def _needs_after_applying(self, goal: Outcome) -> list[Need]:
        """Apply the manifests, and return the resources needed by the workloads that run completely in ``goal``."""
        self.expansion.apply()
        return self._needs(self.expansion.new_pods(), goal)

    def _needs(self, pods: list[Object], goal: Outcome) -> list[Need]:
        """Return what new nodes must supply for ``pods``. A workload that stays incomplete even in ``goal`` does not raise the needs."""
        runnable_pods = [pod for pod in pods if workload_of(self._cluster, pod) not in goal.incomplete]
        return self.expansion.needs(runnable_pods, self.supplies)

    def _sufficient_counts(self, budget: Callable[[int], int]) -> Counts:
        """Return a simulated choice to which adding more nodes is not expected to help. It may not be the cheapest one."""
        baseline = self.outcome(self._no_nodes)
        if not baseline.pending and not baseline.shortage.total:  # everything runs, and no requested spare capacity is missing
            return self._no_nodes
        # This first use of ``supplies`` caches them in this process, so that the copies below inherit them.
        greedy = GreedyNodeChooser(self.offers, self.supplies, self._pool_sizes, self.outcome)
        counts, predicted = self._runner.run("searching for nodes to add", self._predict)
        simulated = self.outcome(counts)
        if _is_worth_growing(simulated, predicted, budget(simulated.placed.total())):
            counts = greedy.grow(counts)  # guided by simulations
        if baseline.is_as_good_as(self.outcome(counts)):
            return self._no_nodes  # the new nodes do not help
        return counts

    def _search_cheaper(self, start: Counts, outcome: Callable[[Counts], Outcome], needs: list[Need], budget: int) -> Search:
        """Search for a cheaper choice whose outcome is as good as that of ``start``, with at most ``budget`` evaluations."""
        limits = tuple(max(offer.pool.max - self._pool_sizes[offer.pool.name], 0) for offer in self.offers)
        pools = [offer.pool for offer in self.offers]
        goal = outcome(start)
        search = Search(pools, limits, self._pool_sizes, needs, lambda counts: outcome(counts).is_as_good_as(goal), budget)
        search.run(start)
        return search

    def _predict(self) -> tuple[Counts, Outcome]:
        """Return the cheapest choice that the forecast finds, and its predicted outcome."""
        forecast, pods = self.expansion.forecast_and_new_pods()
        workloads = {uid_of(pod): workload_of(self._cluster, pod) for pod in pods}
        outcome = cache(partial(self._predict_outcome, forecast, pods, workloads, Amounts(self._cluster)))
        start = GreedyNodeChooser(self.offers, self.supplies, self._pool_sizes, outcome).grow(self._no_nodes)
        needs = self._needs(pods, outcome(start))
        best = self._search_cheaper(start, outcome, needs, self._prediction_budget(forecast, len(pods))).best
        return best, outcome(best)

    def _prediction_budget(self, forecast: Forecast, new_pod_count: int) -> int:
        """Return how many choices may be predicted, given the number of Pods that each prediction has to place."""
        placement_count = new_pod_count
        if self._spare.survive:  # predicting node or zone failures moves the existing Pods too
            placement_count += sum(len(forecast.pods(name)) for name in forecast.nodes)
        return prediction_budget(placement_count, len(self._spare.losses(forecast)))

    def _predict_outcome(
        self, forecast: Forecast, pods: list[Object], workloads: dict[str, str], amounts: Amounts, counts: Counts
    ) -> Outcome:
        """Add the chosen nodes to the forecast, place ``pods``, and undo both. ``workloads`` maps each Pod's uid to its workload."""
        with forecast.trial():
            for offer, supply, count in zip(self.offers, self.supplies, counts):
                for number in range(count):
                    forecast.add_node(replace(offer.template, node=supply.node), f"{offer.prefix}forecast-{number}", supply.daemons)
            unplaced = forecast.place(pods)  # the Pods that fit nowhere, each with the scheduler's message
            unplaced_uids = {uid_of(pod) for pod, _ in unplaced}
            placed = [pod for pod in pods if uid_of(pod) not in unplaced_uids]
            return outcome_of(placed, unplaced, lambda pod: workloads[uid_of(pod)], self._spare.predicted(forecast), amounts)


def _is_worth_growing(simulated: Outcome, predicted: Outcome, simulation_budget: int) -> bool:
    """Whether to try more nodes than the forecast has chosen, given the simulated and the predicted outcome of its choice."""
    if not simulated.incomplete and simulated.shortage.is_within(predicted.shortage):  # nothing falls short
        return False
    is_as_predicted = simulated.pending.keys() <= predicted.pending.keys() and simulated.is_as_good_as(predicted)
    if is_as_predicted:  # more nodes probably do not help, so they are tried only if simulations are cheap
        return simulation_budget != 0
    return True
