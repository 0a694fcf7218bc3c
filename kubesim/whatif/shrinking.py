"""Find the nodes that ``whatif.plan`` can remove.

A ``Forecast`` (the scheduling engine alone) proposes them, and a simulation verifies the proposal by draining and deleting them together. A
pool is a configured type of machine. A choice, or ``keep``, has a 1 for each candidate node that is kept and a 0 for each that is removed.
"""

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from itertools import count
from typing import NamedTuple

from kubesim.api.meta import key_of
from kubesim.api.node_labels import zone_of
from kubesim.cluster.cluster import Cluster
from kubesim.types import Object
from kubesim.whatif.drains import PATIENCE_NS, drain_patiently
from kubesim.whatif.forecast import Forecast
from kubesim.whatif.impact import ImpactTracker
from kubesim.whatif.isolation import SimulationRunner, run_until_idle
from kubesim.whatif.keeping import must_stay
from kubesim.whatif.needs import Supply, needs_of
from kubesim.whatif.pods import demand_of, free_resources, is_replaceable, node_of, workload_of
from kubesim.whatif.search import Counts, Need, Search, forecast_budget
from kubesim.whatif.spare import SpareCapacity
from kubesim.workload.pools import Pool

SWEEPS = 2
NEEDED_AS_SPARE = "it is part of the spare capacity"


class Failure(NamedTuple):
    """A failed removal, with the reason by node. With ``lacks_capacity``, keeping only some of these nodes may be enough."""

    reasons: dict[str, str]
    lacks_capacity: bool


class NodeRemovalSearch:
    """The search for nodes to remove. ``candidates`` maps each removable node to its pool, lowest CPU requests per price first."""

    def __init__(self, cluster: Cluster, pools: Sequence[Pool], spare: SpareCapacity, runner: SimulationRunner) -> None:
        self._cluster, self._pools, self._spare, self._runner = cluster, pools, spare, runner
        self._forecast, self._observer = Forecast(cluster), ImpactTracker(cluster)
        nodes = self._nodes = self._forecast.nodes
        self.movable = {name: self._forecast.movable(name) for name in nodes}
        members = [(name, pool) for pool in pools for name, node in nodes.items() if pool.has(node)]
        members.sort(key=lambda member: (demand_of(self.movable[member[0]])["cpu"] + 1) / member[1].price)
        self._kept = dict.fromkeys(nodes.keys() - dict(members).keys(), "it is in no pool") | must_stay(cluster, self.movable)
        self.candidates = {name: pool for name, pool in self._balanced_over_zones(members) if name not in self._kept}
        self._fixed = Counter(pool.name for name, pool in members if name in self._kept)
        self._needs = self._resource_needs() + self._pool_minimum_needs()
        self._predicted_shortage, self._shortage = spare.predicted(self._forecast), spare.simulated(cluster)
        self._failed: dict[str, str] = {}

    def _balanced_over_zones(self, members: list[tuple[str, Pool]]) -> list[tuple[str, Pool]]:
        """With ``survive="zone"``, reorder the nodes so that the currently largest zone always loses the next one."""
        if self._spare.survive != "zone":
            return members
        left, rank = Counter(map(zone_of, self._nodes.values())), {}
        for name, _ in members:
            rank[name] = -left[zone_of(self._nodes[name])]
            left[zone_of(self._nodes[name])] -= 1
        return sorted(members, key=lambda member: rank[member[0]])

    def removed(self, keep: Counts) -> list[str]:
        """Return the nodes that a choice does not keep, in the order in which they are drained."""
        return sorted(name for name, is_kept in zip(self.candidates, keep) if not is_kept)

    def _choice_without(self, removed: Collection[str]) -> Counts:
        gone = set(removed)
        return tuple(int(name not in gone) for name in self.candidates)

    def _make_search(self, works: Callable[[list[str]], bool], budget: int) -> Search:
        pools = list(self.candidates.values())
        return Search(pools, self._choice_without(()), self._fixed, self._needs, lambda keep: works(self.removed(keep)), budget)

    def search(self, budget: int) -> Search:
        """Look for the cheapest nodes to keep, with at most ``budget`` simulations after the first that succeeds."""
        self._runner.show("searching for nodes to remove")
        pod_count, losses = sum(map(len, self.movable.values())), self._spare.losses(self._forecast)
        predicted = self._make_search(self._is_predicted_to_fit, forecast_budget(pod_count, len(losses)))
        predicted.run(self._choice_without(self._sweep(predicted)))
        search = self._make_search(lambda names: self._simulate(names) is None, budget)
        search.run(self._choice_without(self._verified(self.removed(predicted.best))))
        return search

    # Prediction

    def _drain(self, names: Collection[str]) -> list[str]:
        """Drain nodes in the forecast; return those that could be emptied. The others are uncordoned again."""
        forecast, emptied = self._forecast, []
        for name in names:
            forecast.cordon(name)
        for name in sorted(names):
            if forecast.drain(name):
                forecast.cordon(name, bool(self._nodes[name]["spec"].get("unschedulable")))
            else:
                emptied.append(name)
        forecast.remove_nodes(emptied)
        return emptied

    def _is_predicted_to_fit(self, names: list[str]) -> bool:
        with self._forecast.trial():
            return len(self._drain(names)) == len(names) and self._spare.predicted(self._forecast).is_within(self._predicted_shortage)

    def _sweep(self, search: Search) -> list[str]:
        """Return a first set of nodes to remove.

        Each sweep removes as many untried nodes as resource totals allow, and then restores those that cannot be drained.
        """
        best: list[str] = []
        tried: set[str] = set()
        for _ in range(SWEEPS):
            keep = list(self._choice_without(best))
            for index, name in enumerate(self.candidates):
                if keep[index] and name not in tried:
                    keep[index] = 0  # drop the node, and restore it if the resource totals no longer suffice
                    keep[index] = int(not search.is_possible(tuple(keep)))
            tried.update(self.removed(tuple(keep)))
            best = max(best, self._drainable_subset(self.removed(tuple(keep))), key=lambda names: -search.cost(self._choice_without(names)))
        return self._prefix_keeping_spare([name for name in self.candidates if name in best])

    def _drainable_subset(self, names: list[str]) -> list[str]:
        while True:
            with self._forecast.trial():
                emptied = self._drain(names)
            if len(emptied) == len(names):
                return names
            names = emptied

    def _prefix_keeping_spare(self, names: list[str]) -> list[str]:
        """Return the longest prefix of ``names`` whose removal keeps the spare capacity, found by bisection."""
        high = len(names)
        low = 0 if self._spare != SpareCapacity() else high  # if no spare capacity is requested, all nodes can be removed
        while low < high:
            middle = (low + high + 1) // 2
            low, high = (middle, high) if self._is_predicted_to_fit(names[:middle]) else (low, middle - 1)
        return names[:low]

    # Simulation

    def _verified(self, names: list[str]) -> list[str]:
        """Shorten the list of nodes to remove until a simulation succeeds."""
        for attempt in count():
            if not names or (failure := self._simulate(names)) is None:
                break
            blamed = [name for name in reversed(self.candidates) if name in failure.reasons]
            restored = set(blamed[: 1 << attempt] if failure.lacks_capacity else blamed)
            names = [name for name in names if name not in restored]
        return names

    def _simulate(self, names: list[str]) -> Failure | None:
        failure = self._runner.run(f"removing {len(names):,} nodes", lambda: self._remove(names))
        self._failed |= failure.reasons if failure else {}
        return failure

    def _remove(self, names: list[str]) -> Failure | None:
        cluster, observer = self._cluster, self._observer
        blocked = drain_patiently(cluster, names).blocked
        for name in () if blocked else names:
            cluster.remove_node(name)
        if not blocked:
            run_until_idle(cluster, PATIENCE_NS)
        impact, pods = observer.impact(), [pod for name in names for pod in self.movable[name]]
        if blocked and not impact.pending:
            refused = (pod for pod in pods if key_of(pod) in blocked)
            return Failure({node_of(pod): f"{', '.join(blocked[key_of(pod)])} refuses to evict {key_of(pod)}" for pod in refused}, False)
        if harmed := impact.pending or impact.degraded:
            node_workloads = ((node_of(pod), workload_of(cluster, pod)) for pod in pods)
            found = {node: f"{name} does not recover: {impact.reasons[name]}" for node, name in node_workloads if name in harmed}
            return Failure(found or dict.fromkeys(names, f"{next(iter(harmed))} would be preempted"), bool(impact.pending))
        return self._remaining_harm(names, {name for name, seconds in impact.services.items() if seconds is None})

    def _remaining_harm(self, names: list[str], lost_services: set[str]) -> Failure | None:
        """Check for harm that remains after all evicted Pods run again: preempted work, lost endpoints or lost spare capacity."""
        gone, removed = self._observer.gone(), set(names)
        if victims := [key_of(pod) for pod in gone if node_of(pod) not in removed and not is_replaceable(pod)]:
            return Failure(dict.fromkeys(names, f"Pod {victims[0]} would be preempted"), True)
        if lost_services:
            served = ((node_of(pod), name) for pod in gone for name in self._observer.services.selecting(pod) if name in lost_services)
            found = {node: f"Service {name} would have no endpoint" for node, name in served if node in removed}
            return Failure(found or dict.fromkeys(names, f"Service {min(lost_services)} would have no endpoint"), True)
        has_spare = self._spare.simulated(self._cluster).is_within(self._shortage)
        return None if has_spare else Failure(dict.fromkeys(names, NEEDED_AS_SPARE), True)

    # Bounds and reasons

    def _resource_needs(self) -> list[Need]:
        free = free_resources(self._cluster, self._cluster.objects("pods"))
        options = [Supply(self._nodes[name], free[name] + demand_of(self.movable[name])) for name in self.candidates]
        fixed = [Supply(node, free[name]) for name, node in self._nodes.items() if name not in self.candidates]
        return needs_of((pod for name in self.candidates for pod in self.movable[name]), options, fixed)

    def _pool_minimum_needs(self) -> list[Need]:
        needs = []
        for pool in self._pools:
            membership = tuple(int(each is pool) for each in self.candidates.values())
            if (lacking := min(pool.min - self._fixed[pool.name], sum(membership))) > 0:
                needs.append(Need(lacking, membership))
        return needs

    def reasons(self, removed: Collection[str]) -> dict[str, str]:
        """Return why each node that is not in ``removed`` is kept."""
        reasons = dict(self._kept)
        kept = {name: pool for name, pool in self.candidates.items() if name not in removed}
        sizes = self._fixed + Counter(pool.name for pool in kept.values())
        with self._forecast.trial():
            self._drain(removed)
            for name, pool in kept.items():
                at_minimum = sizes[pool.name] <= pool.min
                reasons[name] = f"the pool {pool.name} is at its minimum of {pool.min:,}" if at_minimum else self._why_kept(name)
        return dict(sorted(reasons.items()))

    def _why_kept(self, name: str) -> str:
        with self._forecast.trial():
            stuck: list[tuple[Object, str]] = self._forecast.drain(name)
        if stuck:
            return f"a Pod of {workload_of(self._cluster, stuck[0][0])} would fit nowhere else: {stuck[0][1]}"
        default_reason = (
            NEEDED_AS_SPARE if self._spare != SpareCapacity() else "its Pods fit elsewhere only just, and no simulation confirmed that"
        )
        return self._failed.get(name, default_reason)
