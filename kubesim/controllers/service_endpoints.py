"""Tracks each Service's desired endpoints, the endpoints in its slices, and the difference, incrementally.

This is a derived view of Pods, Services, EndpointSlices and Nodes. A Pod event costs the same in a Service of 5,000 endpoints as in one of
five: the endpoint is built once, compared with its slice, and marked as different until a slice event matches it. ``endpoint_plan.py``
decides which slices to write.

Upstream: endpointslice/{reconciler,utils}.go, endpointslice/trafficdist, endpointslice/util/controller_utils.go (ShouldPodBeInEndpoints,
podToEndpoint, FindPort).
"""

from collections.abc import Iterable
from typing import Any, NamedTuple

from kubesim.api.selector_index import SelectorIndex
from kubesim.api.selectors import Selector, from_labels
from kubesim.client.informer import looks_at
from kubesim.controllers.owned_pods import ENDED, is_ready
from kubesim.controllers.pods_by_node import PodsByNode
from kubesim.controllers.view import SERVICE_ENDPOINTS, Caches
from kubesim.types import Object

SLICES = "endpointslices.discovery.k8s.io"
MANAGER = "endpointslice-controller.k8s.io"
SERVICE_LABEL, MANAGED_BY = "kubernetes.io/service-name", "endpointslice.kubernetes.io/managed-by"
ZONE_LABEL = "topology.kubernetes.io/zone"
TOPOLOGY_ANNOTATIONS = ("service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode")

PortsKey = tuple[tuple[str, str, int, str], ...]  # name, protocol, port, appProtocol
Member = tuple[tuple[str, ...], "Facts | None"]  # the Services that select a Pod, and its endpoint-relevant fields


class Endpoint(NamedTuple):
    """An endpoint as it should be: the ports of its slice, and the API object."""

    ports: PortsKey
    value: Object


class Facts(NamedTuple):
    """The Pod fields that determine its endpoints."""

    addresses: tuple[str, ...]
    ready: bool
    terminating: bool
    node: str
    hostname: str
    subdomain: str


def facts_of(pod: Object) -> Facts | None:
    """Extract a Pod's endpoint-relevant fields. Return None if it is terminal or has no IP."""
    status = pod.get("status") or {}
    if status.get("phase") in ENDED:
        return None
    addresses = tuple(entry["ip"] for entry in status.get("podIPs") or ()) or ((status["podIP"],) if status.get("podIP") else ())
    if not addresses:
        return None
    spec = pod["spec"]
    dying = bool(pod["metadata"].get("deletionTimestamp"))
    return Facts(addresses, is_ready(pod), dying, spec.get("nodeName", ""), spec.get("hostname", ""), spec.get("subdomain", ""))


def ports_of(service: Object, pod: Object) -> PortsKey:
    """Resolve the Service's target ports for a Pod, skipping named ports that it lacks."""
    found = []
    for port in service["spec"].get("ports") or ():
        protocol = port.get("protocol", "TCP")
        number = _port_number(port.get("targetPort", port["port"]), protocol, pod)
        if number is not None:
            found.append((port.get("name", ""), protocol, number, port.get("appProtocol") or ""))
    return tuple(found)


def _port_number(target: Any, protocol: str, pod: Object) -> int | None:
    """A number as it is; a name is looked up in the containers, then in the init containers that keep running."""
    if not isinstance(target, str):
        return int(target) if target else None
    spec = pod["spec"]
    sidecars = [container for container in spec.get("initContainers") or () if container.get("restartPolicy") == "Always"]
    for container in [*spec["containers"], *sidecars]:
        for port in container.get("ports") or ():
            if port.get("name") == target and port.get("protocol", "TCP") == protocol:
                return int(port["containerPort"])
    return None


def is_managed(slice_: Object) -> bool:
    """Whether this controller made the slice."""
    return (slice_["metadata"].get("labels") or {}).get(MANAGED_BY) == MANAGER


def service_key_of(slice_: Object) -> str:
    """The key of the Service that a slice belongs to."""
    return f"{slice_['metadata']['namespace']}/{(slice_['metadata'].get('labels') or {}).get(SERVICE_LABEL, '')}"


def slice_ports_key(slice_: Object) -> PortsKey:
    """The ports of a slice as a key."""
    ports = slice_.get("ports") or ()
    return tuple((p.get("name") or "", p.get("protocol", "TCP"), p.get("port") or 0, p.get("appProtocol") or "") for p in ports)


class Family:
    """One IP family of a Service: its ``desired`` and ``actual`` endpoints by Pod key, and the keys that are ``different``."""

    __slots__ = ("actual", "changes", "desired", "different", "groups", "odd", "slices", "type")

    def __init__(self, type_: str) -> None:
        self.type = type_  # IPv4 or IPv6
        self.desired: dict[str, Endpoint] = {}
        self.groups: dict[PortsKey, int] = {}  # how many desired endpoints have these ports
        self.actual: dict[str, tuple[str, Endpoint]] = {}  # Pod key -> (slice key, the endpoint in that slice)
        self.different: dict[str, None] = {}  # in the order in which they diverged
        self.changes: dict[str, None] | None = None  # None until the first ``take_changes``
        self.slices: dict[str, Object] = {}
        self.odd: dict[str, None] = {}  # slices with a duplicate endpoint, or one that is not a Pod

    def want(self, key: str, endpoint: Endpoint | None) -> None:
        """Set a Pod's desired endpoint, or remove it with None."""
        old = self.desired.pop(key, None)
        if old is not None:
            left = self.groups[old.ports] - 1
            if left:
                self.groups[old.ports] = left
            else:
                del self.groups[old.ports]
        if endpoint is not None:
            self.desired[key] = endpoint
            self.groups[endpoint.ports] = self.groups.get(endpoint.ports, 0) + 1
        if self.changes is not None:
            self.changes[key] = None
        self.compare(key)

    def take_changes(self) -> Iterable[str]:
        """Return the Pod keys whose desired endpoint changed since the last call, or all on the first. Supports one consumer."""
        taken, self.changes = self.changes, {}
        return self.desired if taken is None else taken

    def compare(self, key: str) -> None:
        """Record whether a Pod's desired and actual endpoints differ."""
        wanted, shown = self.desired.get(key), self.actual.get(key)
        if (wanted is None and shown is None) or (wanted is not None and shown is not None and wanted == shown[1]):
            self.different.pop(key, None)
        else:
            self.different.setdefault(key)

    def show(self, slice_key: str, new: Object | None) -> None:
        """Update the actual endpoints from a slice, or None if it was deleted. O(endpoints of the slice)."""
        before = self.slices.pop(slice_key, None)
        self.odd.pop(slice_key, None)
        affected: dict[str, None] = {}
        for endpoint in (before.get("endpoints") or ()) if before is not None else ():
            key = pod_key_of(endpoint)
            known = self.actual.get(key)
            if known is not None and known[0] == slice_key:
                del self.actual[key]
                affected[key] = None
        if new is not None:
            self.slices[slice_key] = new
            self._claim(slice_key, affected)
        for odd in list(self.odd):  # an endpoint that left this slice may have had a duplicate in another
            self._claim(odd, affected)
        for key in affected:
            self.compare(key)

    def _claim(self, slice_key: str, affected: dict[str, None]) -> None:
        """Record the slice's endpoints that no other slice has. Mark it ``odd`` if it has duplicates or non-Pod endpoints."""
        slice_ = self.slices[slice_key]
        ports = slice_ports_key(slice_)
        mine = set()
        odd = False
        for endpoint in slice_.get("endpoints") or ():
            key = pod_key_of(endpoint)
            known = self.actual.get(key)
            if not key or key in mine or (known is not None and known[0] != slice_key):
                odd = True
                continue
            mine.add(key)
            if known is None:
                self.actual[key] = (slice_key, Endpoint(ports, endpoint))
                affected[key] = None
        if odd:
            self.odd[slice_key] = None
        else:
            self.odd.pop(slice_key, None)


def pod_key_of(endpoint: Object) -> str:
    """The key of the Pod that an endpoint stands for, empty if it is none."""
    target = endpoint.get("targetRef") or {}
    return f"{target.get('namespace', '')}/{target.get('name', '')}" if target.get("kind") == "Pod" else ""


class ServiceState:
    """A Service with a selector: its IP families, and its managed slices of an ``unsupported`` address type."""

    __slots__ = ("families", "selector", "service", "unsupported")

    def __init__(self, service: Object) -> None:
        self.service = service
        self.selector: Selector = from_labels(service["spec"]["selector"])
        self.families = {type_: Family(type_) for type_ in service["spec"].get("ipFamilies") or ["IPv4"]}
        self.unsupported: dict[str, None] = {}

    def show(self, key: str, slice_: Object, shown: bool) -> None:
        """Add or update a slice of this Service, or remove it if ``shown`` is false."""
        family = self.families.get(slice_["addressType"])
        if family is not None:
            family.show(key, slice_ if shown else None)
        elif shown:
            self.unsupported[key] = None
        else:
            self.unsupported.pop(key, None)


class ServiceEndpoints:
    """The derived view of all Services' endpoints.

    ``touched`` holds the keys of the Services affected by the event being delivered. If there are any, the event gets the SERVICE_ENDPOINTS
    flag.
    """

    __slots__ = ("_caches", "_members", "_missing", "_selectors", "by_key", "touched")

    def __init__(self, caches: Caches) -> None:
        self.by_key: dict[str, ServiceState] = {}
        self.touched: dict[str, None] = {}
        self._caches = caches
        self._members: dict[str, Member] = {}  # by key, the Pods that some Service selects
        self._selectors: SelectorIndex[str] = SelectorIndex()  # by Service key
        self._missing: dict[str, dict[str, None]] = {}  # missing Node -> keys of the Pods bound to it
        for resource, handler in (("nodes", self.on_node), ("services", self.on_service), ("pods", self.on_pod), (SLICES, self.on_slice)):
            caches.informer(resource).add_keyed_handler(handler, while_any=self.by_key if resource == "pods" else None)

    def _tell(self, resource: str) -> None:
        """Flag the current event if it touched a Service, so that the mappers that read ``touched`` run."""
        if self.touched:
            self._caches.informer(resource).changed |= SERVICE_ENDPOINTS

    # -- Services --

    def on_service(self, key: str, old: Object | None, new: Object | None) -> None:
        """Handle a Service event. A spec change recomputes the endpoints of all its Pods."""
        self.touched = {key: None}
        self._tell("services")
        known = self.by_key.get(key)
        if known is not None and old is not None and new is not None and known.service["spec"] == new["spec"]:
            known.service = new
            return
        namespace = key.partition("/")[0]
        pods = {} if known is None else {**self._caches.selected("pods", namespace, known.selector)}
        if new is None or not new["spec"].get("selector") or new["spec"].get("type") == "ExternalName":
            self.by_key.pop(key, None)
            self._selectors.remove(key)
        else:
            state = self.by_key[key] = ServiceState(new)
            self._selectors.set(key, state.selector, (namespace,))
            ours = from_labels({SERVICE_LABEL: new["metadata"]["name"], MANAGED_BY: MANAGER})
            for slice_key, slice_ in self._caches.selected(SLICES, namespace, ours).items():
                state.show(slice_key, slice_, True)
            pods.update(self._caches.selected("pods", namespace, state.selector))
        for pod_key, pod in pods.items():
            self._refresh(pod_key, pod)

    # -- Pods --

    @looks_at(
        "metadata.labels", "metadata.deletionTimestamp", "spec",
        "status.phase", "status.podIP", "status.podIPs", "status.conditions",
    )  # fmt: skip
    def on_pod(self, key: str, old: Object | None, new: Object | None) -> None:
        """Handle a Pod event. O(its Services) if a relevant field changed."""
        self.touched = {}
        if new is None:
            self._drop(key)
        else:
            self._take(key, old, new)
        self._tell("pods")

    def _take(self, key: str, old: Object | None, new: Object) -> None:
        if old is None or old["metadata"].get("labels") is not new["metadata"].get("labels"):
            self._refresh(key, new)
        elif key in self._members:
            services, before = self._members[key]
            facts = facts_of(new)
            if facts != before or old["spec"] is not new["spec"]:
                self._members[key] = (services, facts)
                self._want_all(key, new, services, facts)

    def _refresh(self, key: str, pod: Object) -> None:
        """Find out which Services select a Pod, and bring all its endpoints up to date."""
        services = self._selectors.selecting(pod["metadata"].get("namespace", ""), pod["metadata"].get("labels") or {})
        self._drop(key, but=services)
        if services:
            facts = facts_of(pod)
            self._members[key] = (services, facts)
            self._want_all(key, pod, services, facts)

    def _drop(self, key: str, but: tuple[str, ...] = ()) -> None:
        services, _ = self._members.pop(key, ((), None))
        for service in services:
            if service not in but:
                self._want(key, None, service, None)

    def _want_all(self, key: str, pod: Object, services: tuple[str, ...], facts: Facts | None) -> None:
        for service in services:
            self._want(key, pod, service, facts)

    def _want(self, key: str, pod: Object | None, service_key: str, facts: Facts | None) -> None:
        state = self.by_key.get(service_key)
        if state is None:
            return
        self.touched[service_key] = None
        node = None
        if facts is not None and pod is not None:
            node = self._caches.get("nodes", facts.node) if facts.node else None
            if node is None and facts.node and not state.service["spec"].get("publishNotReadyAddresses"):
                self._missing.setdefault(facts.node, {})[key] = None
                facts = None
        for family in state.families.values():
            endpoint = None
            if facts is not None and pod is not None:
                endpoint = endpoint_of(state.service, pod, facts, node, family.type)
            family.want(key, endpoint)

    # -- Nodes and slices --

    @looks_at("metadata.labels")
    def on_node(self, name: str, old: Object | None, new: Object | None) -> None:
        """Recompute the endpoints of a node's Pods when it is added, deleted or changes its zone."""
        self.touched = {}
        waiting = self._missing.pop(name, None)
        if old is not None and new is not None and _zone_of(old) == _zone_of(new) and not waiting:
            return
        for key in self._caches.derived(PodsByNode).on(name) if old is not None else waiting or ():
            pod = self._caches.get("pods", key)
            if pod is not None:
                self._refresh(key, pod)
        self._tell("nodes")

    def on_slice(self, key: str, old: Object | None, new: Object | None) -> None:
        """Handle an event of a slice that the EndpointSlice controller manages."""
        self.touched = {}
        known = new if new is not None else old
        if known is None or not (is_managed(known) or (old is not None and is_managed(old))):
            return
        keys: dict[str, None] = {}
        for slice_ in (old, new):
            if slice_ is not None:
                keys[service_key_of(slice_)] = None
        for service_key in keys:
            state = self.by_key.get(service_key)
            if state is None:
                continue
            if new is not None and is_managed(new) and service_key_of(new) == service_key:
                state.show(key, new, True)
            elif old is not None:
                state.show(key, old, False)
        self.touched = keys
        self._tell(SLICES)


def endpoint_of(service: Object, pod: Object, facts: Facts, node: Object | None, type_: str) -> Endpoint | None:
    """The endpoint of a Pod for a Service in one family, None without an address of it. Fields in upstream's order."""
    addresses = [address for address in facts.addresses if (":" in address) == (type_ == "IPv6")]
    if not addresses:
        return None
    spec, metadata = service["spec"], pod["metadata"]
    ready = bool(spec.get("publishNotReadyAddresses")) or (facts.ready and not facts.terminating)
    value: Object = {"addresses": addresses, "conditions": {"ready": ready, "serving": facts.ready, "terminating": facts.terminating}}
    if facts.hostname and facts.subdomain == service["metadata"]["name"]:
        value["hostname"] = facts.hostname
    value["targetRef"] = {"kind": "Pod", "namespace": metadata["namespace"], "name": metadata["name"], "uid": metadata["uid"]}
    if facts.node:
        value["nodeName"] = facts.node
    zone = _zone_of(node) if node is not None else ""
    if zone:
        value["zone"] = zone
    if ready and spec.get("trafficDistribution"):
        hints = _hints(service, facts.node, zone)
        if hints:
            value["hints"] = hints
    return Endpoint(ports_of(service, pod), value)


def _hints(service: Object, node: str, zone: str) -> Object:
    """Return a ready endpoint's ``trafficDistribution`` hints: its zone, and its node for PreferSameNode. Topology mode Auto overrides
    them.
    """
    annotations = service["metadata"].get("annotations") or {}
    if next((annotations[name] for name in TOPOLOGY_ANNOTATIONS if name in annotations), "") in ("Auto", "auto"):
        return {}
    hints: Object = {"forZones": [{"name": zone}]} if zone else {}
    if node and service["spec"]["trafficDistribution"] == "PreferSameNode":
        hints["forNodes"] = [{"name": node}]
    return hints


def _zone_of(node: Object) -> str:
    zone: str = (node["metadata"].get("labels") or {}).get(ZONE_LABEL, "")
    return zone
