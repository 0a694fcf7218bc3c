"""The lookups that ``networking.py`` makes in the store. They need no request and no watch, so each sees the latest write."""

from collections.abc import Hashable, Iterable, Sequence

from kubesim.api.meta import name_of, namespace_of, split_key
from kubesim.api.reading.documents import value_at
from kubesim.api.selector_index import SelectorIndex
from kubesim.api.selectors import from_object
from kubesim.apiserver.store_index import ByLabel, TermIndex
from kubesim.cluster.plane.api_client import ApiClient
from kubesim.kubelet.listeners import declared_ports
from kubesim.network.dns import SERVICE_NAME, Zone
from kubesim.network.policy import Peer
from kubesim.types import Object, ReadOnlyObject

SLICES = "endpointslices.discovery.k8s.io"
POLICIES = "networkpolicies.networking.k8s.io"
PHASES_WITH_ADDRESS = ("Pending", "Running")  # a Pod is still Pending while its sidecars serve a later init container


class NetworkObjects:
    """Finds the stored objects on a connection's path."""

    def __init__(self, apiserver: ApiClient) -> None:
        self._apiserver = apiserver

    def get(self, resource: str, key: str) -> Object | None:
        """Return the object with the key ``namespace/name`` or ``name``, or None."""
        return self._apiserver.peek(resource, *split_key(key))

    def pods_at(self, ip: str) -> list[Object]:
        """Return the Pods with this IP address. Those on the host network share one."""
        return self._find("pods", _PodsByAddress, ip)

    def pods_with_host_ports(self, node: str) -> list[Object]:
        """Return the Pods to which a node forwards a ``hostPort``."""
        return self._find("pods", _PodsByHostPortNode, node) if node else []

    def node_at(self, ip: str) -> str:
        """Return the name of the node with this IP address, or ""."""
        nodes = self._find("nodes", _NodesByAddress, ip)
        return name_of(nodes[0]) if nodes else ""

    def services_at(self, ip: str) -> list[Object]:
        """Return the Services that have this address as their cluster IP, or among their ``external_addresses``."""
        return self._find("services", _ServicesByAddress, ip)

    def slices_of(self, service_key: str) -> list[Object]:
        namespace, name = split_key(service_key)
        return self._find(SLICES, ByLabel, (SERVICE_NAME, name), namespace)

    def policies_of(self, *peers: Peer) -> list[Object]:
        """Return the NetworkPolicies that select any of the peers, each once."""
        index = self._apiserver.indexes.of(self._apiserver.registry.by_name[POLICIES], _PoliciesBySelector)
        keys: list[bytes] = []
        for peer in peers:
            if peer.pod is not None:
                keys += index.selectors.selecting(peer.namespace, peer.pod["metadata"].get("labels") or {})
        return [index.policies[key] for key in dict.fromkeys(keys)]

    def namespaces_of(self, *peers: Peer) -> dict[str, Object]:
        """Return the Namespaces of the peers, by name."""
        return {peer.namespace: self.get("namespaces", peer.namespace) or {} for peer in peers if peer.pod is not None}

    def _find(self, resource: str, index: type[TermIndex], term: Hashable, namespace: str = "") -> list[Object]:
        return self._apiserver.indexes.candidates(self._apiserver.registry.by_name[resource], index, [term], namespace)


class StoredZone(Zone):
    """The DNS names of the Services and EndpointSlices that are stored at the time of each lookup."""

    def __init__(self, objects: NetworkObjects) -> None:
        super().__init__(services={}, slices=())
        self._objects = objects

    def _service(self, key: str) -> ReadOnlyObject | None:
        return self._objects.get("services", key)

    def _slices_of(self, key: str) -> Sequence[ReadOnlyObject]:
        return self._objects.slices_of(key)


def external_addresses(service: Object) -> list[str]:
    """Return the addresses of a Service's load balancer, and its external IPs."""
    ingress = value_at(service, "status.loadBalancer.ingress") or ()
    balancer_addresses = [each["ip"] for each in ingress if each.get("ip")]
    return [*balancer_addresses, *(service["spec"].get("externalIPs") or ())]


def _has_address(pod: Object) -> bool:
    status = pod.get("status") or {}
    return bool(status.get("podIP")) and status.get("phase") in PHASES_WITH_ADDRESS


class _PodsByAddress(TermIndex):
    def terms(self, obj: Object) -> Iterable[Hashable]:
        return (obj["status"]["podIP"],) if _has_address(obj) else ()


class _PodsByHostPortNode(TermIndex):
    def terms(self, obj: Object) -> Iterable[Hashable]:
        if obj["spec"].get("hostNetwork") or not _has_address(obj):  # a Pod on the host network needs no forwarding
            return ()
        has_host_port = any(port.get("hostPort") for _, port in declared_ports(obj))
        return (obj["spec"].get("nodeName"),) if has_host_port else ()


class _NodesByAddress(TermIndex):
    def terms(self, obj: Object) -> Iterable[Hashable]:
        addresses = value_at(obj, "status.addresses") or ()
        return {each["address"] for each in addresses if each["type"] in ("InternalIP", "ExternalIP")}


class _ServicesByAddress(TermIndex):
    def terms(self, obj: Object) -> Iterable[Hashable]:
        return {obj["spec"].get("clusterIP"), *external_addresses(obj)}


class _PoliciesBySelector:
    def __init__(self) -> None:
        self.selectors: SelectorIndex[bytes] = SelectorIndex()
        self.policies: dict[bytes, Object] = {}

    def update(self, key: bytes, obj: Object | None) -> None:
        if obj is None:
            self.selectors.remove(key)
            self.policies.pop(key, None)
        else:
            self.selectors.set(key, from_object(obj["spec"].get("podSelector") or {}), (namespace_of(obj),))
            self.policies[key] = obj
