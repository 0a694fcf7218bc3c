"""The Endpoints kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Endpoints is the predecessor of EndpointSlice.

Upstream: pkg/apis/core/v1/defaults.go, ValidateEndpoints.
"""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Strategy
from kubesim.api.kinds.parts.checks import (
    check_endpoint_address,
    each_item_errors,
    enum_field_errors,
    items_with_paths,
    nullable_field_errors,
    optional_field_errors,
    syntax_errors,
)
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import map_field_items, with_item_defaults
from kubesim.api.kinds.parts.metadata import metadata_errors
from kubesim.api.kinds.parts.table import NONE
from kubesim.api.memo import IdentityMemo
from kubesim.types import Object

ADDRESSES_SHOWN_MAX = 3
VALIDATION_CACHE_SIZE = 32_768


def _default(endpoints: Object) -> Object:
    return map_field_items(endpoints, "subsets", lambda subset: with_item_defaults(subset, "ports", {"protocol": "TCP"}))


def _validate(endpoints: Object) -> Sequence[FieldError]:
    errs = metadata_errors(endpoints)
    for subset, subset_path in items_with_paths(endpoints.get("subsets"), "subsets"):
        if not subset.get("addresses") and not subset.get("notReadyAddresses"):
            errs.append(field.required(subset_path, "must specify `addresses` or `notReadyAddresses`"))
        for list_name in ("addresses", "notReadyAddresses"):
            addresses = subset.get(list_name) or ()
            if all(map(_is_address_valid, addresses)):
                continue
            errs += each_item_errors(addresses, f"{subset_path}.{list_name}", _address_errors)
        for position, port in enumerate(subset.get("ports") or ()):
            errs += _port_errors(port, len(subset["ports"]) > 1, f"{subset_path}.ports[{position}]")
    return errs


def _address_errors(address: Object, path: str) -> list[FieldError]:
    ip = address.get("ip", "")
    errs = syntax_errors(ip, f"{path}.ip", check_endpoint_address)
    errs += optional_field_errors(address, path, "hostname", names.check_dns_label)
    return errs + nullable_field_errors(address, path, "nodeName", names.check_dns_subdomain)


# Cached by identity: an update usually changes only one address.
_is_address_valid: IdentityMemo[bool] = IdentityMemo(lambda address: not _address_errors(address, ""), VALIDATION_CACHE_SIZE)


def _port_errors(port: Object, needs_name: bool, path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    if port.get("name"):
        errs += syntax_errors(port["name"], f"{path}.name", names.check_dns_label)
    elif needs_name:
        errs.append(field.required(f"{path}.name"))
    number = port.get("port", 0)
    errs += syntax_errors(number, f"{path}.port", names.check_port_number)
    errs += enum_field_errors(port, path, "protocol", ("SCTP", "TCP", "UDP"), is_required=True)
    return errs + nullable_field_errors(port, path, "appProtocol", names.check_qualified_name)


def _endpoints_cell(endpoints: Object, now_ns: int) -> str:
    """Return the ENDPOINTS column of ``kubectl get``: the first few combinations of a ready address and a port."""
    targets: list[str] = []
    for subset in endpoints.get("subsets") or ():
        ports = subset.get("ports") or ()
        addresses = [address["ip"] for address in subset.get("addresses") or ()]
        hosts = [f"[{ip}]" if ":" in ip else ip for ip in addresses]
        targets += [f"{host}:{port['port']}" for port in ports for host in hosts] if ports else addresses
    if not endpoints.get("subsets"):
        return NONE  # the text "<none>"
    return ",".join(targets[:ADDRESSES_SHOWN_MAX]) + (
        f" + {len(targets) - ADDRESSES_SHOWN_MAX} more..." if len(targets) > ADDRESSES_SHOWN_MAX else ""
    )


STRATEGY = Strategy(
    # The groups of errors that upstream reports for an invalid update, in its order.
    update_error_order=(ErrorGroup.CHANGED_METADATA, ErrorGroup.INVALID_METADATA, ErrorGroup.INVALID_FIELDS),
    default=_default,
    validate=_validate,
    columns=(NAME, Column("Endpoints", _endpoints_cell), AGE),
    has_generation=False,
    allow_create_on_update=True,
)
