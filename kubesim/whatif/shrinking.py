"""Which nodes can go. In each trial they are drained together and removed."""

from collections import Counter
from collections.abc import Sequence

from kubesim.api.meta import annotations_of, controller_of, labels_of, name_of
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.draining import stays_with_node
from kubesim.types import Object
from kubesim.whatif.drains import RECOVERY
from kubesim.whatif.impact import Observer
from kubesim.whatif.isolation import Trials, settle
from kubesim.whatif.needs import Supply, needs_of
from kubesim.whatif.outages import CONTROL_PLANE
from kubesim.whatif.pods import demand_of, free_resources, is_active, node_of
from kubesim.whatif.search import Counts, Need, Search
from kubesim.workload.pools import Pool

PROTECTED = frozenset((  # annotations of nodes and Pods that autoscalers honour
    ("cluster-autoscaler.kubernetes.io/scale-down-disabled", "true"),
    ("cluster-autoscaler.kubernetes.io/safe-to-evict", "false"),
    ("karpenter.sh/do-not-disrupt", "true"),
))  # fmt: skip


class Shrinkage:
    """The search for nodes to remove. ``candidates`` has the pool of each node that may go, the dearest for its load first."""

    def __init__(self, cluster: Cluster, pools: Sequence[Pool], trials: Trials) -> None:
        self._cluster = cluster
        self._pools = pools
        self._trials = trials
        self._nodes = {name_of(node): node for node in cluster.objects("nodes")}
        self._movable: dict[str, list[Object]] = {name: [] for name in self._nodes}
        for pod in cluster.objects("pods"):
            if is_active(pod) and not stays_with_node(pod) and node_of(pod) in self._nodes:
                self._movable[node_of(pod)].append(pod)
        self._free = free_resources(cluster, cluster.objects("pods"))
        members = [(name, pool) for pool in pools for name, node in self._nodes.items() if pool.has(node)]
        members.sort(key=lambda member: (demand_of(self._movable[member[0]])["cpu"] + 1) / member[1].price)
        self.candidates = {name: pool for name, pool in members if self._may_go(name)}
        self._kept = Counter(pool.name for name, pool in members if name not in self.candidates)

    def _may_go(self, name: str) -> bool:
        node, pods = self._nodes[name], self._movable[name]
        is_protected = any(not PROTECTED.isdisjoint(annotations_of(obj).items()) for obj in (node, *pods))
        return not is_protected and CONTROL_PLANE not in labels_of(node) and all(map(controller_of, pods))

    def removed(self, keep: Counts) -> list[str]:
        """The nodes that a choice does not keep, in the order in which they are drained."""
        return sorted(name for name, is_kept in zip(self.candidates, keep) if not is_kept)

    def search(self, budget: int) -> Search:
        """Look for the cheapest nodes to keep."""
        observer, everything = Observer(self._cluster), (1,) * len(self.candidates)

        def works(keep: Counts) -> bool:
            names = self.removed(keep)
            return self._trials.run(f"removing {len(names):,} nodes", lambda: self._is_harmless(observer, names))

        search = Search(list(self.candidates.values()), everything, self._kept, self._needs(), works, budget)
        search.run(everything)
        return search

    def _needs(self) -> list[Need]:
        options = [Supply(self._nodes[name], self._free[name] + demand_of(self._movable[name])) for name in self.candidates]
        fixed = [Supply(node, self._free[name]) for name, node in self._nodes.items() if name not in self.candidates]
        needs = needs_of((pod for name in self.candidates for pod in self._movable[name]), options, fixed)
        for pool in self._pools:
            own = tuple(int(each is pool) for each in self.candidates.values())
            if (lacking := min(pool.min - self._kept[pool.name], sum(own))) > 0:
                needs.append(Need(lacking, own))
        return needs

    def _is_harmless(self, observer: Observer, names: list[str]) -> bool:
        if self._cluster.drain(*names).blocked:
            return False
        for name in names:
            self._cluster.remove_node(name)
        settle(self._cluster, RECOVERY)
        impact = observer.impact()
        return not (impact.pending or impact.degraded or impact.lost or None in impact.services.values())
