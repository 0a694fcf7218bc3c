"""How many devices of Dynamic Resource Allocation each node has now, and how many each Pod has, by the resource of their class.

The rules are those of the results (results/devices.py), for one instant.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping

from kubesim.api import quantity
from kubesim.api.device_claims import CLAIMS, CLASS_RESOURCE_PREFIX, CLASSES, SLICES
from kubesim.api.meta import name_of, phase_of, uid_of
from kubesim.api.resources import node_amounts
from kubesim.observe.pod_outcome import FINISHED
from kubesim.scheduler.state import consumers_of
from kubesim.types import Object


def has_device_plugin(node: Object, resource: str) -> bool:
    """Whether a node's allocatable amount of a resource is not zero, so that its devices do not count."""
    return quantity.value(((node.get("status") or {}).get("allocatable") or {}).get(resource, "0")) != 0


def resources_by_request(resources: Mapping[str, Object]) -> dict[str, str]:
    """Return the resource of each name by which a container can ask for a class. ``resources`` is the result of ``class_resources``."""
    return {name: resource for resource, each in resources.items() for name in (resource, CLASS_RESOURCE_PREFIX + name_of(each))}


class DeviceAmounts:
    """Adds devices to the amounts of nodes and Pods. ``objects(resource)`` lists the cluster's objects of a resource.

    Attributes:
        partly_counted: The resources with devices that are left out, because they are not whole or belong to no single node.
        beside_plugin: The resources with devices that are left out, because a device plugin serves the resource on their node.
    """

    def __init__(self, objects: Callable[[str], Iterable[Object]]) -> None:
        self.partly_counted: set[str] = set()
        self.beside_plugin: set[str] = set()
        self._by_request: dict[str, str] = {}
        self._nodes: dict[str, Object] = {}
        self._by_node: dict[str, Counter[str]] = defaultdict(Counter)
        self._by_pod: dict[str, Counter[str]] = defaultdict(Counter)  # by uid
        if classes := list(objects(CLASSES)):
            self._count(classes, objects)

    def _count(self, classes: list[Object], objects: Callable[[str], Iterable[Object]]) -> None:
        from kubesim.scheduler.plugins import devices  # imports CEL, which most clusters do not need

        resources = devices.class_resources(classes)
        self._by_request = resources_by_request(resources)
        self._nodes = {name_of(node): node for node in objects("nodes")}
        active = {uid_of(pod) for pod in objects("pods") if pod["spec"].get("nodeName") and phase_of(pod) not in FINISHED}
        holders: dict[str, str] = {}  # by the device's id: the uid of one Pod that has it, since a shared claim counts once
        for claim in objects(CLAIMS):
            if uid := next((each["uid"] for each in consumers_of(claim) if each["uid"] in active), ""):
                holders |= dict.fromkeys(devices.held_devices(claim), uid)
        for device in devices.published_devices(objects(SLICES)):
            for resource in devices.resources_of(device, resources):
                if has_device_plugin(self._nodes.get(device.node_name, {}), resource):
                    self.beside_plugin.add(resource)
                elif device.node_name and devices.is_whole(device):
                    self._by_node[device.node_name][resource] += 1
                    self._by_pod[holders.get(device.id, "")][resource] += 1
                else:
                    self.partly_counted.add(resource)

    def resource_of(self, name: str) -> str:
        """Return the resource for which a request counts. A class's implicit name counts as its ``extendedResourceName``."""
        return self._by_request.get(name, name)

    def allocatable(self, node: Object) -> dict[str, int]:
        """Return a node's allocatable amounts, with its devices."""
        return {**node_amounts(node.get("status", {}).get("allocatable") or {}), **self._by_node.get(name_of(node), {})}

    def requests(self, pod: Object, requests: Mapping[str, int]) -> Mapping[str, int]:
        """Return a Pod's ``requests``. On a node, its devices take the place of the requests that they serve."""
        if not self._by_request:
            return requests
        node = self._nodes.get(pod["spec"].get("nodeName"))
        result = Counter(self._by_pod.get(uid_of(pod)) if node else None)
        for name, amount in requests.items():
            if node is None or name not in self._by_request or has_device_plugin(node, name):
                result[self.resource_of(name)] += amount
        return result
