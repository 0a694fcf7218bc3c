"""The IPAddress kind: its validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/networking/validation/validation.go, pkg/registry/networking/ipaddress/strategy.go.
"""

import ipaddress
from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Strategy
from kubesim.api.kinds.parts.checks import optional_field_errors, required_field_errors
from kubesim.api.kinds.parts.columns import NAME
from kubesim.api.kinds.parts.copy_on_write import get_in
from kubesim.api.kinds.parts.metadata import metadata_errors, update_with_immutable
from kubesim.api.kinds.parts.table import age_cell
from kubesim.types import Object


def check_canonical_ip(text: str) -> list[str]:
    """Check that a name is an IP address in canonical form."""
    messages = names.check_ip(text)
    if messages:
        return messages
    canonical = str(ipaddress.ip_address(text))
    return [] if canonical == text else [f'must be in canonical form ("{canonical}")']


def _validate(address: Object) -> Sequence[FieldError]:
    errs = metadata_errors(address, namespaced=False, check=check_canonical_ip)
    reference = get_in(address, "spec", "parentRef")
    path = "spec.parentRef"
    if reference is None:
        return [*errs, field.required(path)]
    errs += optional_field_errors(reference, path, "group", names.check_dns_subdomain)
    for name in ("resource", "name"):
        errs += required_field_errors(reference, path, name, names.check_path_segment)
    return errs + optional_field_errors(reference, path, "namespace", names.check_path_segment)


def _parent_cell(address: Object, now_ns: int) -> str:
    reference = get_in(address, "spec", "parentRef") or {}
    group = reference.get("group", "")
    resource = f"{reference.get('resource', '')}.{group}" if group else reference.get("resource", "")
    namespace_prefix = f"{reference['namespace']}/" if reference.get("namespace") else ""
    return f"{resource}/{namespace_prefix}{reference.get('name', '')}"


STRATEGY = Strategy(
    validate=_validate,
    validate_update=update_with_immutable("spec.parentRef"),
    # Upstream's printIPAddress emits an age cell but declares no column header for it.
    columns=(NAME, Column("ParentRef", _parent_cell), Column("", age_cell, type="")),
    has_generation=False,
    generates_names=False,
)
