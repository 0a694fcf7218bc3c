"""Which nodes to add so that everything runs, or which can go."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

from kubesim.api import quantity
from kubesim.api.meta import name_of
from kubesim.api.resources import node_amounts
from kubesim.cluster.cluster import Cluster, Source
from kubesim.report import Section
from kubesim.snapshot.model import some
from kubesim.types import Object
from kubesim.whatif.answer import Answer, counted, warnings_for
from kubesim.whatif.growing import Growth, Offer
from kubesim.whatif.isolation import Progress, Trials, on_copy
from kubesim.whatif.needs import Supply
from kubesim.whatif.shapes import add_namespaces, at_peak, read_manifest
from kubesim.whatif.shrinking import Shrinkage
from kubesim.workload.manifests import Manifest
from kubesim.workload.pools import Pool, PoolSource, read_pools

SIMULATIONS = 100
DIGITS = 6


@dataclass(kw_only=True)
class Plan(Answer):
    """A plan that has been simulated. Costs are the prices of all nodes in the pools together.

    Attributes:
        add: The nodes to add: ``pool``, ``zone``, ``count``, ``price`` of one, and what DaemonSets take of one as ``overhead``.
        remove: The nodes that can go: ``node``, ``pool`` and ``price``. A plan adds or removes, never both.
        unplaceable: The workloads that do not run completely even so, each with the reason.
        cost_before: The cost now.
        cost: The cost with the plan.
        lower_bound: By resource totals, no plan in the same direction costs less.
        exhaustive: Whether every cheaper plan in that direction was ruled out.
        simulations: How many trials were run.
    """

    add: list[Object] = field(default_factory=list)
    remove: list[Object] = field(default_factory=list)
    unplaceable: dict[str, str]
    cost_before: float
    cost: float
    lower_bound: float
    exhaustive: bool
    simulations: int

    @property
    def harmful(self) -> bool:
        """Whether some Pods do not run, even with the plan."""
        return bool(self.unplaceable)

    def __str__(self) -> str:
        added = sum(each["count"] for each in self.add)
        action = f"Add {counted(added, 'node')}" if added else f"Remove {counted(len(self.remove), 'node')}"
        change = f"{action}: the cost goes from {self.cost_before:g} to" if added or self.remove else "Keep the nodes: the cost stays at"
        rest = f" {counted(len(self.unplaceable), 'workload')} cannot run completely on these pools." if self.unplaceable else ""
        quality = "every cheaper plan was ruled out" if self.exhaustive else "a cheaper plan may exist"
        return f"{change} {self.cost:g} (lower bound {self.lower_bound:g}).{rest} Found by a heuristic, verified by simulation; {quality}."

    def sections(self) -> Sequence[Section]:
        """The nodes, and what they cannot run."""
        overheads = [", ".join(map(" ".join, each["overhead"].items())) for each in self.add]
        add = [(each["pool"], each["zone"], each["count"], f"{each['price']:g}", text) for each, text in zip(self.add, overheads)]
        return [
            Section("Add", ("Pool", "Zone", "Nodes", "Price of one", "DaemonSets take of one"), add),
            Section("Remove", ("Node", "Pool", "Price"), [(each["node"], each["pool"], f"{each['price']:g}") for each in self.remove]),
            Section("Cannot run", ("Workload", "Why"), list(self.unplaceable.items())),
        ]


def plan(cluster: Cluster, *sources: Source, pools: PoolSource, simulations: int = SIMULATIONS, progress: Progress | None = None) -> Plan:
    """Find cheap nodes to add so that all Pods are placed; if none are needed, find nodes that can go.

    Args:
        cluster: It stays unchanged.
        sources: Manifests to apply, as for ``Cluster.apply``.
        pools: A pools file, or its content.
        simulations: How many trials may be spent on making the first working plan cheaper.
        progress: Called with a line of text from time to time.

    Raises:
        ValueError: The manifests or the pools are invalid.
    """
    known, manifest = read_pools(pools), at_peak(read_manifest(*sources))
    memberships = {name_of(node): [pool.name for pool in known if pool.has(node)] for node in cluster.objects("nodes")}
    for name, own in memberships.items():
        if len(own) > 1:
            raise ValueError(f"node {name} is in the pools {' and '.join(own)}; expected selectors that do not overlap")
    answer = on_copy(cluster, lambda show: _plan(cluster, manifest, known, simulations, Trials(show)), progress)
    if outside := [name for name, own in memberships.items() if not own]:
        answer.warnings.insert(0, f"nodes that are in no pool stay, and are not in the cost: {some(outside)}")
    return answer


def _plan(cluster: Cluster, manifest: Manifest, pools: Sequence[Pool], budget: int, trials: Trials) -> Plan:
    before = base = sum(pool.price for pool in pools for node in cluster.objects("nodes") if pool.has(node))
    add_namespaces(cluster, manifest)
    growth = Growth(cluster, manifest, pools, trials)
    search = growth.search(budget)
    unplaceable = growth.outcome(search.best).reasons
    add, remove = [_addition(*each) for each in zip(growth.offers, growth.supplies, search.best) if each[2]], []
    growth.apply(search.best)
    if not add:
        shrinkage = Shrinkage(cluster, pools, trials)
        search, candidates = shrinkage.search(budget), shrinkage.candidates
        remove = [{"node": name, "pool": candidates[name].name, "price": candidates[name].price} for name in shrinkage.removed(search.best)]
        base -= sum(pool.price for pool in candidates.values())
    warnings = warnings_for(cluster, "ResourceQuota" if add else "PodDisruptionBudget", "PersistentVolume")
    if search.calls_left <= 0 and not search.exhaustive:
        warnings.insert(0, f"the search stopped at its limit of {budget:,} simulations")
    return Plan(
        add=add, remove=remove, unplaceable=unplaceable, cost_before=round(before, DIGITS),
        cost=round(base + search.cost(search.best), DIGITS), lower_bound=round(base + search.lower_bound, DIGITS),
        exhaustive=search.exhaustive, simulations=trials.count, warnings=warnings,
    )  # fmt: skip


def _addition(offer: Offer, supply: Supply, count: int) -> Object:
    taken = Counter(node_amounts(supply.node["status"]["allocatable"])) - supply.free
    memory = quantity.from_value(taken["memory"], quantity.BINARY)
    overhead = {"cpu": quantity.from_milli(taken["cpu"]), "memory": memory, "pods": str(taken["pods"])}
    return {"pool": offer.pool.name, "zone": offer.zone, "count": count, "price": offer.pool.price, "overhead": overhead}
