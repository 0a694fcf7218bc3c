"""Templates for new nodes of a pool: what its nodes have in common, including the objects that node agents publish."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from kubesim.api import quantity
from kubesim.api.conditions import is_true
from kubesim.api.documents import value_at
from kubesim.api.meta import annotations_of, labels_of, name_of, namespace_of, uid_of
from kubesim.api.node_labels import HOSTNAME, INSTANCE_TYPE, ZONE, MachineLabels, affinity_keys, is_place, lasting_taints, zone_of
from kubesim.api.storage_driver import CAPACITIES, CSI_NODES, TOTAL
from kubesim.types import Object

SLICES = "resourceslices.resource.k8s.io"
MIRROR = "kubernetes.io/config.mirror"
ObjectsOf = Callable[[str], Iterable[Object]]  # by resource, such as Cluster.objects, Snapshot.all or a controller's view.list


@dataclass(frozen=True)
class NodeTemplate:
    """How to make nodes of one pool in one zone.

    Attributes:
        node: A Node without a name: labels, taints, capacity and allocatable.
        machine_labels: Labels that identify a machine. A new node has its name as their value.
        drivers: The entries of its CSINode.
        slices: The specs of its ResourceSlices.
        capacities: The CSIStorageCapacities of its own disks, while they are empty.
        static_pods: Its static Pods, as manifests.
    """

    node: Object = field(default_factory=lambda: {"metadata": {}})
    machine_labels: Sequence[str] = ()
    drivers: Sequence[Object] = ()
    slices: Sequence[Object] = ()
    capacities: Sequence[Object] = ()
    static_pods: Sequence[Object] = ()

    def named(self, name: str) -> Object:
        """The Node called ``name``."""
        labels = {**labels_of(self.node), **dict.fromkeys((HOSTNAME, *self.machine_labels), name)}
        return {"apiVersion": "v1", "kind": "Node", **self.node, "metadata": {**self.node["metadata"], "name": name, "labels": labels}}

    def companions(self, node: Object) -> list[tuple[str, Object]]:
        """The objects to create with a Node, each with its resource. A stored Node owns them, so they are deleted with it."""
        name, labels = name_of(node), labels_of(node)
        owner = {"ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": name, "uid": uid_of(node)}]} if uid_of(node) else {}
        found: list[tuple[str, Object]] = []

        def add(resource: str, kind: str, metadata: Object, **fields: Any) -> None:
            group = resource.partition(".")[2]
            found.append((resource, {"apiVersion": f"{group}/v1", "kind": kind, "metadata": metadata | owner, **fields}))

        if self.drivers:
            add(CSI_NODES, "CSINode", {"name": name}, spec={"drivers": [{**each, "nodeID": name} for each in self.drivers]})
        pools = list(dict.fromkeys(spec["pool"]["name"] for spec in self.slices))
        for number, spec in enumerate(self.slices):
            pool = {**spec["pool"], "name": name if len(pools) == 1 else f"{name}-{pools.index(spec['pool']['name'])}"}
            add(SLICES, "ResourceSlice", {"name": f"{name}-{number}"}, spec={**spec, "nodeName": name, "pool": pool})
        for number, each in enumerate(self.capacities):
            metadata = {"name": f"{name}-{number}", "namespace": namespace_of(each), "annotations": dict(annotations_of(each))}
            topology = {"matchLabels": {key: labels.get(key, value) for key, value in each["nodeTopology"]["matchLabels"].items()}}
            sizes = {"capacity": annotations_of(each)[TOTAL], "storageClassName": each["storageClassName"]}
            add(CAPACITIES, "CSIStorageCapacity", metadata, nodeTopology=topology, **sizes)
        return found


class NodeTemplates:
    """Builds templates from a cluster's objects, which are read once on construction. Each template costs O(pool size)."""

    def __init__(self, objects: ObjectsOf) -> None:
        self.nodes = list(objects("nodes"))
        self._drivers = {name_of(each): value_at(each, "spec.drivers") or () for each in objects(CSI_NODES)}
        self._slices = _grouped((each["spec"].get("nodeName"), each["spec"]) for each in objects(SLICES))
        self._mirrors = _grouped((pod["spec"].get("nodeName"), pod) for pod in objects("pods") if MIRROR in annotations_of(pod))
        given = (each for each in objects(CAPACITIES) if TOTAL in annotations_of(each))
        self._capacities = _grouped((pair, each) for each in given for pair in (value_at(each, "nodeTopology.matchLabels") or {}).items())
        keys = [key for drivers in self._drivers.values() for driver in drivers for key in driver.get("topologyKeys") or ()]
        keys += [key for volume in objects("persistentvolumes") for key in affinity_keys(volume)]
        self._machine_labels = MachineLabels(self.nodes, keys)
        self._places = {zone_of(node): {key: value for key, value in labels_of(node).items() if is_place(key)} for node in self.nodes}

    def of(self, members: Sequence[Object], zone: str = "", like: Object | None = None) -> NodeTemplate:
        """The template of a pool with these nodes, in a zone.

        Of a pool with several machine sizes it is the size of ``like``, or else the most frequent. An empty pool gets only the labels
        of its zone.
        """
        place = {**self._places.get(zone, {}), ZONE: zone} if zone else {}
        if not members:
            return NodeTemplate({"metadata": {"labels": place}})
        size = _size_of(like) if like else Counter(map(_size_of, members)).most_common(1)[0][0]
        alike = [node for node in members if _size_of(node) == size]
        alike = [node for node in alike if is_true(node, "Ready")] or alike
        own = sorted({key for node in alike for key in self._machine_labels.of(node)} - {HOSTNAME})
        labels = {key: value for key, value in self._common_labels(alike, zone).items() if key not in (HOSTNAME, *own)}
        labels |= {key: zone for key in labels if zone and is_place(key) and labels[key] == zone_of(alike[0])} | place
        taints = [taint for taint in lasting_taints(alike[0]) if all(taint in lasting_taints(node) for node in alike)]
        status = {key: _usual_amounts([value_at(node, f"status.{key}") or {} for node in alike]) for key in ("capacity", "allocatable")}
        node = {"metadata": {"labels": labels}, "spec": {"taints": taints}, "status": status}
        return NodeTemplate(node, own, self.usual_drivers(alike), self._devices(alike), self._disks(alike), self._static_pods(alike))

    def _common_labels(self, nodes: Sequence[Object], zone: str) -> dict[str, str]:
        """The labels that all nodes share, plus per-zone labels: one value in each zone, on several nodes of this zone."""
        local = [node for node in nodes if zone_of(node) == zone]
        zonal = _common(local) if len(local) > 1 else {}
        return {key: value for key, value in zonal.items() if all(key in labels_of(node) for node in nodes)} | _common(nodes)

    def usual_drivers(self, nodes: Sequence[Object]) -> list[Object]:
        """The CSI drivers that most nodes have, with their median limits. A new node may not have registered them yet."""
        entries = _grouped((each["name"], each) for node in nodes for each in self._drivers.get(name_of(node), ()))
        usual = (each for each in entries.values() if 2 * len(each) >= len(nodes))
        return [_median(each, lambda entry: value_at(entry, "allocatable.count") or 0) for each in usual]

    def _devices(self, nodes: Sequence[Object]) -> list[Object]:
        """The current slices of a node with the median number of devices, without the taints that mark a device as broken."""
        published = [self._slices[name_of(node)] for node in nodes if name_of(node) in self._slices]
        if 2 * len(published) < len(nodes):
            return []
        specs = _median(published, lambda each: sum(len(spec.get("devices", ())) for spec in each))
        pools = _grouped(((spec["driver"], spec["pool"]["name"]), spec["pool"].get("generation", 0)) for spec in specs)
        current = (spec for spec in specs if spec["pool"].get("generation", 0) == max(pools[spec["driver"], spec["pool"]["name"]]))
        return [{**spec, "devices": list(map(_untainted, spec["devices"]))} if "devices" in spec else spec for spec in current]

    def _disks(self, nodes: Sequence[Object]) -> list[Object]:
        pairs = ((key, labels_of(node)[key]) for node in nodes for key in self._machine_labels.of(node))
        by_class = _grouped((each["storageClassName"], each) for pair in pairs for each in self._capacities.get(pair, ()))
        usual = (each for each in by_class.values() if 2 * len(each) >= len(nodes))
        return [_median(each, lambda capacity: quantity.value(annotations_of(capacity)[TOTAL])) for each in usual]

    def _static_pods(self, nodes: Sequence[Object]) -> list[Object]:
        mirrors = (pod for node in nodes for pod in self._mirrors.get(name_of(node), ()))
        by_name = _grouped(((namespace_of(pod), name_of(pod).removesuffix(f"-{pod['spec']['nodeName']}")), pod) for pod in mirrors)
        return [
            {"metadata": {"name": name, "namespace": namespace, "labels": dict(labels_of(pods[0]))}, "spec": pods[0]["spec"]}
            for (namespace, name), pods in by_name.items()
            if 2 * len(pods) >= len(nodes)
        ]


def _grouped(pairs: Iterable[tuple[Any, Any]]) -> dict[Any, list[Any]]:
    groups = defaultdict(list)
    for key, value in pairs:
        groups[key].append(value)
    return dict(groups)


def _median(values: Sequence[Any], key: Callable[[Any], Any]) -> Any:
    return sorted(values, key=key)[(len(values) - 1) // 2]


def _size_of(node: Object) -> tuple[Any, ...]:
    """A key for a Node's machine size that tolerates small differences in memory."""
    labels, amounts = labels_of(node), value_at(node, "status.capacity") or value_at(node, "status.allocatable") or {}
    gigabytes = round(quantity.value(amounts.get("memory", "0")) / 2**30)
    return labels.get(INSTANCE_TYPE), labels.get("kubernetes.io/arch"), labels.get("kubernetes.io/os"), amounts.get("cpu"), gigabytes


def _common(nodes: Sequence[Object]) -> dict[str, str]:
    return {key: value for key, value in labels_of(nodes[0]).items() if all(labels_of(node).get(key) == value for node in nodes)}


def _usual_amounts(amounts: Sequence[Mapping[str, str]]) -> dict[str, str]:
    """The median of each resource that most nodes have. A device plugin reports nothing while it starts."""
    found = _grouped((name, text) for each in amounts for name, text in each.items() if quantity.value(text))
    return {name: _median(texts, quantity.milli_value) for name, texts in found.items() if 2 * len(texts) >= len(amounts)}


def _untainted(device: Object) -> Object:
    return {key: value for key, value in device.items() if key != "taints"}
