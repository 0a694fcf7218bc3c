"""The records that a node autoscaler (Cluster Autoscaler or Karpenter) keeps for each Pod and node.

``Columns`` has per-node arrays for computations over all nodes. Their names end in ``_N``, and they are indexed by row. The base classes
are compiled, and have the fields that hot loops read.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import numpy as np

from kubesim._core.autoscaler import records
from kubesim._core.autoscaler.records import ColumnsBase, NodeBase, PodBase, eviction_cost
from kubesim._core.scheduler.placement import Demand
from kubesim.api.conditions import is_down, is_true
from kubesim.api.gpus import DEVICES_ANNOTATION
from kubesim.api.meta import annotations_of, controller_of, with_annotations
from kubesim.api.node_template import MIRROR
from kubesim.kernel.time import parse_time
from kubesim.scheduler import PodInfo, without_node
from kubesim.scheduler.state import PodFacts
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.autoscaler.cloud import Offering

CA_PREFIX = "cluster-autoscaler.kubernetes.io/"
SAFE_TO_EVICT = f"{CA_PREFIX}safe-to-evict"
DO_NOT_DISRUPT = "karpenter.sh/do-not-disrupt"
SCALE_DOWN_DISABLED = f"{CA_PREFIX}scale-down-disabled"
NODE_ANNOTATIONS = frozenset((SCALE_DOWN_DISABLED, DO_NOT_DISRUPT))
DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
LONG_AGO_NS = -(2**62)

# The phases of a row, as plain integers.
ABSENT = int(records.ABSENT)  # the row has no node
PROBE = int(records.PROBE)  # a hypothetical node, used to test what would fit on a new one
UPCOMING = int(records.UPCOMING)  # launched, but not ready yet
READY = int(records.READY)
UNREADY = int(records.UNREADY)
DELETING = int(records.DELETING)


class Pod(PodBase):
    """An autoscaler's record of a Pod. The constructor assumes an ordinary Pod without a controller; ``of`` reads the Pod object.

    Attributes:
        info: The scheduler's record of the Pod.
        cost: Karpenter's cost of evicting it, from its priority and its deletion cost annotation.
        node: The node that the Pod is bound or nominated to.
        owner: The (kind, name) of its controller, or two empty strings.
        is_movable: Whether it would need another node if its node were removed.
        is_checked: Whether it has been checked for being too large for every machine type.
        is_disrupted: Whether it is being preempted or evicted.
        is_freely_evictable: Whether it is known that only a PodDisruptionBudget could block its eviction.
        has_simple_constraints: Whether only resources, tolerations, ``nodeSelector`` and at most one required node affinity term decide
            where it fits. A Pod with preferred node affinity is not simple.
        order: A sort key that puts the largest Pods first, and then the oldest.
    """

    node: "Node | None"
    owner = ("", "")
    annotations: Mapping[str, str] = {}
    is_daemon = False  # it belongs to a DaemonSet
    is_mirror = False  # it is the mirror of a static Pod
    is_checked = False
    is_disrupted = False
    _unbound: Object | None = None  # the cache of ``unbound_info``

    @classmethod
    def of(cls, obj: Object, facts: PodFacts, demand: Demand, now_ns: int, number: int) -> "Pod":
        """Build the record of a Pod object.

        ``facts`` is its parsed spec, and ``demand`` its resource requests. ``number`` is a sequence number that breaks ties in ``order``.
        """
        metadata = obj["metadata"]
        controller = controller_of(obj)
        created = metadata.get("creationTimestamp")
        pod = cls(PodInfo(obj, facts), demand, parse_time(created) if created else now_ns, number)
        pod.annotations = annotations_of(obj)
        pod.is_freely_evictable = False
        pod.owner = (controller["kind"], controller["name"]) if controller else ("", "")
        owner_kind, _ = pod.owner
        pod.is_daemon = owner_kind == "DaemonSet" or pod.annotations.get(f"{CA_PREFIX}daemonset-pod") == "true"
        pod.is_mirror = MIRROR in pod.annotations or owner_kind == "Node"
        # A terminating Pod has been replaced already, except that a StatefulSet waits until the Pod is gone.
        is_replaced = "deletionTimestamp" in metadata and owner_kind != "StatefulSet"
        pod.is_movable = not (pod.is_daemon or pod.is_mirror or is_replaced)
        pod.is_disrupted = is_true(obj, "DisruptionTarget")
        pod.cost = eviction_cost(facts.priority, _deletion_cost(pod.annotations.get(DELETION_COST, "")))
        return pod

    @property
    def obj(self) -> Object:
        """The Pod as last seen."""
        return self.info.obj

    def unbound_info(self) -> PodInfo:
        """Return the Pod without its node name and assigned GPUs, as its replacement would be scheduled."""
        if self._unbound is None:
            obj = self.obj
            if DEVICES_ANNOTATION in annotations_of(obj):
                obj = with_annotations(obj, {DEVICES_ANNOTATION: None})  # None removes the annotation
            self._unbound = without_node(obj)
        return PodInfo(self._unbound, self.facts)

    def __repr__(self) -> str:
        return f"<Pod {self.info.key}>"


def _deletion_cost(text: str) -> float:
    return float(text) if text.removeprefix("-").isdecimal() else 0


class Node(NodeBase):
    """An autoscaler's record of a node, which may exist, be starting, or be hypothetical (a PROBE).

    Attributes:
        offering: Its machine type (pool), zone and capacity type in the cloud. None if the node belongs to no pool.
        pods: All its Pods, by uid.
        movable: The Pods that would need another node if it were removed, by uid.
        is_protected: Whether it has either autoscaler's annotation against removal, with any value.
        placeholder_pods: Placeholders for the DaemonSet Pods and static Pods that a starting node will get.
    """

    __slots__ = ("created_ns", "is_protected", "obj", "offering")
    pods: dict[str, Pod]
    movable: dict[str, Pod]

    def __init__(self, obj: Object, row: int, now_ns: int) -> None:
        super().__init__(obj["metadata"]["name"], row)
        self.update(obj)
        created = obj["metadata"].get("creationTimestamp")
        self.created_ns = parse_time(created) if created else now_ns
        self.offering: Offering | None = None

    def update(self, obj: Object) -> None:
        """Store the latest Node object."""
        self.obj = obj
        self.is_protected = not NODE_ANNOTATIONS.isdisjoint(annotations_of(obj))

    @property
    def is_ready(self) -> bool:
        """True unless the Node's conditions report that it is down."""
        return not is_down(self.obj)

    def __repr__(self) -> str:
        return f"<Node {self.name}>"


class Columns(ColumnsBase):
    """Arrays with one value per node, indexed by row. Times are ``LONG_AGO_NS`` until they are set."""

    phase_N: Any
    group_N: Any  # the index of its node group or NodePool, or -1
    type_N: Any  # the index of its machine type in the cloud, or -1
    price_N: Any
    is_spot_N: Any
    movable_count_N: Any
    non_simple_count_N: Any  # the number of its movable Pods for which ``has_simple_constraints`` is False
    cost_N: Any  # the sum of its movable Pods' eviction costs
    changed_ns_N: Any  # when a movable Pod was last added or removed
    # Until this time the node is not considered for removal, because Cluster Autoscaler found it necessary or Karpenter nominated it.
    removal_blocked_until_ns_N: Any
    DEFAULTS = (
        ("phase_N", ABSENT),
        ("group_N", -1),
        ("type_N", -1),
        ("price_N", 0.0),
        ("is_spot_N", False),
        ("movable_count_N", 0),
        ("non_simple_count_N", 0),
        ("cost_N", 0.0),
        ("changed_ns_N", LONG_AGO_NS),
        ("removal_blocked_until_ns_N", LONG_AGO_NS),
    )

    def __init__(self, capacity: int) -> None:
        for name, default in self.DEFAULTS:
            setattr(self, name, np.full(0, default))
        self.grow(capacity)

    def grow(self, capacity: int) -> None:
        """Extend the arrays to ``capacity`` rows, the capacity of the node table."""
        if missing := capacity - len(self.phase_N):
            for name, default in self.DEFAULTS:
                setattr(self, name, np.append(getattr(self, name), np.full(missing, default)))
            self.bind()  # point the compiled base class at the new arrays

    def clear(self, row: int) -> None:
        """Reset a row to the default values."""
        for name, default in self.DEFAULTS:
            getattr(self, name)[row] = default
