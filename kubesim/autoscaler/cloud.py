"""The simulated cloud from which the autoscalers launch nodes: what is available where, at what price, and what is sold out.

A pool is a type of machine, configured by the user or inferred from the existing nodes. The cloud has an ``Offering`` for each pool, zone
and capacity type (spot or on-demand).
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from kubesim.api.gpus import GPU, MODEL_LABEL
from kubesim.api.meta import labels_of, without_field
from kubesim.api.node_labels import INSTANCE_TYPE, is_control_plane, registered_labels, zone_of
from kubesim.api.node_template import NodeTemplate, NodeTemplates, ObjectsOf
from kubesim.api.resources import Amounts, node_amounts
from kubesim.types import Object
from kubesim.workload.node_pool import POOL_LABEL, PRICE_ANNOTATION, pool_of, price_of
from kubesim.workload.nodes import from_template
from kubesim.workload.pools import ON_DEMAND, SPOT, Pool

CAPACITY_TYPE = "karpenter.sh/capacity-type"
SPOT_LABELS = {  # each provider's label, with its (spot, on-demand) values
    CAPACITY_TYPE: (SPOT, ON_DEMAND),
    "eks.amazonaws.com/capacityType": ("SPOT", "ON_DEMAND"),
    "cloud.google.com/gke-spot": ("true", "false"),
    "cloud.google.com/gke-preemptible": ("true", "false"),
    "kubernetes.azure.com/scalesetpriority": ("spot", "regular"),
}


@dataclass(eq=False)
class Offering:
    """The nodes that one pool offers in one zone with one capacity type. ``price`` is per node and hour."""

    pool: Pool
    zone: str
    capacity_type: str
    price: float
    template: NodeTemplate
    stock_out_count: int = 0  # the active faults that make it sold out

    @property
    def provision_time_ns(self) -> int:
        """The time from the launch request until the node is ready."""
        return self.pool.provision_time_ns

    def __str__(self) -> str:
        zone = f"in {self.zone}" if self.zone else ""
        spot = "(spot)" if self.capacity_type == SPOT else ""
        return " ".join(filter(None, (self.pool.name, zone, spot)))


@dataclass
class Cloud:
    """All offerings that an autoscaler can launch.

    Attributes:
        has_prices: If False, the prices are estimates that only rank the offerings, and no cost is reported.
        pool_name: Returns the name of a node's pool. It is set only if the pools were inferred from the nodes.
        on_change: Callbacks that run when a stock-out begins or ends.
    """

    offerings: list[Offering]
    has_prices: bool = True
    pool_name: Callable[[Object], str] | None = None
    on_change: list[Callable[[], object]] = field(default_factory=list)

    @property
    def pools(self) -> list[Pool]:
        """The pools, in the order of the offerings."""
        return list({each.pool.name: each.pool for each in self.offerings}.values())

    def offering_of(self, node: Object) -> Offering | None:
        """Return the offering that best matches an existing node, or None if the node belongs to no pool."""
        pool = _find_pool(self.pools, node, self.pool_name)
        capacity_type, zone = (capacity_type_of(node, pool.capacity_type), zone_of(node)) if pool else ("", "")
        of_pool = (each for each in self.offerings if each.pool is pool)
        return max(of_pool, key=lambda each: (each.capacity_type == capacity_type, each.zone == zone), default=None)

    def exhaust_capacity(self, offerings: Sequence[Offering], count: int = 1) -> None:
        """Begin a stock-out of these offerings, or end it with ``count=-1``."""
        for offering in offerings:
            offering.stock_out_count += count
        for listener in self.on_change:
            listener()


def capacity_type_of(node: Object, default: str = ON_DEMAND) -> str:
    """Return whether a node is spot or on-demand according to any provider's label, or ``default`` if it has no such label."""
    labels = labels_of(node)
    found = [labels[key] == spot for key, (spot, _) in SPOT_LABELS.items() if key in labels]
    if not found:
        return default
    return SPOT if any(found) else ON_DEMAND


def capacity_of(node: Object) -> Amounts:
    """Return a node's capacity, or its allocatable resources if it reports none. The autoscalers' resource limits count this."""
    status = node.get("status") or {}
    return node_amounts(status.get("capacity") or status.get("allocatable") or {})


def _find_pool(pools: Sequence[Pool], node: Object, pool_name: Callable[[Object], str] | None) -> Pool | None:
    """Return a node's pool: by ``pool_name`` if given, else by its pool label, its instance type, or the pools' selectors."""
    if is_control_plane(node):
        return None
    labels, by_name = labels_of(node), {pool.name: pool for pool in pools}
    if pool_name is not None:
        return by_name.get(pool_name(node)) or by_name.get(labels.get(POOL_LABEL, ""))
    named_after_type = by_name.get(labels.get(INSTANCE_TYPE, ""))
    by_type = named_after_type if named_after_type and not named_after_type.selector else None
    return by_name.get(labels.get(POOL_LABEL, "")) or by_type or next((pool for pool in pools if pool.contains_node(node)), None)


def make_cloud(pools: Sequence[Pool], objects: ObjectsOf) -> Cloud:
    """Build the cloud of these pools. New nodes are modelled on a pool's existing ones. Raise ValueError for a pool without a size.

    If no pools are given, they are inferred by grouping the existing nodes by pool label and size.
    """
    nodes = list(objects("nodes"))
    cloud = Cloud([])
    if not pools:
        cloud.pool_name = _pool_namer(nodes)
        pools, cloud.has_prices = _inferred_pools([node for node in nodes if not is_control_plane(node)], cloud.pool_name)
    members: dict[str, list[Object]] = {pool.name: [] for pool in pools}
    for node in nodes:
        if pool := _find_pool(pools, node, cloud.pool_name):
            members[pool.name].append(node)
    templates = NodeTemplates(objects)
    for pool in pools:
        for zone, template in pool.new_node_templates(members[pool.name], templates).items():
            cloud.offerings += _offerings(pool, zone, template, cloud.has_prices)
    return cloud


def _size_name(node: Object) -> str:
    """Return the node's instance type, or else a name made from its CPUs, memory and GPUs."""
    capacity, labels = capacity_of(node), labels_of(node)
    cores = -(-capacity.get("cpu", 0) // 1000)  # millicores, rounded up
    size = f"{cores}cpu-{round(capacity.get('memory', 0) / 2**30)}gi"
    if capacity.get(GPU):
        size += f"-{capacity[GPU]}{labels.get(MODEL_LABEL, 'gpu')}"
    return labels.get(INSTANCE_TYPE) or size


def _pool_namer(nodes: Sequence[Object]) -> Callable[[Object], str]:
    """Return a function that names the inferred pool of a node.

    A labelled pool whose nodes have one size keeps its name; otherwise the size is appended. Karpenter's nodes are named by size alone,
    because a NodePool can mix instance types.
    """
    size_counts = Counter(pool for pool, _ in {(pool_of(node), _size_name(node)) for node in nodes})

    def name(node: Object) -> str:
        pool = "" if "karpenter.sh/nodepool" in labels_of(node) else pool_of(node)
        if pool and size_counts[pool] == 1:
            return pool
        return f"{pool}-{_size_name(node)}".lstrip("-")[:63].rstrip("-._")  # trimmed to a valid label value

    return name


def _inferred_pools(nodes: Sequence[Object], pool_name: Callable[[Object], str]) -> tuple[list[Pool], bool]:
    """Return the pools of these nodes, and whether every node has a price.

    If any lacks one, all pools are priced by size: 0.025 per CPU, 0.001 per GB and 1 per GPU.
    """
    if not nodes:
        raise ValueError("an autoscaler needs pools, or worker nodes to copy; give a pools file")
    members: dict[str, list[Object]] = {}
    for node in nodes:
        members.setdefault(pool_name(node), []).append(node)
    has_prices = all(price_of(node) is not None for node in nodes)
    pools = []
    for name, pool_nodes in members.items():
        capacity = capacity_of(pool_nodes[0])
        by_size = capacity.get("cpu", 0) * 25e-6 + capacity.get("memory", 0) * 1e-12 + capacity.get(GPU, 0)
        capacity_type = Counter(map(capacity_type_of, pool_nodes)).most_common(1)[0][0]
        pools.append(Pool(name, (price_of(pool_nodes[0]) or 0) if has_prices else by_size, capacity_type=capacity_type))
    return pools, has_prices


def _offerings(pool: Pool, zone: str, base: NodeTemplate, has_prices: bool) -> list[Offering]:
    """Return a pool's offerings in one zone, one per capacity type. ``base`` is the template of its nodes."""
    prices = {pool.capacity_type: pool.price} | ({} if pool.spot_price is None else {SPOT: pool.spot_price})
    node = without_field(from_template(base.node, ""), ("metadata", "name"))
    offerings = []
    for capacity_type, price in prices.items():
        capacity_type_labels = {
            key: spot if capacity_type == SPOT else on_demand
            for key, (spot, on_demand) in SPOT_LABELS.items()
            if key in labels_of(node) or key == CAPACITY_TYPE
        }
        labels = registered_labels({**labels_of(node), **capacity_type_labels})
        metadata = {"labels": labels, "annotations": {PRICE_ANNOTATION: str(price)} if has_prices else {}}
        offerings.append(Offering(pool, zone, capacity_type, price, replace(base, node={**node, "metadata": metadata})))
    return offerings
