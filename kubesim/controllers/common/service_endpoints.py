"""An index of each Service's desired endpoints, the endpoints that its EndpointSlices contain, and the difference between the two.

The EndpointSlice and Endpoints controllers read it, and events of Pods, Services, EndpointSlices and Nodes keep it up to date. A Pod event
costs the same in a Service of 5,000 endpoints as in one of five: the Pod's endpoint is built once, compared with the published one, and
marked as out of sync until a slice event brings the two into agreement. ``endpoint_plan.py`` decides which slices to write.

A *key* is an object's ``namespace/name``. A dict whose values are all None serves as an ordered set.

Upstream: endpointslice/{reconciler,utils}.go, endpointslice/trafficdist, endpointslice/util/controller_utils.go (ShouldPodBeInEndpoints,
podToEndpoint, FindPort).
"""

from collections.abc import Iterable
from functools import lru_cache
from operator import itemgetter
from typing import Any, NamedTuple

from kubesim.api import names
from kubesim.api.meta import labels_of, namespace_of
from kubesim.api.resources import containers_and_sidecars
from kubesim.api.selector_index import SelectorIndex
from kubesim.api.selectors import Selector, from_labels
from kubesim.client.informer import reads_fields
from kubesim.controllers.common.owned_pods import TERMINAL_PHASES, is_ready
from kubesim.controllers.common.pods_by_node import PodsByNode
from kubesim.controllers.common.topology_hints import ZONE_LABEL, cpu_ratios, has_auto_mode, zone_and_cpu
from kubesim.controllers.manager.view import SERVICE_ENDPOINTS, Caches
from kubesim.types import Object, OrderedSet

SLICES = "endpointslices.discovery.k8s.io"
MANAGER = "endpointslice-controller.k8s.io"
SERVICE_LABEL, MANAGED_BY = "kubernetes.io/service-name", "endpointslice.kubernetes.io/managed-by"

PortsKey = tuple[tuple[str, str, int, str], ...]  # name, protocol, port, appProtocol
SelectedPod = tuple[tuple[str, ...], "EndpointFields | None"]  # (keys of the Services that select a Pod, the Pod's fields)
_ip_of = itemgetter("ip")


class Endpoint(NamedTuple):
    """One Pod's endpoint: the ports of the slice that it belongs in, and its entry in that slice's ``endpoints``."""

    ports: PortsKey
    value: Object


class EndpointFields(NamedTuple):
    """The Pod fields that determine its endpoints."""

    addresses: tuple[str, ...]
    ready: bool
    terminating: bool
    node: str
    hostname: str
    subdomain: str


def endpoint_fields_of(pod: Object) -> EndpointFields | None:
    """Extract a Pod's endpoint-relevant fields. Return None if it is terminal or has no IP."""
    status = pod.get("status") or {}
    if status.get("phase") in TERMINAL_PHASES:
        return None
    if status.get("podIPs"):
        addresses = tuple(map(_ip_of, status["podIPs"]))
    elif status.get("podIP"):
        addresses = (status["podIP"],)
    else:
        return None
    spec = pod["spec"]
    is_terminating = bool(pod["metadata"].get("deletionTimestamp"))
    return EndpointFields(
        addresses, is_ready(pod), is_terminating, spec.get("nodeName", ""), spec.get("hostname", ""), spec.get("subdomain", "")
    )


def ports_of(service: Object, pod: Object) -> PortsKey:
    """Resolve the Service's target ports for a Pod, skipping named ports that it lacks."""
    resolved = []
    for port in service["spec"].get("ports") or ():
        protocol = port.get("protocol", "TCP")
        number = _port_number(port.get("targetPort", port["port"]), protocol, pod)
        if number is not None:
            resolved.append((port.get("name", ""), protocol, number, port.get("appProtocol") or ""))
    return tuple(resolved)


def _port_number(target: Any, protocol: str, pod: Object) -> int | None:
    """Resolve a ``targetPort`` to a number. A name is looked up in the containers, then in the sidecars. Return None if it is not found."""
    if not isinstance(target, str):
        return int(target) if target else None
    for container in containers_and_sidecars(pod):
        for port in container.get("ports") or ():
            if port.get("name") == target and port.get("protocol", "TCP") == protocol:
                return int(port["containerPort"])
    return None


def is_managed(slice_: Object) -> bool:
    """Whether the EndpointSlice controller manages the slice."""
    return labels_of(slice_).get(MANAGED_BY) == MANAGER


def service_key_of(slice_: Object) -> str:
    """The key of the Service that a slice belongs to."""
    return f"{slice_['metadata']['namespace']}/{(slice_['metadata'].get('labels') or {}).get(SERVICE_LABEL, '')}"


def slice_ports_key(slice_: Object) -> PortsKey:
    ports = slice_.get("ports") or ()
    return tuple((p.get("name") or "", p.get("protocol", "TCP"), p.get("port") or 0, p.get("appProtocol") or "") for p in ports)


class FamilyEndpoints:
    """The endpoints of a Service in one IP family, by Pod key: the ``desired`` ones, and the ``actual`` ones that its slices contain."""

    __slots__ = ("actual", "changes", "count_by_ports", "desired", "irregular_slices", "out_of_sync", "slice_ports", "slices", "type")

    def __init__(self, type_: str) -> None:
        self.type = type_  # IPv4 or IPv6
        self.desired: dict[str, Endpoint] = {}
        self.count_by_ports: dict[PortsKey, int] = {}  # how many desired endpoints have these ports
        self.actual: dict[str, tuple[str, Endpoint]] = {}  # Pod key -> (slice key, the endpoint in that slice)
        self.out_of_sync: OrderedSet = {}  # keys of Pods whose two endpoints differ, in the order in which they diverged
        self.changes: OrderedSet | None = None  # the Pod keys for the next ``take_changes``; None until its first call
        self.slices: dict[str, Object] = {}  # by slice key
        self.slice_ports: dict[str, PortsKey] = {}  # by slice key
        self.irregular_slices: OrderedSet = {}  # keys of slices that have a duplicate endpoint, or one that is not a Pod

    def set_desired(self, key: str, endpoint: Endpoint | None) -> bool:
        """Set a Pod's desired endpoint, or remove it with None. Return whether that is a change."""
        if endpoint == self.desired.get(key):
            return False
        old = self.desired.pop(key, None)
        if old is not None:
            left = self.count_by_ports[old.ports] - 1
            if left:
                self.count_by_ports[old.ports] = left
            else:
                del self.count_by_ports[old.ports]
        if endpoint is not None:
            self.desired[key] = endpoint
            self.count_by_ports[endpoint.ports] = self.count_by_ports.get(endpoint.ports, 0) + 1
        if self.changes is not None:
            self.changes[key] = None
        self.compare(key)
        return True

    def take_changes(self) -> Iterable[str]:
        """Return the Pod keys whose desired endpoint changed since the last call, or all on the first. Supports one consumer."""
        changed_keys, self.changes = self.changes, {}
        return self.desired if changed_keys is None else changed_keys

    def compare(self, key: str) -> None:
        """Record whether a Pod's desired and actual endpoints differ."""
        desired, actual = self.desired.get(key), self.actual.get(key)
        published = None if actual is None else actual[1]
        if desired == published:
            self.out_of_sync.pop(key, None)
        else:
            self.out_of_sync.setdefault(key)

    def update_slice(self, slice_key: str, new: Object | None) -> None:
        """Update the actual endpoints from a slice, or None if it was deleted."""
        old_slice = self.slices.pop(slice_key, None)
        if new is None:
            self.slice_ports.pop(slice_key, None)
        else:
            self.slices[slice_key] = new
            if old_slice is None or old_slice.get("ports") != new.get("ports"):
                self.slice_ports[slice_key] = slice_ports_key(new)
            elif not self.irregular_slices and self._apply_difference(slice_key, old_slice, new):
                return
        self._reindex(slice_key, old_slice)

    def _apply_difference(self, slice_key: str, old_slice: Object, new_slice: Object) -> bool:
        """Index only the endpoints that two versions of a slice do not share. Do nothing and return False if it has become irregular."""
        before, after = old_slice.get("endpoints") or (), new_slice.get("endpoints") or ()
        ids_before, ids_after = set(map(id, before)), set(map(id, after))
        affected = {pod_key_of(endpoint): None for endpoint in before if id(endpoint) not in ids_after}
        added = {pod_key_of(endpoint): endpoint for endpoint in after if id(endpoint) not in ids_before}
        if "" in added or len(before) - len(affected) + len(added) != len(after):
            return False
        if not self.actual.keys().isdisjoint(added.keys() - affected.keys()):
            return False
        for key in affected:
            del self.actual[key]
        for key, endpoint in added.items():
            self.actual[key] = (slice_key, Endpoint(self.slice_ports[slice_key], endpoint))
            affected[key] = None
        for key in affected:
            self.compare(key)
        return True

    def _reindex(self, slice_key: str, old_slice: Object | None) -> None:
        """Replace the actual endpoints of a slice's old version by those of its current one, if any. O(endpoints of the slice)."""
        self.irregular_slices.pop(slice_key, None)
        affected: OrderedSet = {}
        if old_slice is not None:
            for endpoint in old_slice.get("endpoints") or ():
                key = pod_key_of(endpoint)
                existing = self.actual.get(key)
                if existing is not None and existing[0] == slice_key:
                    del self.actual[key]
                    affected[key] = None
        if slice_key in self.slices:
            self._index_slice(slice_key, affected)
        for irregular_key in list(self.irregular_slices):  # an endpoint that left this slice may have had a duplicate in another
            self._index_slice(irregular_key, affected)
        for key in affected:
            self.compare(key)

    def _index_slice(self, slice_key: str, affected: OrderedSet) -> None:
        """Record the slice's endpoints that no other slice has. Mark it as irregular if it has duplicates or non-Pod endpoints.

        The keys of the Pods whose actual endpoint is set are added to ``affected``.
        """
        slice_ = self.slices[slice_key]
        ports = self.slice_ports[slice_key]
        seen_keys = set()
        is_irregular = False
        for endpoint in slice_.get("endpoints") or ():
            key = pod_key_of(endpoint)
            existing = self.actual.get(key)
            if not key or key in seen_keys or (existing is not None and existing[0] != slice_key):
                is_irregular = True
                continue
            seen_keys.add(key)
            if existing is None:
                self.actual[key] = (slice_key, Endpoint(ports, endpoint))
                affected[key] = None
        if is_irregular:
            self.irregular_slices[slice_key] = None
        else:
            self.irregular_slices.pop(slice_key, None)


def pod_key_of(endpoint: Object) -> str:
    """Return the key of the Pod that an endpoint refers to, or "" if its target is not a Pod."""
    target = endpoint.get("targetRef") or {}
    return f"{target.get('namespace', '')}/{target.get('name', '')}" if target.get("kind") == "Pod" else ""


class ServiceState:
    """A Service that has a selector, with its endpoints per IP family."""

    __slots__ = ("families", "has_valid_addresses", "numbered_ports", "selector", "service", "unsupported_slice_keys")

    def __init__(self, service: Object) -> None:
        self.service = service
        self.selector: Selector = from_labels(service["spec"]["selector"])
        self.families = {type_: FamilyEndpoints(type_) for type_ in service["spec"].get("ipFamilies") or ["IPv4"]}
        self.unsupported_slice_keys: OrderedSet = {}  # keys of its slices whose address type is none of its IP families
        # False once a Pod has had an address that the apiserver refuses in an endpoint, such as a loopback address.
        self.has_valid_addresses = True
        has_named_port = any(isinstance(port.get("targetPort"), str) for port in service["spec"].get("ports") or ())
        self.numbered_ports = None if has_named_port else ports_of(service, {})  # the ports of every Pod, unless they depend on the Pod

    def update_slice(self, key: str, slice_: Object, exists: bool) -> None:
        """Add or update a slice of this Service, or remove it if ``exists`` is false."""
        family = self.families.get(slice_["addressType"])
        if family is not None:
            family.update_slice(key, slice_ if exists else None)
        elif exists:
            self.unsupported_slice_keys[key] = None
        else:
            self.unsupported_slice_keys.pop(key, None)


class ServiceEndpoints:
    """The endpoint state of every Service that has a selector, in ``by_key``.

    While an informer delivers an event, ``affected_keys`` has the keys of the Services that the event affects. If there are any, the
    SERVICE_ENDPOINTS bit is set in the informer's ``changed`` mask. The controllers' own handlers run only for events with that bit.
    """

    __slots__ = (
        "_caches", "_cpu_ratios", "_pods", "_pods_without_node", "_selected_pods", "_selectors", "affected_keys", "auto_keys", "by_key",
    )  # fmt: skip

    def __init__(self, caches: Caches) -> None:
        self.by_key: dict[str, ServiceState] = {}
        self.affected_keys: OrderedSet = {}
        self.auto_keys: OrderedSet = {}  # the keys in ``by_key`` of the Services whose topology mode is Auto
        self._cpu_ratios: dict[str, float] | None = None  # None if they must be computed again
        self._caches = caches
        self._selected_pods: dict[str, SelectedPod] = {}  # by key, the Pods that some Service selects
        self._selectors: SelectorIndex[str] = SelectorIndex()  # by Service key
        self._pods_without_node: dict[str, OrderedSet] = {}  # missing Node -> keys of the Pods bound to it
        self._pods = caches.informer("pods")
        for resource, handler in (("nodes", self.on_node), ("services", self.on_service), ("pods", self.on_pod), (SLICES, self.on_slice)):
            # With ``while_any``, Pod events are skipped as long as there is no Service with a selector.
            caches.informer(resource).add_keyed_handler(handler, while_any=self.by_key if resource == "pods" else None)
        caches.informer("nodes").add_keyed_handler(self.on_node_capacity, while_any=self.auto_keys)

    def _flag_event(self, resource: str) -> None:
        """Flag the current event if it affected a Service, so that the event handlers that read ``affected_keys`` run."""
        if self.affected_keys:
            self._caches.cached(resource).changed |= SERVICE_ENDPOINTS

    # -- Services --

    def on_service(self, key: str, old: Object | None, new: Object | None) -> None:
        """Handle a Service event. A change of its spec or its topology mode recomputes the endpoints of all its Pods."""
        self.affected_keys = {key: None}
        self._flag_event("services")
        old_state = self.by_key.get(key)
        is_auto = new is not None and has_auto_mode(new)
        has_same_mode = is_auto == (key in self.auto_keys)
        if old_state is not None and old is not None and new is not None and old_state.service["spec"] == new["spec"] and has_same_mode:
            old_state.service = new
            return
        self.auto_keys.pop(key, None)
        namespace = key.partition("/")[0]
        pods = {} if old_state is None else {**self._caches.selected("pods", namespace, old_state.selector)}
        if new is None or not new["spec"].get("selector") or new["spec"].get("type") == "ExternalName":
            self.by_key.pop(key, None)
            self._selectors.remove(key)
        else:
            state = self.by_key[key] = ServiceState(new)
            self._selectors.set(key, state.selector, (namespace,))
            if is_auto:
                self.auto_keys[key] = None
                self._cpu_ratios = None  # the nodes are not followed while there is no such Service
            slice_selector = from_labels({SERVICE_LABEL: new["metadata"]["name"], MANAGED_BY: MANAGER})
            for slice_key, slice_ in self._caches.selected(SLICES, namespace, slice_selector).items():
                state.update_slice(slice_key, slice_, exists=True)
            pods.update(self._caches.selected("pods", namespace, state.selector))
        for pod_key, pod in pods.items():
            self._refresh(pod_key, pod)

    # -- Pods --

    @reads_fields(  # the informer skips updates that change none of these fields
        "metadata.labels", "metadata.deletionTimestamp", "spec",
        "status.phase=Succeeded|Failed", "status.podIP", "status.podIPs", "status.conditions.Ready=True",
    )  # fmt: skip
    def on_pod(self, key: str, old: Object | None, new: Object | None) -> None:
        """Handle a Pod event. O(its Services) if a relevant field changed."""
        self.affected_keys = {}
        if new is None:
            self._remove_pod(key)
        else:
            self._update_pod(key, old, new)
        if self.affected_keys:
            self._pods.changed |= SERVICE_ENDPOINTS

    def _update_pod(self, key: str, old: Object | None, new: Object) -> None:
        if old is None or old["metadata"].get("labels") is not new["metadata"].get("labels"):
            self._refresh(key, new)
        elif key in self._selected_pods:
            services, old_fields = self._selected_pods[key]
            fields = endpoint_fields_of(new)
            if fields != old_fields or (fields is not None and old["spec"] is not new["spec"]):
                self._selected_pods[key] = (services, fields)
                self._set_endpoints(key, new, services, fields)

    def _refresh(self, key: str, pod: Object) -> None:
        """Find out which Services select a Pod, and bring all its endpoints up to date."""
        services = self._selectors.selecting(namespace_of(pod), labels_of(pod))
        had_fields = key in self._selected_pods and self._selected_pods[key][1] is not None
        self._remove_pod(key, keep=services)
        if services:
            fields = endpoint_fields_of(pod)
            self._selected_pods[key] = (services, fields)
            if fields is not None or had_fields:  # a new Pod has no address yet
                self._set_endpoints(key, pod, services, fields)

    def _remove_pod(self, key: str, keep: tuple[str, ...] = ()) -> None:
        """Remove a Pod's desired endpoints from its Services, except from those in ``keep``."""
        services, _ = self._selected_pods.pop(key, ((), None))
        for service in services:
            if service not in keep:
                self._set_endpoint(key, None, service, None)

    def _set_endpoints(self, key: str, pod: Object, services: tuple[str, ...], fields: EndpointFields | None) -> None:
        for service in services:
            self._set_endpoint(key, pod, service, fields)

    def _set_endpoint(self, key: str, pod: Object | None, service_key: str, fields: EndpointFields | None) -> None:
        """Set a Pod's desired endpoint in each IP family of a Service, or remove it if ``fields`` is None.

        A Pod whose node is missing has no endpoint, unless the Service sets ``publishNotReadyAddresses``.
        """
        state = self.by_key.get(service_key)
        if state is None:
            return
        node = None
        if fields is not None and pod is not None:
            node = self._caches.get("nodes", fields.node) if fields.node else None
            if node is None and fields.node and not state.service["spec"].get("publishNotReadyAddresses"):
                self._pods_without_node.setdefault(fields.node, {})[key] = None
                fields = None
        if fields is not None and not _are_valid(fields.addresses):
            state.has_valid_addresses = False
        for family in state.families.values():
            endpoint = None
            if fields is not None and pod is not None:
                endpoint = endpoint_of(state, pod, fields, node, family.type)
            if family.set_desired(key, endpoint):
                self.affected_keys[service_key] = None

    # -- Nodes and slices --

    @reads_fields("metadata.labels")
    def on_node(self, name: str, old: Object | None, new: Object | None) -> None:
        """Recompute the endpoints of a node's Pods when it is added, deleted or changes its zone."""
        self.affected_keys = {}
        waiting = self._pods_without_node.pop(name, None)
        if old is not None and new is not None and _zone_of(old) == _zone_of(new) and not waiting:
            return
        pod_keys = self._caches.derived(PodsByNode).on(name) if old is not None else (waiting or ())
        for key in pod_keys:
            pod = self._caches.get("pods", key)
            if pod is not None:
                self._refresh(key, pod)
        self._flag_event("nodes")

    @reads_fields("metadata.labels", "status.allocatable", "status.conditions.Ready=True")
    def on_node_capacity(self, name: str, old: Object | None, new: Object | None) -> None:
        """Mark the Services whose topology mode is Auto as affected, if a zone's CPU has changed."""
        if zone_and_cpu(old) == zone_and_cpu(new):
            return
        self._cpu_ratios = None
        has_affected_others = self._caches.cached("nodes").changed & SERVICE_ENDPOINTS  # in ``on_node``, which runs first
        self.affected_keys = (self.affected_keys if has_affected_others else {}) | self.auto_keys
        self._flag_event("nodes")

    def cpu_ratios(self) -> dict[str, float]:
        """Return each zone's fraction of the CPU, while there are ``auto_keys``. O(nodes) after a change of that."""
        if self._cpu_ratios is None:
            self._cpu_ratios = cpu_ratios(self._caches.list("nodes"))
        return self._cpu_ratios

    def on_slice(self, key: str, old: Object | None, new: Object | None) -> None:
        """Handle an event of a slice that the EndpointSlice controller manages."""
        self.affected_keys = {}
        old_key = service_key_of(old) if old is not None and is_managed(old) else None
        if old is not None and new is not None and labels_of(old) is labels_of(new):
            new_key = old_key
        else:
            new_key = service_key_of(new) if new is not None and is_managed(new) else None
        if old is not None and old_key is not None and old_key != new_key:
            self.affected_keys[old_key] = None
            if old_key in self.by_key:
                self.by_key[old_key].update_slice(key, old, exists=False)
        if new is not None and new_key is not None:
            self.affected_keys[new_key] = None
            if new_key in self.by_key:
                self.by_key[new_key].update_slice(key, new, exists=True)
        self._flag_event(SLICES)


@lru_cache(4096)
def _are_valid(addresses: tuple[str, ...]) -> bool:
    return not any(map(names.check_ip, addresses)) and not any(map(names.check_endpoint_ip, addresses))


def endpoint_of(state: ServiceState, pod: Object, fields: EndpointFields, node: Object | None, type_: str) -> Endpoint | None:
    """Build a Pod's endpoint for one IP family of a Service, or return None if the Pod has no address in that family."""
    addresses = [address for address in fields.addresses if (":" in address) == (type_ == "IPv6")]
    if not addresses:
        return None
    service = state.service
    spec, metadata = service["spec"], pod["metadata"]
    ready = bool(spec.get("publishNotReadyAddresses")) or (fields.ready and not fields.terminating)
    value: Object = {"addresses": addresses, "conditions": {"ready": ready, "serving": fields.ready, "terminating": fields.terminating}}
    if fields.hostname and fields.subdomain == service["metadata"]["name"]:
        value["hostname"] = fields.hostname
    value["targetRef"] = {"kind": "Pod", "namespace": metadata["namespace"], "name": metadata["name"], "uid": metadata["uid"]}
    if fields.node:
        value["nodeName"] = fields.node
    zone = _zone_of(node) if node is not None else ""
    if zone:
        value["zone"] = zone
    if ready and spec.get("trafficDistribution"):
        hints = _hints(service, fields.node, zone)
        if hints:
            value["hints"] = hints
    return Endpoint(ports_of(service, pod) if state.numbered_ports is None else state.numbered_ports, value)


def _hints(service: Object, node: str, zone: str) -> Object:
    """Return a ready endpoint's ``trafficDistribution`` hints: its zone, and also its node for PreferSameNode.

    The topology mode Auto has precedence. Its hints depend on all endpoints, so the EndpointSlice controller adds them.
    """
    if has_auto_mode(service):
        return {}
    hints: Object = {"forZones": [{"name": zone}]} if zone else {}
    if node and service["spec"]["trafficDistribution"] == "PreferSameNode":
        hints["forNodes"] = [{"name": node}]
    return hints


def _zone_of(node: Object) -> str:
    return labels_of(node).get(ZONE_LABEL, "")
