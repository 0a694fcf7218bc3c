"""The state that Karpenter's provisioning and disruption share: the NodePools, their remaining limits, and results of earlier decisions.

An *offering* is an instance type (called a pool, not to be confused with a NodePool) in one zone with one capacity type. Each NodePool has
a *catalogue* of the offerings that it can launch, called its *choices*. A *batch* is one simulated placement of a set of Pods on existing
and new nodes. ``view`` is the autoscaler's copy of the cluster, in which each node has a row number; ``view.at`` maps a row to its node.

Array suffixes give the dimensions: N nodes (rows), C choices, G NodePools, R resources, K rows in search order. ``view.columns.group_N``
is the index of each node's NodePool.
"""

from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence

import numpy as np

from kubesim._core.autoscaler.removal_precheck import ReplacementNodes
from kubesim._core.autoscaler.search import Search
from kubesim._core.autoscaler.survey import NodeRanking, Survey
from kubesim.api.meta import labels_of
from kubesim.autoscaler.cloud import Offering, capacity_of
from kubesim.autoscaler.drain import NEVER_NS
from kubesim.autoscaler.drain_rules import is_unevictable
from kubesim.autoscaler.fleet import Fleet
from kubesim.autoscaler.karpenter.batch import Batch, Supply
from kubesim.autoscaler.karpenter.catalogue import Catalogue, open_keys, select
from kubesim.autoscaler.karpenter.node_pools import DEFAULT_NODE_POOL, NODE_COUNT, NODE_POOL_LABEL, NodePool, taints_of
from kubesim.autoscaler.karpenter.preferences import TOPOLOGY_FEATURES, Relaxations
from kubesim.autoscaler.karpenter.topology import Topology
from kubesim.autoscaler.options import SPOT_TO_SPOT, KarpenterOptions
from kubesim.autoscaler.records import DELETING, PROBE, READY, UPCOMING, Node, Pod
from kubesim.autoscaler.trial import Trial
from kubesim.kernel.rng import Stream
from kubesim.scheduler.state import PREFER_NO_SCHEDULE, Taint
from kubesim.workload.node_pool import POOL_LABEL
from kubesim.workload.pools import ON_DEMAND, SPOT


def _has_spot_for_all_on_demand(catalogue: Catalogue) -> bool:
    """Return whether every available on-demand offering is also available as spot."""
    offerings = (each.offering for each, is_available in zip(catalogue.choices, catalogue.available_C.tolist()) if is_available)
    available_keys = {(each.pool.name, each.zone, each.capacity_type) for each in offerings}
    return all((pool, zone, SPOT) in available_keys for pool, zone, capacity_type in available_keys if capacity_type == ON_DEMAND)


def _add_capacity(remaining: dict[str, int], node: Node, sign: int) -> None:
    """Add a node's capacity to the ``remaining`` limits of a NodePool, or subtract it if ``sign`` is -1."""
    capacity = {**capacity_of(node.obj), NODE_COUNT: 1}
    for name in remaining:
        remaining[name] += sign * capacity.get(name, 0)


class State:
    """Karpenter's state between decisions. Call ``refresh`` before each decision.

    ``warn(message, source)`` reports a problem with the input, where ``source`` names the component or object concerned.

    Attributes:
        catalogues: One for each NodePool, by descending weight and then by descending name.
        planned: The node that the last batch chose for each pending Pod, by uid.
        unplaceable_uids: The uids of the Pods that the last batch could not place, and that the removal of a node would not help.
        soft_taints: The PreferNoSchedule taints of existing and starting nodes, by row.
        unavailable_until_ns: For each offering whose launch failed, the time at which it may be tried again.
    """

    def __init__(
        self, fleet: Fleet, options: KarpenterOptions, warn: Callable[[str, str], object], make_stream: Callable[[], Stream]
    ) -> None:
        self.view = fleet.view
        self.options = options
        self.make_stream = make_stream  # returns the random stream for one decision
        self._fleet = fleet  # launches and removes the nodes
        self._warn = warn
        self.node_pools: dict[str, NodePool] = {}
        self.has_node_pool_objects = False  # set by the first NodePool; the default NodePool is never used after that
        self.catalogues: list[Catalogue] = []
        self.planned: dict[str, Node] = {}
        self.unplaceable_uids: set[str] = set()
        self.unavailable_until_ns: dict[Offering, int] = {}
        self.soft_taints: dict[int, list[Taint]] = {}
        self.keeps_spot_nodes = False  # True if no spot node can be replaced by a cheaper node
        self._ranking = NodeRanking()  # orders the candidates for consolidation

        self._open_keys: set[str] = set()  # the custom labels whose values the NodePools let Pods choose
        self._requested_values: dict[str, dict[str, None]] = {}  # open key -> an ordered set of the values that Pods have required

        # Derived from the NodePools and the nodes, and kept up to date by ``refresh``.
        # ``Relaxations`` gives the order in which a Pod's preferences are dropped.
        self.relaxations = Relaxations(self.view, respects_preferences=False, has_soft_taints=False)
        self._consolidate_after_ns_G = np.zeros(0, np.int64)
        self._limits_by_node_pool: dict[str, dict[str, int]] = {}
        self._replacement_nodes: ReplacementNodes | None = None  # the cache of ``choices``

        # The inputs that ``refresh`` last saw, so that it can skip what has not changed.
        self._catalogues_version: object = None
        self._fleet_version = -1
        self._offering_availability: object = None

        # All nodes in order of name, which is the order in which Karpenter tries them.
        self._sorted_names: list[str] = []
        self._rows_by_name = array("q")  # the nodes' rows, parallel to ``_sorted_names``
        self._name_stream = fleet.kernel.rng("karpenter/names")
        fleet.on_change.append(self._on_fleet_change)

    def set_node_pool(self, name: str, pool: NodePool | None) -> None:
        """Add, replace or remove a NodePool."""
        self.node_pools = {key: each for key, each in {**self.node_pools, name: pool}.items() if each is not None}
        self.has_node_pool_objects = True
        self._open_keys = open_keys(list(self.node_pools.values()))
        self._catalogues_version = None  # the next ``refresh`` rebuilds the catalogues

    def group_of(self, node: Node) -> int:
        """Return the index in ``catalogues`` of the NodePool that manages a node, or -1 if there is none.

        The default NodePool manages every node that has an offering. An initial node, which was created from a pool's ``count`` and has no
        NodePool label, is assigned to the first NodePool that could have launched it.
        """
        if not self.has_node_pool_objects:
            return 0 if node.offering else -1
        labels = labels_of(node.obj)
        name = labels.get(NODE_POOL_LABEL)
        if name is None and POOL_LABEL in labels:
            for catalogue in self.catalogues:
                if any(choice.offering is node.offering for choice in catalogue.choices):
                    return catalogue.index
            return -1
        return next((each.index for each in self.catalogues if each.pool.name == name), -1)

    def refresh(self, now_ns: int) -> None:
        """Update the catalogues, limits and available offerings after changes of NodePools, DaemonSets, nodes or the cloud."""
        if self._open_keys:
            self._record_requested_values(self._open_keys)
        requested_value_count = sum(map(len, self._requested_values.values()))  # values are only ever added
        version = (self.view.daemons.version, requested_value_count)
        if self._catalogues_version != version:
            self._catalogues_version = version
            # Invalidate what is derived from the catalogues.
            self._fleet_version = -1
            self._replacement_nodes = None
            self._offering_availability = None
            pools = list(self.node_pools.values()) if self.has_node_pool_objects else [DEFAULT_NODE_POOL]
            self._build_catalogues(sorted(pools, key=lambda pool: (pool.weight, pool.name), reverse=True), now_ns)
        if self._fleet_version != self._fleet.version or self.unavailable_until_ns:
            self._fleet_version = self._fleet.version
            self.unavailable_until_ns = {
                offering: until_ns for offering, until_ns in self.unavailable_until_ns.items() if until_ns > now_ns
            }
            self._limits_by_node_pool = {each.pool.name: self.remaining_limits(each) for each in self.catalogues if each.pool.limits}
            self._update_available()

    def _update_available(self) -> None:
        """Mark the choices that can be launched now, if the availability of any offering has changed."""
        availability = list(map(self.is_available, self._fleet.cloud.offerings))
        if availability == self._offering_availability:
            return
        self._offering_availability = availability
        for catalogue in self.catalogues:
            catalogue.available_C = np.array([self.is_available(each.offering) for each in catalogue.choices], bool)
            if catalogue.pool.is_static:  # it has a fixed number of nodes
                catalogue.available_C[:] = False
        # If everything is also offered as spot, a spot node's replacement is always a spot node, which needs the feature gate.
        allows_spot_to_spot = SPOT_TO_SPOT in self.options.feature_gates
        self.keeps_spot_nodes = not allows_spot_to_spot and all(map(_has_spot_for_all_on_demand, self.catalogues))

    def survey(self, takes_ready: bool, now_ns: int) -> Survey:
        """Return the candidates for disruption, with ready nodes only if ``takes_ready``. Nodes planned for a pending Pod are excluded."""
        pending, at = self.view.pending, self.view.at
        planned = {node.row for uid, node in self.planned.items() if uid in pending and at.get(node.row) is node}
        return Survey(self.view.columns, self._ranking, self._consolidate_after_ns_G, NEVER_NS, planned, takes_ready, now_ns)

    def choices(self) -> ReplacementNodes:
        """Return the free resources and the price of each choice of all catalogues, cheapest first, to precheck consolidation."""
        table = self.view.table
        width = table.rows.column_count  # the number of resources
        if self._replacement_nodes is None or self._replacement_nodes.width != width:
            # Each choice has a hypothetical node in the table, with its DaemonSet Pods on it.
            offered = [(choice.offering, row) for each in self.catalogues for choice, row in zip(each.choices, each.rows_C.tolist())]
            offered.sort(key=lambda pair: pair[0].price)
            rows = np.array([row for _, row in offered], np.int64)
            price_C = np.array([offering.price for offering, _ in offered], float)
            instance_type_C = np.array([self._fleet.pool_indexes[offering.pool.name] for offering, _ in offered], np.int64)
            free_CR = table.allocatable_NR[rows, :width] - table.used_NR[rows, :width]
            self._replacement_nodes = ReplacementNodes(free_CR, price_C, instance_type_C)
        return self._replacement_nodes

    def is_available(self, offering: Offering) -> bool:
        """Return whether Karpenter would try to launch an offering: it has not failed recently, and its pool is below its ``max``."""
        return offering not in self.unavailable_until_ns and self._fleet.sizes[offering.pool.name] < offering.pool.max

    def _record_requested_values(self, keys: set[str]) -> None:
        """Record the values that the node selectors and affinities of pending Pods require for these label keys."""
        for pod in self.view.pending.values():
            required = pod.facts.node_rules.required
            affinity_requirements = (requirement for term in required.terms or () for requirement in term)
            for each in (*required.labels, *affinity_requirements):
                if each.key in keys and each.operator == "In":
                    self._requested_values.setdefault(each.key, {}).update(dict.fromkeys(each.values))

    def _build_catalogues(self, pools: Sequence[NodePool], now_ns: int) -> None:
        for catalogue in self.catalogues:
            catalogue.close()
        starts_with_default_pool = not (self.has_node_pool_objects or self.catalogues)
        if starts_with_default_pool and any(NODE_POOL_LABEL in labels_of(node.obj) for node in self.view.nodes.values()):
            self._warn("the nodes name NodePools, but none is given; a default one without limits or requirements stands in", "karpenter")
        offerings = self._fleet.cloud.offerings
        self.catalogues = [
            Catalogue(self.view, pool, index, select(pool, pools, offerings, self._requested_values, self._warn), now_ns)
            for index, pool in enumerate(pools)
        ]
        has_soft_taints = any(each.soft_taints for each in self.catalogues)
        self.relaxations = Relaxations(self.view, self.options.preference_policy == "Respect", has_soft_taints)
        self._consolidate_after_ns_G = np.array([pool.consolidate_after_ns for pool in pools], np.int64)
        for node in self.view.nodes.values():
            if self.view.phase(node) != PROBE:  # a PROBE is a hypothetical node, on which Pods are only tried
                self.view.columns.group_N[node.row] = self.group_of(node)

    def remaining_limits(self, catalogue: Catalogue, counts_deleting: bool = False) -> dict[str, int]:
        """Return what remains of a NodePool's limits. As upstream, nodes being removed count only with ``counts_deleting``."""
        remaining = dict(catalogue.pool.limits)
        if not remaining:
            return remaining
        is_counted_N = self.view.columns.group_N == catalogue.index
        if not counts_deleting:
            is_counted_N &= self.view.columns.phase_N != DELETING
        for row in np.flatnonzero(is_counted_N).tolist():
            _add_capacity(remaining, self.view.at[row], -1)
        return remaining

    def update_soft_taints(self, node: Node) -> None:
        """Update ``soft_taints`` for a node."""
        self.soft_taints.pop(node.row, None)
        if taints := taints_of((node.obj.get("spec") or {}).get("taints"), PREFER_NO_SCHEDULE):
            self.soft_taints[node.row] = taints

    def _on_fleet_change(self, node: Node, is_added: bool) -> None:
        """Keep the nodes sorted by name. A launched node sorts by the name of its NodeClaim: the NodePool's name with a random suffix."""
        if not is_added:
            index = self._rows_by_name.index(node.row)
            del self._sorted_names[index], self._rows_by_name[index]
            self.soft_taints.pop(node.row, None)
            return
        is_launched = self.view.phase(node) == UPCOMING
        name = f"{labels_of(node.obj)[NODE_POOL_LABEL]}-{self._name_stream.suffix()}" if is_launched else node.name
        index = bisect_left(self._sorted_names, name)
        self._sorted_names.insert(index, name)
        self._rows_by_name.insert(index, node.row)
        self.update_soft_taints(node)

    # ---- the inputs of a batch -----------------------------------------------------------------------------------------------

    def batch(self, trial: Trial, pending: Iterable[Pod], leaving: Sequence[Node] = (), relaxations: Relaxations | None = None) -> Batch:
        """Return an unsolved batch of the ``pending`` Pods, the Pods of the ``leaving`` nodes, and those of nodes already being removed.

        ``trial`` is the open transaction on ``view``, which undoes the batch's changes when it ends. ``relaxations`` replaces
        Karpenter's own, to try other rules for the Pods.
        """
        relaxations = relaxations or self.relaxations
        displaced = [pod for node in leaving for pod in node.movable.values()] + self.displaced_pods()
        pods = [*pending, *displaced]
        topology = self._topology(pods, leaving, relaxations)
        for pod in displaced:
            # Free the Pod's volumes and devices, which would block its replacement. ``has_simple_constraints`` implies it has none.
            if pod.node is not None and not pod.has_simple_constraints:
                trial.remove_pods([pod], pod.node.row)
        limits = {name: dict(left) for name, left in self._limits_by_node_pool.items()}
        if limits:
            for node in leaving:  # its capacity no longer counts against its NodePool's limits
                catalogue = self.catalogues[self.view.columns.group_N[node.row]]
                _add_capacity(limits.get(catalogue.pool.name, {}), node, 1)
        return Batch(trial, pods, Supply(self.catalogues, limits, self.soft_taints), relaxations, topology)

    def _topology(self, pods: Sequence[Pod], leaving: Sequence[Node], relaxations: Relaxations) -> Topology | None:
        """Return the spread and Pod affinity constraints for a batch, or None if neither its Pods nor existing Pods have any."""
        cluster_has_affinity_terms = bool(self.view.table.index_of_pods.counts_by_term)
        if not cluster_has_affinity_terms and not any(
            pod.facts.features & TOPOLOGY_FEATURES for pod in pods if not pod.has_simple_constraints
        ):
            return None
        topology = Topology(self.view, pods, relaxations, self.catalogues, (node.row for node in leaving), self.make_stream)
        return None if topology.is_empty else topology

    def destinations(self) -> Search:
        """Return a first-fit search over the ready nodes in order of name, followed by the starting nodes."""
        return self.view.search(READY, UPCOMING, order_K=self._rows_by_name)

    def displaced_pods(self) -> list[Pod]:
        """Return the Pods that need another node because theirs is being removed."""
        view, now_ns = self.view, self._fleet.kernel.now_ns
        pods = [pod for row in view.rows(DELETING) for pod in view.at[row].movable.values()]
        if view.do_not_disrupt_uids or view.budgets:  # a do-not-disrupt annotation or a PodDisruptionBudget may keep a Pod where it is
            return [pod for pod in pods if not is_unevictable(view, pod, now_ns)]
        return pods

    def placeable_pending_pods(self) -> list[Pod]:
        """Return the pending Pods, except those in ``unplaceable_uids``."""
        return [pod for uid, pod in self.view.pending.items() if uid not in self.unplaceable_uids]
