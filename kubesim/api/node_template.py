"""Derive a template for the new nodes of a node pool from the pool's existing nodes. Autoscalers and what-if analyses add nodes from it.

A template has what the nodes share, including the objects that node agents publish: the CSINode, ResourceSlices, CSIStorageCapacities and
static Pods. Here "most nodes" means at least half of them.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from kubesim.api import quantity
from kubesim.api.conditions import is_true
from kubesim.api.device_claims import SLICES, current_slices, pool_id
from kubesim.api.meta import annotations_of, labels_of, name_of, namespace_of, uid_of
from kubesim.api.node_labels import (
    HOSTNAME,
    INSTANCE_TYPE,
    ZONE,
    MachineLabels,
    affinity_keys,
    is_zone_or_region_label,
    permanent_taints,
    zone_of,
)
from kubesim.api.reading.documents import value_at
from kubesim.api.storage_driver import CAPACITIES, CSI_NODES, TOTAL
from kubesim.types import Object

MIRROR = "kubernetes.io/config.mirror"
ObjectsOf = Callable[[str], Iterable[Object]]  # lists the objects of a resource, as Cluster.objects and Snapshot.all do


@dataclass(frozen=True)
class NodeTemplate:
    """How to make nodes of one pool in one zone.

    Attributes:
        node: A Node without a name: labels, taints, capacity and allocatable.
        machine_labels: The keys of labels that identify one machine. On a new node, their value is the node's name.
        drivers: The entries of its CSINode.
        slices: The specs of its ResourceSlices.
        capacities: The CSIStorageCapacities of its local disks. A new node gets them with all space free.
        static_pods: The manifests of its static Pods.
    """

    node: Object = field(default_factory=lambda: {"metadata": {}})
    machine_labels: Sequence[str] = ()
    drivers: Sequence[Object] = ()
    slices: Sequence[Object] = ()
    capacities: Sequence[Object] = ()
    static_pods: Sequence[Object] = ()

    def named(self, name: str) -> Object:
        """Return a Node with this name, built from the template."""
        labels = {**labels_of(self.node), **dict.fromkeys((HOSTNAME, *self.machine_labels), name)}
        return {"apiVersion": "v1", "kind": "Node", **self.node, "metadata": {**self.node["metadata"], "name": name, "labels": labels}}

    def companion_objects(self, node: Object) -> list[tuple[str, Object]]:
        """Return the CSINode, ResourceSlices and CSIStorageCapacities to create along with a Node, as (resource, object) pairs.

        If the Node has a UID, it becomes their owner, so that they are deleted with it.
        """
        name, labels = name_of(node), labels_of(node)
        owner = {"ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": name, "uid": uid_of(node)}]} if uid_of(node) else {}
        objects: list[tuple[str, Object]] = []

        def add(resource: str, kind: str, metadata: Object, **fields: Any) -> None:
            group = resource.partition(".")[2]
            objects.append((resource, {"apiVersion": f"{group}/v1", "kind": kind, "metadata": metadata | owner, **fields}))

        if self.drivers:
            add(CSI_NODES, "CSINode", {"name": name}, spec={"drivers": [{**each, "nodeID": name} for each in self.drivers]})
        device_pool_names = list(dict.fromkeys(spec["pool"]["name"] for spec in self.slices))
        for number, spec in enumerate(self.slices):
            pool_name = name if len(device_pool_names) == 1 else f"{name}-{device_pool_names.index(spec['pool']['name'])}"
            device_pool = {**spec["pool"], "name": pool_name, "generation": 0}  # a driver that publishes this pool outdates the copy
            add(SLICES, "ResourceSlice", {"name": f"{name}-{number}"}, spec={**spec, "nodeName": name, "pool": device_pool})
        for number, each in enumerate(self.capacities):
            metadata = {"name": f"{name}-{number}", "namespace": namespace_of(each), "annotations": dict(annotations_of(each))}
            topology = {"matchLabels": {key: labels.get(key, value) for key, value in each["nodeTopology"]["matchLabels"].items()}}
            storage = {"capacity": annotations_of(each)[TOTAL], "storageClassName": each["storageClassName"]}
            add(CAPACITIES, "CSIStorageCapacity", metadata, nodeTopology=topology, **storage)
        return objects


class NodeTemplates:
    """Builds templates from a cluster's objects, which are read once on construction. Each template costs O(pool size)."""

    def __init__(self, objects: ObjectsOf) -> None:
        self.nodes = list(objects("nodes"))
        self._drivers = {name_of(each): value_at(each, "spec.drivers") or () for each in objects(CSI_NODES)}
        self._slices = _group_by_key((each["spec"].get("nodeName"), each["spec"]) for each in objects(SLICES))
        self._mirror_pods = _group_by_key((pod["spec"].get("nodeName"), pod) for pod in objects("pods") if MIRROR in annotations_of(pod))
        # The CSIStorageCapacities that are annotated with their total size, keyed by each (label, value) pair that they select.
        with_total = (each for each in objects(CAPACITIES) if TOTAL in annotations_of(each))
        self._capacities = _group_by_key(
            (pair, each) for each in with_total for pair in (value_at(each, "nodeTopology.matchLabels") or {}).items()
        )
        keys = [key for drivers in self._drivers.values() for driver in drivers for key in driver.get("topologyKeys") or ()]
        keys += [key for volume in objects("persistentvolumes") for key in affinity_keys(volume)]
        self._machine_labels = MachineLabels(self.nodes, keys)
        self._zone_labels = {  # zone -> the zone and region labels of a node in it
            zone_of(node): {key: value for key, value in labels_of(node).items() if is_zone_or_region_label(key)} for node in self.nodes
        }

    def of(self, members: Sequence[Object], zone: str = "", like: Object | None = None) -> NodeTemplate:
        """Return the template for a new node in ``zone`` of the pool whose nodes are ``members``.

        If the pool has several machine sizes, the template has the size of the Node ``like``, or else the most frequent size. The
        template of an empty pool has only the labels of the zone.
        """
        zone_labels = {**self._zone_labels.get(zone, {}), ZONE: zone} if zone else {}
        if not members:
            return NodeTemplate({"metadata": {"labels": zone_labels}})
        size = machine_size(like) if like else Counter(map(machine_size, members)).most_common(1)[0][0]
        same_size = [node for node in members if machine_size(node) == size]
        samples = [node for node in same_size if is_true(node, "Ready")] or same_size
        machine_keys = sorted({key for node in samples for key in self._machine_labels.of(node)} - {HOSTNAME})
        labels = {key: value for key, value in self._common_labels(samples, zone).items() if key not in (HOSTNAME, *machine_keys)}
        # A label that repeats the samples' zone, such as a CSI driver's topology label, gets the new zone.
        labels |= {key: zone for key in labels if zone and is_zone_or_region_label(key) and labels[key] == zone_of(samples[0])}
        labels |= zone_labels
        taints = [taint for taint in permanent_taints(samples[0]) if all(taint in permanent_taints(node) for node in samples)]
        status = {key: _typical_amounts([value_at(node, f"status.{key}") or {} for node in samples]) for key in ("capacity", "allocatable")}
        node = {"metadata": {"labels": labels}, "spec": {"taints": taints}, "status": status}
        return NodeTemplate(
            node,
            machine_keys,
            self.typical_drivers(samples),
            typical_slices([self._slices.get(name_of(node), ()) for node in samples]),
            self._typical_capacities(samples),
            self._static_pods(samples),
        )

    def _common_labels(self, nodes: Sequence[Object], zone: str) -> dict[str, str]:
        """Return the labels that are equal on all nodes, plus those that vary only by zone.

        A label varies by zone if every node has the key, and the nodes in ``zone`` (at least two) agree on its value.
        """
        in_zone = [node for node in nodes if zone_of(node) == zone]
        zonal = _shared_labels(in_zone) if len(in_zone) > 1 else {}
        return {key: value for key, value in zonal.items() if all(key in labels_of(node) for node in nodes)} | _shared_labels(nodes)

    def typical_drivers(self, nodes: Sequence[Object]) -> list[Object]:
        """Return the CSINode entries of the drivers that most nodes have, each with the median volume limit.

        A majority is enough because a node that has just joined may not have registered its drivers yet.
        """
        entries = _group_by_key((each["name"], each) for node in nodes for each in self._drivers.get(name_of(node), ()))
        on_most_nodes = (each for each in entries.values() if 2 * len(each) >= len(nodes))
        return [_median(each, lambda entry: value_at(entry, "allocatable.count") or 0) for each in on_most_nodes]

    def _typical_capacities(self, nodes: Sequence[Object]) -> list[Object]:
        """Return the CSIStorageCapacity of median size for each storage class in which most nodes have a local disk."""
        pairs = ((key, labels_of(node)[key]) for node in nodes for key in self._machine_labels.of(node))
        by_class = _group_by_key((each["storageClassName"], each) for pair in pairs for each in self._capacities.get(pair, ()))
        on_most_nodes = (each for each in by_class.values() if 2 * len(each) >= len(nodes))
        return [_median(each, lambda capacity: quantity.value(annotations_of(capacity)[TOTAL])) for each in on_most_nodes]

    def _static_pods(self, nodes: Sequence[Object]) -> list[Object]:
        """Return manifests of the static Pods that most nodes run, derived from their mirror Pods."""
        mirrors = (pod for node in nodes for pod in self._mirror_pods.get(name_of(node), ()))
        by_name = _group_by_key(((namespace_of(pod), name_of(pod).removesuffix(f"-{pod['spec']['nodeName']}")), pod) for pod in mirrors)
        return [
            {"metadata": {"name": name, "namespace": namespace, "labels": dict(labels_of(pods[0]))}, "spec": pods[0]["spec"]}
            for (namespace, name), pods in by_name.items()
            if 2 * len(pods) >= len(nodes)
        ]


def typical_slices(by_node: Sequence[Sequence[Object]]) -> list[Object]:
    """Return the ResourceSlice specs of the node with the median number of devices, or none unless most nodes have slices.

    Only the latest generation of each device pool is kept. Device taints are dropped, because they mark one device as broken.
    """
    published = list(filter(None, by_node))
    if 2 * len(published) < len(by_node):
        return []
    specs = _median(published, lambda each: sum(len(spec.get("devices", ())) for spec in each))
    pools = _group_by_key((pool_id(spec), spec) for spec in specs)
    current = (spec for each in pools.values() for spec in current_slices(each))
    return [{**spec, "devices": list(map(_untainted, spec["devices"]))} if "devices" in spec else {**spec} for spec in current]


def _group_by_key(pairs: Iterable[tuple[Any, Any]]) -> dict[Any, list[Any]]:
    groups = defaultdict(list)
    for key, value in pairs:
        groups[key].append(value)
    return dict(groups)


def _median(values: Sequence[Any], key: Callable[[Any], Any]) -> Any:
    return sorted(values, key=key)[(len(values) - 1) // 2]


def machine_size(node: Object) -> tuple[Any, ...]:
    """A key for a Node's machine size that tolerates small differences in memory."""
    labels, amounts = labels_of(node), value_at(node, "status.capacity") or value_at(node, "status.allocatable") or {}
    gigabytes = round(quantity.value(amounts.get("memory", "0")) / 2**30)
    return labels.get(INSTANCE_TYPE), labels.get("kubernetes.io/arch"), labels.get("kubernetes.io/os"), amounts.get("cpu"), gigabytes


def _shared_labels(nodes: Sequence[Object]) -> dict[str, str]:
    return {key: value for key, value in labels_of(nodes[0]).items() if all(labels_of(node).get(key) == value for node in nodes)}


def _typical_amounts(amounts: Sequence[Mapping[str, str]]) -> dict[str, str]:
    """Return the median of each resource that most nodes have. Zeros are ignored, since a starting device plugin reports none."""
    found = _group_by_key((name, text) for each in amounts for name, text in each.items() if quantity.value(text))
    return {name: _median(texts, quantity.milli_value) for name, texts in found.items() if 2 * len(texts) >= len(amounts)}


def _untainted(device: Object) -> Object:
    return {key: value for key, value in device.items() if key != "taints"}
