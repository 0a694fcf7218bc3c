"""The node IPAM controller: allocates a Pod CIDR to each node that has none.

Simulated kubelets register with their own CIDR, so this serves the nodes that clients create.

Upstream: pkg/controller/nodeipam/ipam/range_allocator.go.
"""

from collections.abc import Iterable, Mapping
from itertools import cycle, islice

from kubesim.api.names import network_of
from kubesim.apiserver.requests import patch
from kubesim.client.informer import IndexFunction, looks_at
from kubesim.controllers.contract import DONE, Burst, ControllerBase, EventIntent, Mapper, Result, View, own_key
from kubesim.types import Object

CLUSTER_CIDR, NODE_PREFIX = "10.128.0.0/9", 24  # disjoint from the CIDRs of simulated kubelets


@looks_at("spec.podCIDR")
def without_range(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue a node that has no Pod CIDR or was deleted."""
    return own_key(view, old, new) if new is None or not (new.get("spec") or {}).get("podCIDR") else ()


@looks_at("spec.podCIDR")
def range_of(node: Object) -> tuple[str, ...]:
    """Index function: the range of a node."""
    range_ = (node.get("spec") or {}).get("podCIDR")
    return (range_,) if range_ else ()


class NodeIpamController(ControllerBase):
    """Reconciles Nodes by name."""

    name = "node-ipam-controller"
    component = "cidrAllocator"
    resource = "nodes"
    watches: Mapping[str, Mapper] = {"nodes": without_range}
    indexes: Mapping[str, Mapping[str, IndexFunction]] = {"nodes": {"range": range_of}}

    def __init__(self, cluster_cidr: str = CLUSTER_CIDR, node_prefix: int = NODE_PREFIX) -> None:
        cluster = network_of(cluster_cidr)
        self._range_count = 2 ** (node_prefix - cluster.prefixlen)
        self._ranges = cycle(map(str, cluster.subnets(new_prefix=node_prefix)))  # generated lazily
        self._given: dict[str, str] = {}  # node -> CIDR, including allocations not yet in the cache
        self._taken: set[str] = set()  # those ranges, for membership only

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Allocate the next free CIDR round-robin, so that a released one is reused as late as possible (cidrset.AllocateNext)."""
        node = view.get("nodes", key)
        if node is None:
            self._taken.discard(self._given.pop(key, ""))
            return DONE
        spec = node.get("spec") or {}
        if spec.get("podCIDR"):
            return DONE
        range_ = self._given.get(key)
        if range_ is None:
            ranges = islice(self._ranges, self._range_count)
            range_ = next((each for each in ranges if each not in self._taken and not view.indexed("nodes", "range", each)), None)
        if range_ is None:
            return Result([EventIntent(node, "Normal", "CIDRNotAvailable", f"Node {key} status is now: CIDRNotAvailable")])
        self._given[key] = range_
        self._taken.add(range_)
        body = {"spec": {"podCIDR": range_, "podCIDRs": [range_]}}
        return Result([Burst([patch("nodes", "", key, body, "strategic")], expected=("NotFound",))])


CONTROLLER = NodeIpamController
