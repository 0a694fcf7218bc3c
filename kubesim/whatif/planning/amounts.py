"""The requests of Pods and the free resources of nodes, from which ``whatif.plan`` estimates and bounds its numbers of nodes.

The devices of a DeviceClass count as a resource. A bound must never be too high, so a claim counts only for the devices that its Pod is
sure to need for itself. A class is left out if a number does not say how many Pods its devices can serve, as with partitions.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from kubesim.api.device_claims import CLASS_RESOURCE_PREFIX, TEMPLATES
from kubesim.api.meta import name_of, namespace_of
from kubesim.api.reading.documents import value_at
from kubesim.api.resizes import effective_pod_spec
from kubesim.api.resources import pod_requests
from kubesim.cluster.cluster import Cluster
from kubesim.observe.device_amounts import DeviceAmounts
from kubesim.scheduler.state import is_terminal
from kubesim.types import Object
from kubesim.whatif.pods import node_of


class Amounts:
    """Sums up requests, by the DeviceClasses and ResourceSlices that a cluster has at the time of construction."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._devices = DeviceAmounts(cluster.objects)

    def requests(self, pods: Iterable[Object]) -> Counter[str]:
        """Return the total requests of Pods: CPU in millicores, other resources in their base units, and the Pod count as ``pods``."""
        total: Counter[str] = Counter()
        for pod in pods:
            for name, amount in (*pod_requests(effective_pod_spec(pod)).items(), *self._claimed(pod), ("pods", 1)):
                resource = self._devices.resource_of(name)
                # Under a class's implicit name, a Pod may get the devices beside a device plugin, which no node's amounts include.
                if name == resource or resource not in self._devices.beside_plugin:
                    total[resource] += amount
        for name in self._devices.partly_counted:
            del total[name]
        return total

    def _claimed(self, pod: Object) -> Iterator[tuple[str, int]]:
        """Yield a class's resource and a count for each exact request in the templates of a Pod's claims."""
        for entry in pod["spec"].get("resourceClaims", ()):
            template = self._cluster.apiserver.peek(TEMPLATES, namespace_of(pod), entry.get("resourceClaimTemplateName", ""))
            for request in value_at(template or {}, "spec.spec.devices.requests") or ():
                if (exact := request.get("exactly")) and not exact.get("adminAccess"):
                    yield CLASS_RESOURCE_PREFIX + exact["deviceClassName"], exact.get("count", 1)

    def free(self, pods: Iterable[Object]) -> dict[str, Counter[str]]:
        """Return each node's allocatable resources minus the requests of these Pods."""
        placed = defaultdict(list)
        for pod in pods:
            if not is_terminal(pod):
                placed[node_of(pod)].append(pod)
        nodes = self._cluster.objects("nodes")
        return {name_of(node): Counter(self._devices.allocatable(node)) - self.requests(placed[name_of(node)]) for node in nodes}
