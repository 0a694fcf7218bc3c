"""Replace the masked IP addresses in a cluster dump, such as the ``***HIDDEN***`` of support bundles, with made-up valid ones.

Required fields that ``kubesim snapshot`` has redacted are replaced too. Scheduling depends on none of these.

A value counts as *masked* if it stands in an address field and is neither an IP address nor a CIDR. The tables below name the address
fields by dotted paths, which continue into each item of a list.
"""

from collections.abc import Callable, Iterator
from functools import lru_cache
from ipaddress import IPv4Network, ip_network
from typing import Any

import orjson

from kubesim.api.meta import key_of, without_field
from kubesim.api.names import is_plain_ipv4
from kubesim.apiserver.allocators import SERVICE_CIDR
from kubesim.snapshot.model import Snapshot
from kubesim.snapshot.redaction import PLACEHOLDER
from kubesim.types import Object

REPLACEMENT_CIDR = "198.18.0.0/15"  # reserved for benchmarks
LAST_ADDRESS = "198.19.255.254"  # of that range
POD_SPEC_ADDRESS_PATHS = ("hostAliases.ip", "dnsConfig.nameservers", "containers.ports.hostIP")
SLICES = "endpointslices.discovery.k8s.io"
ADDRESS_PATHS = {
    "nodes": ("status.addresses.address",),
    "pods": ("status.podIP", "status.hostIP", *(f"spec.{path}" for path in POD_SPEC_ADDRESS_PATHS)),
    "services": ("spec.externalIPs", "spec.loadBalancerIP", "status.loadBalancer.ingress.ip"),
    "endpoints": ("subsets.addresses.ip", "subsets.notReadyAddresses.ip"),
    SLICES: ("endpoints.addresses",),
    **dict.fromkeys(
        ("deployments.apps", "replicasets.apps", "statefulsets.apps", "daemonsets.apps", "jobs.batch", "replicationcontrollers"),
        tuple(f"spec.template.spec.{path}" for path in POD_SPEC_ADDRESS_PATHS),
    ),
}
# Fields that are left out if masked: the simulation fills them in, or does without.
DROPPED_PATHS = {
    "nodes": ("spec.podCIDR", "spec.podCIDRs"),
    "pods": ("status.podIPs", "status.hostIPs"),
    "services": ("spec.loadBalancerSourceRanges",),
}
# Up to 0.6.0, ``kubesim snapshot`` redacted the verbs and URLs of rules, which made their objects invalid. Each entry is (resource, the
# redacted JSON, valid JSON to replace it with). A ClusterRole's rule needs a target, and the mandatory FlowSchemas need wildcards.
REDACTED_RULES = (
    ("clusterroles.rbac.authorization.k8s.io", b'{"verbs":["redacted"]}', b'{"verbs":["redacted"],"nonResourceURLs":["/redacted"]}'),
    ("flowschemas.flowcontrol.apiserver.k8s.io", b'["redacted"]', b'["*"]'),
)


def unmask(snapshot: Snapshot) -> None:
    """Give every object valid addresses."""
    _fill_redacted(snapshot)
    unused_addresses = map(str, IPv4Network(REPLACEMENT_CIDR).hosts())
    changed = []
    for resource in ADDRESS_PATHS:
        for original in snapshot.all(resource):
            obj = _unmasked(original, resource, unused_addresses)
            if obj is not original:
                snapshot.put(resource, obj)
                changed.append(obj)
    changed += _unmask_services(snapshot)
    snapshot.warn("masked IP addresses are replaced by made-up ones", map(key_of, changed), minor=True)


def _unmasked(obj: Object, resource: str, unused_addresses: Iterator[str]) -> Object:
    """Return an object with its masked addresses replaced or dropped, or the same object if it has none."""
    for path in ADDRESS_PATHS[resource]:
        if path.endswith(POD_SPEC_ADDRESS_PATHS):  # always the same address, so that a template still equals its revisions and Pods
            obj = _replace_masked(obj, path.split("."), lambda: LAST_ADDRESS)
        else:  # a new address each time, until the range is used up
            obj = _replace_masked(obj, path.split("."), lambda: next(unused_addresses, LAST_ADDRESS))
    for path in DROPPED_PATHS.get(resource, ()):
        obj = _without_masked(obj, *path.split("."))
    return obj


def _fill_redacted(snapshot: Snapshot) -> None:
    """Repair the EndpointSlices, ClusterRoles and FlowSchemas that redaction has made invalid, so that they can be updated.

    The made-up values grant a role no further right.
    """
    for obj in snapshot.all(SLICES):
        addresses = [each.get("addresses") for each in obj.get("endpoints") or ()]
        if obj.get("addressType") == PLACEHOLDER or [PLACEHOLDER] in addresses:
            snapshot.put(SLICES, obj | {"addressType": "IPv4"})  # like the made-up addresses
    for resource, old, new in REDACTED_RULES:
        for obj in snapshot.all(resource):
            text = orjson.dumps(obj)
            if old in text:
                snapshot.put(resource, orjson.loads(text.replace(old, new)))


@lru_cache(1024)
def is_masked(text: str) -> bool:
    """Whether the value of an address field is neither an IP address nor a CIDR."""
    if not text or is_plain_ipv4(text):
        return False
    try:
        ip_network(text, strict=False)
    except ValueError:
        return True
    return False


def _replace_masked(value: Any, path: list[str], make: Callable[[], str]) -> Any:
    """Return ``value`` with each masked address at ``path`` replaced by ``make()``, or the same object if there is none.

    The path continues into each item of a list.
    """
    if isinstance(value, list):
        items = [_replace_masked(item, path, make) for item in value]
        return value if items == value else items
    if not path:
        return make() if is_masked(value) else value
    if not value.get(path[0]):
        return value
    # Some address fields hold a host name by design, which must not be taken for a mask: in a Node, and in an EndpointSlice of FQDNs.
    is_node_name = path == ["address"] and not value.get("type", "").endswith("IP")  # as the types Hostname and InternalDNS
    if is_node_name or value.get("addressType") == "FQDN":
        return value
    part = _replace_masked(value[path[0]], path[1:], make)
    return value if part is value[path[0]] else {**value, path[0]: part}


def _without_masked(obj: Object, section: str, field: str) -> Object:
    """Return ``obj`` without ``obj[section][field]`` if that has a masked address. The field is a string, or a list of addresses."""
    value = obj.get(section, {}).get(field) or ""
    entries = [value] if isinstance(value, str) else value
    addresses = [each if isinstance(each, str) else each.get("ip", "") for each in entries]
    if not any(map(is_masked, addresses)):
        return obj
    return without_field(obj, (section, field))


def _unmask_services(snapshot: Snapshot) -> Iterator[Object]:
    """Drop masked ServiceCIDRs and IPAddresses. Give each Service with a masked cluster IP a free IPv4 address, and yield it."""
    service_cidrs = snapshot.objects.get("servicecidrs.networking.k8s.io", {})
    addresses = snapshot.objects.get("ipaddresses.networking.k8s.io", {})
    for key, service_cidr in list(service_cidrs.items()):
        ranges = service_cidr.get("spec", {}).get("cidrs")
        if not ranges or any(map(is_masked, ranges)):
            del service_cidrs[key]
    for key in list(filter(is_masked, addresses)):
        del addresses[key]
    # The Service default/kubernetes comes first, so that it gets the first address of the range.
    services = sorted(snapshot.all("services"), key=lambda service: key_of(service) != "default/kubernetes")
    ipv4_cidrs = [cidr for each in service_cidrs.values() for cidr in each["spec"]["cidrs"] if ":" not in cidr]
    taken = {ip for service in services for ip in _cluster_ips(service)}
    free = (ip for ip in map(str, IPv4Network(ipv4_cidrs[0] if ipv4_cidrs else SERVICE_CIDR).hosts()) if ip not in taken)
    for service in services:
        if any(map(is_masked, _cluster_ips(service))):
            ip = next(free, "None")  # headless, if no address is left
            single_stack_fields = {"clusterIP": ip, "clusterIPs": [ip], "ipFamilies": ["IPv4"], "ipFamilyPolicy": "SingleStack"}
            snapshot.put("services", {**service, "spec": service["spec"] | single_stack_fields})
            yield service


def _cluster_ips(service: Object) -> Iterator[str]:
    spec = service["spec"]
    return (ip for ip in (spec.get("clusterIP", ""), *spec.get("clusterIPs", ())) if ip != "None")
