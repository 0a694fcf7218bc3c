"""The NetworkPolicy kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/networking/validation/validation.go, pkg/apis/networking/v1/defaults.go.
"""

import ipaddress
from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Strategy
from kubesim.api.kinds.parts.cells import selector_cell
from kubesim.api.kinds.parts.checks import (
    each_item_errors,
    enum_errors,
    enum_field_errors,
    items_with_paths,
    present_field_errors,
    syntax_errors,
)
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import map_field_items, on_spec, with_defaults, with_item_defaults
from kubesim.api.kinds.parts.label_selector import label_selector_errors
from kubesim.api.kinds.parts.metadata import metadata_errors
from kubesim.api.kinds.parts.validation import tolerating
from kubesim.api.release import Release
from kubesim.types import Object

PROTOCOLS = ("TCP", "UDP", "SCTP")


def _default_spec(spec: Object) -> Object:
    defaulted = spec
    for name in ("ingress", "egress"):
        defaulted = map_field_items(defaulted, name, lambda rule: with_item_defaults(rule, "ports", {"protocol": "TCP"}))
    if not defaulted.get("policyTypes"):
        defaulted = {**defaulted, "policyTypes": ["Ingress", "Egress"] if defaulted.get("egress") else ["Ingress"]}
    return with_defaults(defaulted, {"podSelector": {}})


def _validate(policy: Object) -> Sequence[FieldError]:
    spec = policy.get("spec") or {}
    errs = metadata_errors(policy)
    errs += label_selector_errors(spec.get("podSelector"), "spec.podSelector")
    for direction, peers_field in (("ingress", "from"), ("egress", "to")):
        for rule, path in items_with_paths(spec.get(direction), f"spec.{direction}"):
            errs += each_item_errors(rule.get("ports"), f"{path}.ports", _port_errors)
            errs += each_item_errors(rule.get(peers_field), f"{path}.{peers_field}", _peer_errors)
    types = spec.get("policyTypes") or []
    if len(types) > 2:
        errs.append(field.invalid("spec.policyTypes", types, "may not specify more than two policyTypes"))
        return errs
    return errs + each_item_errors(types, "spec.policyTypes", enum_errors, ("Ingress", "Egress"))


def _port_errors(port: Object, path: str) -> list[FieldError]:
    errs = enum_field_errors(port, path, "protocol", PROTOCOLS)
    number, end_port = port.get("port"), port.get("endPort")
    if isinstance(number, str):
        if end_port is not None:
            errs.append(field.invalid(f"{path}.endPort", end_port, "may not be specified when `port` is non-numeric"))
        return errs + syntax_errors(number, f"{path}.port", names.check_port_name)
    if number is None:
        if end_port is not None:
            errs.append(field.invalid(f"{path}.endPort", end_port, "may not be specified when `port` is not specified"))
        return errs
    errs += syntax_errors(number, f"{path}.port", names.check_port_number)
    if end_port is not None:
        if end_port < number:
            errs.append(field.invalid(f"{path}.endPort", number, "must be greater than or equal to `port`"))
        errs += syntax_errors(end_port, f"{path}.endPort", names.check_port_number)
    return errs


def _peer_errors(peer: Object, path: str) -> list[FieldError]:
    fields_set = [name for name in ("podSelector", "namespaceSelector", "ipBlock") if peer.get(name) is not None]
    errs = present_field_errors(peer, path, "podSelector", label_selector_errors)
    errs += present_field_errors(peer, path, "namespaceSelector", label_selector_errors)
    errs += present_field_errors(peer, path, "ipBlock", _ip_block_errors)
    if not fields_set:
        errs.append(field.required(path, "must specify a peer"))
    elif len(fields_set) > 1 and "ipBlock" in fields_set:
        errs.append(field.forbidden(path, "may not specify both ipBlock and another peer"))
    return errs


def _is_network(text: str) -> bool:
    """Whether a CIDR can be parsed. Older releases allow bits beyond its prefix."""
    return names.check_cidr(text) in ([], [names.HOST_BITS_MESSAGE])


def _ip_block_errors(block: Object, path: str) -> list[FieldError]:
    cidr = block.get("cidr", "")
    if not cidr:
        return [field.required(f"{path}.cidr")]
    errs = syntax_errors(cidr, f"{path}.cidr", names.check_cidr)
    if not _is_network(cidr):
        return errs
    outer = ipaddress.ip_interface(cidr).network
    for text, at in items_with_paths(block.get("except"), f"{path}.except"):
        errs += syntax_errors(text, at, names.check_cidr)
        if not _is_network(text):
            continue
        inner = ipaddress.ip_interface(text)
        if inner.version != outer.version or inner.network.network_address not in outer or inner.network.prefixlen <= outer.prefixlen:
            errs.append(field.invalid(at, text, "must be a strict subset of `cidr`"))
    return errs


STRATEGY = Strategy(
    # Upstream validates twice, and so reports some errors twice.
    update_error_order=(ErrorGroup.INVALID_METADATA, ErrorGroup.INVALID_FIELDS, ErrorGroup.CHANGED_METADATA, ErrorGroup.INVALID_FIELDS),
    default=on_spec(_default_spec),
    validate=_validate,
    columns=(NAME, Column("Pod-Selector", selector_cell("spec", "podSelector")), AGE),
)


def strategy_in(release: Release) -> Strategy:
    return STRATEGY if release.has("StrictIPCIDRValidation") else tolerating(STRATEGY, names.HOST_BITS_MESSAGE)
