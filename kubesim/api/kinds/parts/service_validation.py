"""Validation of Services. Upstream: ValidateService and ValidateServiceUpdate in pkg/apis/core/validation/validation.go."""

from collections.abc import Sequence
from typing import Any

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import (
    check_endpoint_address,
    check_host_name,
    duplicate_errors,
    each_item_errors,
    enum_errors,
    enum_field_errors,
    nullable_field_errors,
    optional_field_errors,
    port_errors,
    required_syntax_errors,
    syntax_errors,
)
from kubesim.api.kinds.parts.copy_on_write import get_in
from kubesim.api.kinds.parts.metadata import metadata_errors
from kubesim.types import Object

TYPES = ("ClusterIP", "ExternalName", "LoadBalancer", "NodePort")
_NODE_PORT_TYPES = ("NodePort", "LoadBalancer")
_POLICIES = ("Cluster", "Local")  # the values of externalTrafficPolicy and internalTrafficPolicy
_DISTRIBUTIONS = ("PreferClose", "PreferSameZone", "PreferSameNode")
_FAMILY_POLICIES = ("PreferDualStack", "RequireDualStack", "SingleStack")
_PROTOCOLS = ("SCTP", "TCP", "UDP")
_IMMUTABLE_MESSAGE = "may not change once set"
_BALANCER_ONLY = "may only be used when `type` is 'LoadBalancer'"
_TOPOLOGY_MODE = "service.kubernetes.io/topology-mode"
_TOPOLOGY_HINTS = "service.kubernetes.io/topology-aware-hints"
AFFINITY_SECONDS_MAX = 86400
ADDRESSES_MAX = 2  # cluster IPs of a Service: one per IP family


def service_errors(service: Object) -> list[FieldError]:
    """Validate a Service in upstream's order. Invalid cluster IPs hide all other errors, because upstream allocates the IPs first."""
    spec = service.get("spec") or {}
    if errs := cluster_address_errors(spec):
        return errs
    errs = metadata_errors(service, check=names.check_dns_label)
    errs += topology_errors(service["metadata"].get("annotations") or {})
    if not spec.get("ports") and not _is_headless(spec) and spec.get("type") != "ExternalName":
        errs.append(field.required("spec.ports"))
    errs += _type_dependent_errors(spec)
    errs += _port_errors(spec)
    errs += names.label_errors(spec.get("selector"), "spec.selector")
    errs += _session_affinity_errors(spec)
    errs += each_item_errors(spec.get("externalIPs"), "spec.externalIPs", syntax_errors, check_endpoint_address)
    errs += enum_field_errors(spec, "spec", "type", TYPES, is_required=True)
    errs += _forbidden_or_duplicate_port_errors(spec)
    return errs + _load_balancer_errors(spec) + _traffic_policy_errors(spec)


def _is_headless(spec: Object) -> bool:
    """Return whether the primary cluster IP is "None"."""
    return spec.get("clusterIP") == "None" or (spec.get("clusterIPs") or [""])[0] == "None"


def topology_errors(annotations: Object) -> list[FieldError]:
    """Validate that the two annotations for routing by topology agree."""
    mode, hints = annotations.get(_TOPOLOGY_MODE), annotations.get(_TOPOLOGY_HINTS)
    if mode is None or hints is None or mode == hints:
        return []
    detail = f"must match annotations[{_TOPOLOGY_HINTS}] when both are specified"
    return [field.invalid(f"metadata.annotations[{_TOPOLOGY_MODE}]", mode, detail)]


def _type_dependent_errors(spec: Object) -> list[FieldError]:
    type_ = spec.get("type", "")
    if type_ in _NODE_PORT_TYPES and _is_headless(spec):
        return [field.invalid("spec.clusterIPs[0]", "None", f"may not be set to 'None' for {type_} services")]
    return _external_name_errors(spec) if type_ == "ExternalName" else []


def _external_name_errors(spec: Object) -> list[FieldError]:
    ip_fields = {"clusterIPs": spec.get("clusterIP") or spec.get("clusterIPs")}
    ip_fields |= {key: spec.get(key) for key in ("ipFamilies", "ipFamilyPolicy")}
    detail = "may not be set for ExternalName services"
    errs = [field.forbidden(f"spec.{key}", detail) for key, value in ip_fields.items() if value is not None]
    name = (spec.get("externalName") or "").removesuffix(".")
    return errs + required_syntax_errors(name, "spec.externalName", names.check_dns_subdomain)


def _port_errors(spec: Object) -> list[FieldError]:
    ports = spec.get("ports") or ()
    needs_names = len(ports) > 1
    seen: set[str] = set()
    return each_item_errors(ports, "spec.ports", _one_port_errors, needs_names, seen)


def _one_port_errors(port: Object, path: str, needs_name: bool, seen: set[str]) -> list[FieldError]:
    """Validate one port (validateServicePort). ``seen`` collects the names of the ports validated so far."""
    errs: list[FieldError] = []
    name = port.get("name") or ""
    number = port.get("port", 0)
    if needs_name and not name:
        errs.append(field.required(f"{path}.name"))
    elif name:
        errs += syntax_errors(name, f"{path}.name", names.check_dns_label)
        errs += duplicate_errors(name, f"{path}.name", seen)
    errs += syntax_errors(number, f"{path}.port", names.check_port_number)
    errs += enum_field_errors(port, path, "protocol", _PROTOCOLS, is_required=True)
    errs += port_errors(port.get("targetPort"), f"{path}.targetPort")
    return errs + nullable_field_errors(port, path, "appProtocol", names.check_qualified_name)


def _forbidden_or_duplicate_port_errors(spec: Object) -> list[FieldError]:
    """Return errors for node ports that the Service type does not allow, and for duplicate ports."""
    ports = spec.get("ports") or ()
    errs: list[FieldError] = []
    if spec.get("type") == "ClusterIP":
        detail = "may not be used when `type` is 'ClusterIP'"
        errs += [field.forbidden(f"spec.ports[{index}].nodePort", detail) for index, port in enumerate(ports) if port.get("nodePort")]
    seen: set[tuple[Any, Any]] = set()
    for index, port in enumerate(ports):
        node_port = port.get("nodePort")
        key = (port.get("protocol"), node_port)
        if node_port and key in seen:
            errs.append(field.duplicate(f"spec.ports[{index}].nodePort", node_port))
        seen.add(key)
    seen.clear()
    for index, port in enumerate(ports):
        key = (port.get("protocol"), port.get("port"))
        if key in seen:
            protocol, number = key
            # The message shows upstream's Go struct ServicePort, with only the protocol and the port set.
            error_value = {"Name": "", "Protocol": protocol, "AppProtocol": None, "Port": number, "TargetPort": 0, "NodePort": 0}
            errs.append(field.duplicate(f"spec.ports[{index}]", error_value))
        seen.add(key)
    return errs


def _session_affinity_errors(spec: Object) -> list[FieldError]:
    affinity, config = spec.get("sessionAffinity", ""), spec.get("sessionAffinityConfig")
    errs = enum_errors(affinity, "spec.sessionAffinity", ("ClientIP", "None"), is_required=True)
    at = "spec.sessionAffinityConfig"
    if affinity == "None" and config is not None:
        errs.append(field.forbidden(at, "must not be set when session affinity is None"))
    if affinity == "ClientIP":
        for path in ((), ("clientIP",), ("clientIP", "timeoutSeconds")):
            if get_in(config, *path) is None:
                return [*errs, field.required(".".join((at, *path)), "when session affinity type is ClientIP")]
        seconds: int = get_in(config, "clientIP", "timeoutSeconds")
        if not 0 < seconds <= AFFINITY_SECONDS_MAX:
            detail = f"must be greater than 0 and less than {AFFINITY_SECONDS_MAX}"
            errs.append(field.invalid(f"{at}.clientIP.timeoutSeconds", seconds, detail))
    return errs


def cluster_address_errors(spec: Object) -> list[FieldError]:
    """Validate the cluster IPs and IP families (ValidateServiceClusterIPsRelatedFields)."""
    if spec.get("type") == "ExternalName":
        return []
    at = "spec.clusterIPs"
    cluster_ip = spec.get("clusterIP")
    addresses: list[str] = spec.get("clusterIPs") or ([cluster_ip] if cluster_ip else [])
    families: Sequence[str] = spec.get("ipFamilies") or ()
    errs: list[FieldError] = []
    if cluster_ip and addresses[0] != cluster_ip:
        errs.append(field.invalid(at, addresses, "first value must match `clusterIP`"))
    if not cluster_ip and addresses:
        errs.append(field.invalid(at, addresses, "must be empty when `clusterIP` is not specified"))
    for index, family in enumerate(families):
        errs += enum_errors(family, f"spec.ipFamilies[{index}]", ("IPv4", "IPv6"))
        if family in families[:index]:
            errs.append(field.duplicate(f"spec.ipFamilies[{index}]", family))
    errs += enum_field_errors(spec, "spec", "ipFamilyPolicy", _FAMILY_POLICIES)
    malformed = _malformed_ip_errors(addresses, at)
    errs += malformed
    if len(addresses) > ADDRESSES_MAX:
        errs.append(field.invalid(at, addresses, f"may only hold up to {ADDRESSES_MAX} values"))
    if malformed:  # further errors would be misleading
        return errs
    family_count = len({":" in address for address in addresses})  # only IPv6 addresses have colons
    if len(addresses) > 1 and family_count < len(addresses):
        errs.append(field.invalid(at, addresses, "may specify no more than one IP for each IP family"))
    if _is_headless(spec):
        return errs
    for index, (address, family) in enumerate(zip(addresses, families)):
        if family in ("IPv4", "IPv6") and (":" in address) != (family == "IPv6"):
            errs.append(field.invalid(f"{at}[{index}]", address, f"expected an {family} value as indicated by `ipFamilies[{index}]`"))
    return errs


def _malformed_ip_errors(addresses: list[str], path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    for index, address in enumerate(addresses):
        if index == 0 and address == "None":
            if len(addresses) > 1:
                errs.append(field.invalid(path, addresses, "'None' must be the first and only value"))
            continue
        errs += syntax_errors(address, f"{path}[{index}]", names.check_ip)
    return errs


def _load_balancer_errors(spec: Object) -> list[FieldError]:
    """Validate the fields that only a LoadBalancer Service may set."""
    errs: list[FieldError] = []
    is_balancer = spec.get("type") == "LoadBalancer"
    if ranges := spec.get("loadBalancerSourceRanges"):
        if not is_balancer:
            errs.append(field.forbidden("spec.LoadBalancerSourceRanges", _BALANCER_ONLY))
        for index, text in enumerate(ranges):
            errs += syntax_errors(text.strip(), f"spec.LoadBalancerSourceRanges[{index}]", names.check_cidr)
    if spec.get("allocateLoadBalancerNodePorts") is not None and not is_balancer:
        errs.append(field.forbidden("spec.allocateLoadBalancerNodePorts", _BALANCER_ONLY))
    return errs + _load_balancer_class_errors(spec)


def _load_balancer_class_errors(spec: Object) -> list[FieldError]:
    name = spec.get("loadBalancerClass")
    at = "spec.loadBalancerClass"
    if name is None:
        return []
    if spec.get("type") != "LoadBalancer":
        return [field.forbidden(at, _BALANCER_ONLY)]
    return syntax_errors(name, at, names.check_qualified_name)


def is_exposed(spec: Object) -> bool:
    """Whether a Service can be reached from outside the cluster."""
    return spec.get("type") in _NODE_PORT_TYPES or (spec.get("type") == "ClusterIP" and bool(spec.get("externalIPs")))


def _traffic_policy_errors(spec: Object) -> list[FieldError]:
    errs: list[FieldError] = []
    external = spec.get("externalTrafficPolicy")
    if is_exposed(spec):
        errs += enum_errors(external, "spec.externalTrafficPolicy", _POLICIES, is_required=True)
    elif external:
        errs.append(field.invalid("spec.externalTrafficPolicy", external, "may only be set for externally-accessible services"))
    check_port = spec.get("healthCheckNodePort")
    if check_port and not is_health_checked(spec):
        detail = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'"
        errs.append(field.invalid("spec.healthCheckNodePort", check_port, detail))
    errs += enum_field_errors(spec, "spec", "internalTrafficPolicy", _POLICIES)
    return errs + enum_field_errors(spec, "spec", "trafficDistribution", _DISTRIBUTIONS)


def service_update_errors(new: Object, old: Object) -> Sequence[FieldError]:
    """Validate an update of a Service spec.

    The cluster IPs, IP families, ``loadBalancerClass`` and ``healthCheckNodePort`` are immutable while the Service's type uses them.
    """
    errs: list[FieldError] = []
    if "ExternalName" not in (new.get("type"), old.get("type")):
        was_headless, is_headless = _is_headless(old), _is_headless(new)
        if not (was_headless and is_headless):
            errs += _dual_stack_update_errors("clusterIPs", "clusterIP", new, old)
        if not was_headless and not is_headless:
            errs += _dual_stack_update_errors("ipFamilies", "ipFamily", new, old)
    if new.get("type") == old.get("type") == "LoadBalancer" and new.get("loadBalancerClass") != old.get("loadBalancerClass"):
        errs.append(field.invalid("spec.loadBalancerClass", new.get("loadBalancerClass"), _IMMUTABLE_MESSAGE))
    errs += _load_balancer_class_errors(new)
    if is_health_checked(new) and is_health_checked(old) and new.get("healthCheckNodePort") != old.get("healthCheckNodePort"):
        errs.append(field.forbidden("spec.healthCheckNodePort", "field is immutable"))
    return errs


def is_health_checked(spec: Object) -> bool:
    """Whether a Service has a ``healthCheckNodePort``."""
    return spec.get("type") == "LoadBalancer" and spec.get("externalTrafficPolicy") == "Local"


def _dual_stack_update_errors(name: str, singular: str, new: Object, old: Object) -> list[FieldError]:
    """Validate an update of the list ``name``, which is ``clusterIPs`` or ``ipFamilies``. ``singular`` names one entry in messages.

    A secondary entry may be added or removed, but the primary one is immutable.
    """
    after = new.get(name) or []
    before = old.get(name) or []
    at = f"spec.{name}"
    if len(after) == len(before):
        pairs = enumerate(zip(after, before))
        # The error of a cluster IP names its own index, but that of an IP family always names index 0.
        return [
            field.invalid(f"{at}[{i if singular == 'clusterIP' else 0}]", after, _IMMUTABLE_MESSAGE)
            for i, (new_value, old_value) in pairs
            if new_value != old_value
        ]
    if not after:
        return [field.invalid(f"{at}[0]", None, f"primary {singular} can not be unset")]
    errs: list[FieldError] = []
    if before and after[0] != before[0]:
        errs.append(field.invalid(f"{at}[0]", new.get("clusterIPs") or None, _IMMUTABLE_MESSAGE))
    if len(after) < len(before) and new.get("ipFamilyPolicy") != "SingleStack":
        detail = f"must be set to 'SingleStack' when releasing the secondary {singular}"
        errs.append(field.invalid("spec.ipFamilyPolicy", new.get("ipFamilyPolicy"), detail))
    return errs


def service_status_errors(service: Object) -> list[FieldError]:
    """Validate the load balancer IPs and hostnames, which only a LoadBalancer Service may have (ValidateLoadBalancerStatus)."""
    ingress = get_in(service, "status", "loadBalancer", "ingress") or ()
    at = "status.loadBalancer.ingress"
    errs: list[FieldError] = []
    if ingress and get_in(service, "spec", "type") != "LoadBalancer":
        return [field.forbidden(at, "may only be used when `spec.type` is 'LoadBalancer'")]
    for index, entry in enumerate(ingress):
        errs += optional_field_errors(entry, f"{at}[{index}]", "ip", names.check_ip)
        mode = entry.get("ipMode")
        if mode is None and entry.get("ip"):
            errs.append(field.required(f"{at}[{index}].ipMode", "must be specified when `ip` is set"))
        elif mode is not None and not entry.get("ip"):
            errs.append(field.forbidden(f"{at}[{index}].ipMode", "may not be specified when `ip` is not set"))
        elif mode is not None:
            errs += enum_errors(mode, f"{at}[{index}].ipMode", ("Proxy", "VIP"))
        errs += optional_field_errors(entry, f"{at}[{index}]", "hostname", check_host_name)
    return errs
