"""The Service kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

The apiserver allocates cluster IPs and node ports separately.

Upstream: pkg/apis/core/v1/defaults.go, ValidateService in pkg/apis/core/validation/validation.go, pkg/registry/core/service/strategy.go.
"""

from collections.abc import Sequence
from dataclasses import replace

from kubesim.api import names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Strategy
from kubesim.api.kinds.parts.cells import field_cell, load_balancer_addresses, text_cell
from kubesim.api.kinds.parts.checks import syntax_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import (
    get_in,
    keep_all_but_status,
    keep_status,
    map_field,
    map_field_items,
    map_spec,
    text_at,
    with_defaults,
    without_key,
)
from kubesim.api.kinds.parts.metadata import metadata_update_errors
from kubesim.api.kinds.parts.service_validation import (
    cluster_address_errors,
    service_errors,
    service_status_errors,
    service_update_errors,
    topology_errors,
)
from kubesim.api.kinds.parts.table import NONE, labels_text
from kubesim.api.kinds.parts.validation import tolerating
from kubesim.api.release import Release
from kubesim.types import Object

CLUSTER_IP = "ClusterIP"
NODE_PORT = "NodePort"
LOAD_BALANCER = "LoadBalancer"
EXTERNAL_NAME = "ExternalName"
_DEFAULT_AFFINITY_SECONDS = 10800


def _default_port(port: Object) -> Object:
    defaulted = with_defaults(port, {"protocol": "TCP"})
    return defaulted if defaulted.get("targetPort") not in (None, "", 0) else {**defaulted, "targetPort": defaulted.get("port", 0)}


def _default_spec(spec: Object) -> Object:
    defaulted = with_defaults(spec, {"type": CLUSTER_IP, "sessionAffinity": "None"})
    defaulted = map_field_items(defaulted, "ports", _default_port)
    if defaulted["sessionAffinity"] == "None":
        defaulted = without_key(defaulted, "sessionAffinityConfig")
    elif defaulted["sessionAffinity"] == "ClientIP" and get_in(defaulted, "sessionAffinityConfig", "clientIP", "timeoutSeconds") is None:
        defaulted = {**defaulted, "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": _DEFAULT_AFFINITY_SECONDS}}}
    if defaulted["type"] in (NODE_PORT, LOAD_BALANCER) or (defaulted["type"] == CLUSTER_IP and defaulted.get("externalIPs")):
        defaulted = with_defaults(defaulted, {"externalTrafficPolicy": "Cluster"})
    if defaulted["type"] in (NODE_PORT, LOAD_BALANCER, CLUSTER_IP):
        defaulted = with_defaults(defaulted, {"internalTrafficPolicy": "Cluster"})
    elif defaulted.get("internalTrafficPolicy") in ("Cluster", "Local"):  # an invalid one stays, for validation to refuse
        defaulted = without_key(defaulted, "internalTrafficPolicy")
    if defaulted["type"] == LOAD_BALANCER:
        defaulted = with_defaults(defaulted, {"allocateLoadBalancerNodePorts": True})
    return defaulted


def _default(service: Object) -> Object:
    defaulted = map_spec(service, _default_spec)
    if get_in(defaulted, "spec", "type") != LOAD_BALANCER or not get_in(defaulted, "status", "loadBalancer", "ingress"):
        return defaulted
    return map_field(defaulted, "status", lambda status: map_field(status, "loadBalancer", _default_load_balancer))


def _default_load_balancer(balancer: Object) -> Object:
    return map_field_items(balancer, "ingress", _default_ingress)


def _default_ingress(ingress: Object) -> Object:
    return with_defaults(ingress, {"ipMode": "VIP"}) if ingress.get("ip") else ingress


def _prepare_create(service: Object) -> Object:
    return {**service, "status": {"loadBalancer": {}}}


def _ports_cell(service: Object, now_ns: int) -> str:
    texts = []
    for port in get_in(service, "spec", "ports") or ():
        node_port_suffix = f":{port['nodePort']}" if port.get("nodePort") else ""
        texts.append(f"{port['port']}{node_port_suffix}/{port.get('protocol', 'TCP')}")
    return ",".join(texts) or NONE


def _external_ip_cell(service: Object, now_ns: int) -> str:
    spec = service["spec"]
    if spec.get("type") == EXTERNAL_NAME:
        name: str = spec.get("externalName") or ""
        return name
    external = ",".join(spec.get("externalIPs") or ())
    if spec.get("type") == LOAD_BALANCER:
        return ",".join(filter(None, (*load_balancer_addresses(service), external))) or "<pending>"
    return external or NONE


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    # If the cluster IPs are invalid, upstream reports only that. Those errors come from ``service_errors``.
    if cluster_address_errors(new["spec"]):
        return ()
    errs = metadata_update_errors(new, old) + topology_errors(new["metadata"].get("annotations") or {})
    return [*errs, *service_update_errors(new["spec"], old["spec"])]


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    return [*metadata_update_errors(new, old), *service_status_errors(new)]


STRATEGY = Strategy(
    # The groups of validation errors that a rejected update reports, in upstream's order.
    update_error_order=(ErrorGroup.CHANGED_METADATA, ErrorGroup.CHANGED_FIELDS, ErrorGroup.INVALID_FIELDS),
    default=_default,
    prepare_create=_prepare_create,
    prepare_update=keep_status,
    prepare_status=keep_all_but_status,
    validate=service_errors,
    validate_update=_validate_update,
    validate_status=_validate_status,
    columns=(
        NAME,
        Column("Type", field_cell("spec", "type")),
        Column("Cluster-IP", text_cell("spec", "clusterIP")),
        Column("External-IP", _external_ip_cell),
        Column("Port(s)", _ports_cell),
        AGE,
        Column("Selector", lambda service, now_ns: labels_text(service["spec"].get("selector")), priority=1),
    ),
    selectable_fields={"spec.clusterIP": text_at("spec", "clusterIP"), "spec.type": text_at("spec", "type")},
    has_generation=False,
    allow_create_on_update=True,
)


def _old_name_errors(service: Object) -> Sequence[FieldError]:
    name = service["metadata"]["name"]
    return syntax_errors(name, "metadata.name", names.check_dns_1035_label) if name[:1].isdigit() else ()


def strategy_in(release: Release) -> Strategy:
    strategy = STRATEGY if release.allows("RelaxedServiceNameValidation") else replace(STRATEGY, validate_create=_old_name_errors)
    return strategy if release.has("StrictIPCIDRValidation") else tolerating(strategy, names.HOST_BITS_MESSAGE)
