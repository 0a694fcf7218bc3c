"""The EndpointSlice kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/discovery/validation/validation.go, pkg/apis/discovery/v1/defaults.go.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Strategy
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.checks import (
    check_endpoint_address,
    duplicate_errors,
    enum_errors,
    items_with_paths,
    nullable_field_errors,
    syntax_errors,
)
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import map_field_items, with_item_defaults, without_key
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
from kubesim.api.memo import IdentityMemo
from kubesim.api.meta import generation_of, with_metadata
from kubesim.types import Object

ADDRESS_TYPES = ("FQDN", "IPv4", "IPv6")
ENDPOINTS_MAX = 1000
ADDRESSES_MAX = 100
PORTS_MAX = 20000
VALIDATION_CACHE_SIZE = 32_768
_ITEMS_SHOWN_MAX = 3  # ports or addresses in one ``kubectl get`` cell
HINTS_MAX = 8
_PROTOCOLS = ("SCTP", "TCP", "UDP")
_PORT_DEFAULTS = {"name": "", "protocol": "TCP"}
_ENDPOINT_DEFAULTS: Object = {"conditions": {}}


def _default(endpoint_slice: Object) -> Object:
    defaulted = with_item_defaults(endpoint_slice, "ports", _PORT_DEFAULTS)
    defaulted = with_item_defaults(defaulted, "endpoints", _ENDPOINT_DEFAULTS)
    missing = {name: None for name in ("endpoints", "ports") if name not in defaulted}  # upstream serializes these even when they are null
    return {**defaulted, **missing} if missing else defaulted


def _drop_deprecated_topology(endpoint_slice: Object) -> Object:
    """Drop the deprecated v1beta1 topology from v1 writes (upstream's dropTopologyOnV1)."""
    return map_field_items(endpoint_slice, "endpoints", lambda endpoint: without_key(endpoint, "deprecatedTopology"))


def _prepare_update(new: Object, old: Object) -> Object:
    prepared = _drop_deprecated_topology(new)
    # Upstream compares the slices before it drops the topology.
    return prepared if prepared is new else with_metadata(prepared, generation=generation_of(old) + 1)


def _endpoint_errors(endpoint: Object, address_type: str, path: str, old_addresses: Sequence[Any]) -> list[FieldError]:
    """Validate an endpoint. ``old_addresses`` has the address list of each endpoint before an update; such a list is not checked again."""
    errs: list[FieldError] = []
    addresses = endpoint.get("addresses") or ()
    if not addresses:
        errs.append(field.required(f"{path}.addresses", "must contain at least 1 address"))
    elif len(addresses) > ADDRESSES_MAX:
        errs.append(field.too_many(f"{path}.addresses", len(addresses), ADDRESSES_MAX))
    addresses_to_check = () if addresses in old_addresses else addresses
    for address, at in items_with_paths(addresses_to_check, f"{path}.addresses"):
        if address_type == "FQDN":
            errs += _domain_errors(address, at)
        elif address_type in ADDRESS_TYPES:
            if names.is_ip(address) and (":" in address) != (address_type == "IPv6"):
                errs.append(field.invalid(at, address, f"must be an {address_type} address"))
            else:
                errs += syntax_errors(address, at, check_endpoint_address)
    errs += nullable_field_errors(endpoint, path, "hostname", names.check_dns_label)
    errs += nullable_field_errors(endpoint, path, "nodeName", names.check_dns_subdomain)
    return errs + _hint_errors(endpoint["hints"], f"{path}.hints") if "hints" in endpoint else errs


def _hint_errors(hints: Object, path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    for key, check in (("forZones", names.check_label_value), ("forNodes", names.check_dns_subdomain)):
        hinted = [hint.get("name", "") for hint in hints.get(key) or ()]
        if len(hinted) > HINTS_MAX:
            return [*errs, field.too_many(f"{path}.{key}", len(hinted), HINTS_MAX)]
        for index, name in enumerate(hinted):
            at = f"{path}.{key}[{index}].name"
            if name in hinted[:index]:
                errs.append(field.duplicate(at, name))
            errs += syntax_errors(name, at, check)
    return errs


# One validator per address type, which caches its results by the endpoint's identity, because an update usually changes only one endpoint.
_cached_endpoint_errors = {
    type_: IdentityMemo(partial(_endpoint_errors, address_type=type_, path="", old_addresses=()), VALIDATION_CACHE_SIZE)
    for type_ in ADDRESS_TYPES
}


def _domain_errors(name: str, path: str) -> list[FieldError]:
    """Validate a domain name of at least two segments (IsFullyQualifiedDomainName)."""
    if not name:
        return [field.required(path)]
    name = name.removesuffix(".")
    if messages := names.check_dns_subdomain(name):
        return [field.invalid(path, name, ",".join(messages))]
    return [] if "." in name else [field.invalid(path, name, "should be a domain with at least two segments separated by dots")]


def _port_errors(ports: Sequence[Object]) -> list[FieldError]:
    if len(ports) > PORTS_MAX:
        return [field.too_many("ports", len(ports), PORTS_MAX)]
    errs: list[FieldError] = []
    seen: set[str] = set()
    for port, at in items_with_paths(ports, "ports"):
        name = port.get("name") or ""
        if name:
            errs += syntax_errors(name, f"{at}.name", names.check_dns_label)
        errs += duplicate_errors(name, f"{at}.name", seen)
        if port.get("protocol") not in _PROTOCOLS:
            errs.append(field.not_supported(f"{at}.protocol", port.get("protocol"), _PROTOCOLS))
        errs += nullable_field_errors(port, at, "appProtocol", names.check_qualified_name)
    return errs


def _body_errors(endpoint_slice: Object, old: Object | None = None) -> list[FieldError]:
    """Validate everything but the metadata. On an update, ``old`` is the stored slice, whose addresses are not checked again."""
    address_type = endpoint_slice.get("addressType", "")
    errs = enum_errors(address_type, "addressType", ADDRESS_TYPES, is_required=True)
    endpoints = endpoint_slice.get("endpoints") or ()
    if len(endpoints) > ENDPOINTS_MAX:
        errs.append(field.too_many("endpoints", len(endpoints), ENDPOINTS_MAX))
    elif address_type not in ADDRESS_TYPES or any(map(_cached_endpoint_errors[address_type], endpoints)):
        # The cached errors have no field paths, so validate again to report them.
        old_addresses = [endpoint.get("addresses") for endpoint in (old or {}).get("endpoints") or ()]
        for index, endpoint in enumerate(endpoints):
            errs += _endpoint_errors(endpoint, address_type, f"endpoints[{index}]", old_addresses)
    return errs + _port_errors(endpoint_slice.get("ports") or ())


def _validate(endpoint_slice: Object) -> Sequence[FieldError]:
    return metadata_errors(endpoint_slice) + _body_errors(endpoint_slice)


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old) + _body_errors(new, old)
    return errs + immutable_errors(new.get("addressType"), old.get("addressType"), "addressType")


def _ports_cell(endpoint_slice: Object, now_ns: int) -> str:
    return _abbreviated_list([str(port.get("port") or port.get("name", "*")) for port in endpoint_slice.get("ports") or ()])


def _abbreviated_list(texts: list[str]) -> str:
    more = f" + {len(texts) - _ITEMS_SHOWN_MAX} more..." if len(texts) > _ITEMS_SHOWN_MAX else ""
    return (",".join(texts[:_ITEMS_SHOWN_MAX]) + more) or "<unset>"


def _endpoints_cell(endpoint_slice: Object, now_ns: int) -> str:
    return _abbreviated_list([address for endpoint in endpoint_slice.get("endpoints") or () for address in endpoint["addresses"]])


STRATEGY = Strategy(
    # The groups of validation errors that a rejected update reports, in upstream's order.
    update_error_order=(ErrorGroup.INVALID_METADATA, ErrorGroup.CHANGED_FIELDS),
    default=_default,
    prepare_create=_drop_deprecated_topology,
    prepare_update=_prepare_update,
    validate=_validate,
    validate_update=_validate_update,
    columns=(
        NAME,
        Column("AddressType", field_cell("addressType")),
        Column("Ports", _ports_cell),
        Column("Endpoints", _endpoints_cell),
        AGE,
    ),
)
