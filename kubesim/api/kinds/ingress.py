"""The Ingress kind: its validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/networking/validation/validation.go, pkg/registry/networking/ingress/strategy.go.
"""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import METADATA_FIRST, Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell, load_balancer_addresses
from kubesim.api.kinds.parts.checks import (
    check_host_name,
    each_item_errors,
    enum_errors,
    items_with_paths,
    missing_fields_errors,
    nullable_field_errors,
    optional_field_errors,
    present_field_errors,
    required_field_errors,
    syntax_errors,
)
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, keep_all_but_status, keep_status, without_status
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.types import Object

CLASS_ANNOTATION = "kubernetes.io/ingress.class"
HOSTS_SHOWN_MAX = 3
PATH_TYPES = ("Exact", "ImplementationSpecific", "Prefix")
_BAD_SEQUENCES = ("//", "/./", "/../", "%2f", "%2F")
_BAD_SUFFIXES = ("/..", "/.")
NO_RULES = "either `defaultBackend` or `rules` must be specified"


def _validate(ingress: Object) -> Sequence[FieldError]:
    spec = ingress.get("spec") or {}
    errs = metadata_errors(ingress)
    if not spec.get("rules") and spec.get("defaultBackend") is None:
        errs.append(field.invalid("spec", spec.get("rules") or None, NO_RULES))
    errs += present_field_errors(spec, "spec", "defaultBackend", _backend_errors)
    errs += each_item_errors(spec.get("rules"), "spec.rules", _rule_errors)
    errs += each_item_errors(spec.get("tls"), "spec.tls", _tls_errors)
    return errs + nullable_field_errors(spec, "spec", "ingressClassName", names.check_dns_subdomain)


def _validate_create(ingress: Object) -> Sequence[FieldError]:
    """Validate that the legacy ingress class annotation and ``ingressClassName`` agree, if both are set."""
    annotation = (ingress["metadata"].get("annotations") or {}).get(CLASS_ANNOTATION)
    class_name = get_in(ingress, "spec", "ingressClassName")
    if annotation is None or class_name is None or annotation == class_name:
        return []
    return [field.invalid(f"annotations.{CLASS_ANNOTATION}", annotation, "must match `ingressClassName` when both are specified")]


def _host_errors(host: str, path: str) -> list[FieldError]:
    if "*" in host:
        return syntax_errors(host, path, names.check_wildcard_subdomain)
    return syntax_errors(host, path, names.check_dns_subdomain)


def _rule_errors(rule: Object, path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    if host := rule.get("host"):
        if names.is_ip(host):
            errs.append(field.invalid(f"{path}.host", host, "must be a DNS name, not an IP address"))
        errs += _host_errors(host, f"{path}.host")
    http = rule.get("http")
    if http is None:
        return errs
    errs += missing_fields_errors(http, f"{path}.http", "paths")
    return errs + each_item_errors(http.get("paths"), f"{path}.http.paths", _path_errors)


def _path_errors(item: Object, path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    path_type, text = item.get("pathType"), item.get("path", "")
    if path_type is None:
        return [field.required(f"{path}.pathType", "pathType must be specified")]
    if path_type in ("Exact", "Prefix"):
        if not text.startswith("/"):
            errs.append(field.invalid(f"{path}.path", text, "must be an absolute path"))
        if text:
            errs += [field.invalid(f"{path}.path", text, f"must not contain '{bad}'") for bad in _BAD_SEQUENCES if bad in text]
            errs += [field.invalid(f"{path}.path", text, f"cannot end with '{bad}'") for bad in _BAD_SUFFIXES if text.endswith(bad)]
    elif path_type == "ImplementationSpecific":
        if text and not text.startswith("/"):
            errs.append(field.invalid(f"{path}.path", text, "must be an absolute path"))
    else:
        errs += enum_errors(path_type, f"{path}.pathType", PATH_TYPES)
    return errs + _backend_errors(item.get("backend") or {}, f"{path}.backend")


def _backend_errors(backend: Object, path: str) -> list[FieldError]:
    service, resource = backend.get("service"), backend.get("resource")
    if service is not None and resource is not None:
        return [field.invalid(path, "", "cannot set both resource and service backends")]
    if resource is not None:
        return _reference_errors(resource, f"{path}.resource")
    if service is None:
        return [field.invalid(path, "", "resource or service backend is required")]
    errs = required_field_errors(service, f"{path}.service", "name", names.check_dns_label)
    port = service.get("port") or {}
    if port.get("name") and port.get("number"):
        errs.append(field.invalid(path, "", "cannot set both port name & port number"))
    elif port.get("name"):
        errs += syntax_errors(port["name"], f"{path}.service.port.name", names.check_port_name)
    elif port.get("number"):
        errs += syntax_errors(port["number"], f"{path}.service.port.number", names.check_port_number)
    else:
        errs.append(field.required(path, "port name or number is required"))
    return errs


def _reference_errors(reference: Object, path: str) -> list[FieldError]:
    errs = nullable_field_errors(reference, path, "apiGroup", names.check_dns_subdomain)
    for name in ("kind", "name"):
        errs += required_field_errors(reference, path, name, names.check_path_segment)
    return errs


def _tls_errors(tls: Object, path: str) -> list[FieldError]:
    errs = each_item_errors(tls.get("hosts"), f"{path}.hosts", _host_errors)
    return errs + optional_field_errors(tls, path, "secretName", names.check_dns_subdomain)


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    errs = list(metadata_update_errors(new, old))
    for entry, path in items_with_paths(get_in(new, "status", "loadBalancer", "ingress"), "status.loadBalancer.ingress"):
        errs += optional_field_errors(entry, path, "ip", names.check_ip)
        errs += optional_field_errors(entry, path, "hostname", check_host_name)
    return errs


def _hosts_cell(ingress: Object, now_ns: int) -> str:
    """Format the first three hosts and a count of the remaining rules, including those without a host."""
    rules = get_in(ingress, "spec", "rules") or ()
    indexes_with_host = [index for index, rule in enumerate(rules) if rule.get("host")][:HOSTS_SHOWN_MAX]
    if not indexes_with_host:
        return "*"
    has_more = len(indexes_with_host) == HOSTS_SHOWN_MAX and indexes_with_host[-1] + 1 < len(rules)
    hosts = ",".join(rules[index]["host"] for index in indexes_with_host)
    return f"{hosts} + {len(rules) - HOSTS_SHOWN_MAX} more..." if has_more else hosts


def _address_cell(ingress: Object, now_ns: int) -> str:
    return ",".join(load_balancer_addresses(ingress))


def _ports_cell(ingress: Object, now_ns: int) -> str:
    return "80, 443" if get_in(ingress, "spec", "tls") else "80"


STRATEGY = Strategy(
    update_error_order=METADATA_FIRST,
    prepare_create=without_status,
    prepare_update=keep_status,
    prepare_status=keep_all_but_status,
    validate=_validate,
    validate_create=_validate_create,
    validate_status=_validate_status,
    columns=(
        NAME,
        Column("Class", field_cell("spec", "ingressClassName", missing="<none>")),
        Column("Hosts", _hosts_cell),
        Column("Address", _address_cell),
        Column("Ports", _ports_cell),
        AGE,
    ),
)
