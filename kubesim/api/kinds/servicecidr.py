"""The ServiceCIDR kind: its validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/networking/validation/validation.go, pkg/registry/networking/servicecidr/strategy.go.
"""

from collections.abc import Sequence
from ipaddress import ip_network

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Strategy
from kubesim.api.kinds.parts.checks import each_item_errors, syntax_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, keep_all_but_status_and_reset_metadata, keep_status, without_status
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
from kubesim.types import Object

CIDRS_MAX = 2


def _check_canonical_cidr(text: str) -> list[str]:
    """Check that a CIDR is in canonical form, as newer API fields require."""
    messages = names.check_cidr(text)
    if messages:
        return messages
    canonical = str(ip_network(text))
    return [] if canonical == text else [f'must be in canonical form ("{canonical}")']


def _validate(service_cidr: Object) -> Sequence[FieldError]:
    return metadata_errors(service_cidr, namespaced=False) + _cidrs_errors(get_in(service_cidr, "spec", "cidrs") or [])


def _cidrs_errors(cidrs: list[str]) -> list[FieldError]:
    """Validate ``spec.cidrs``, which must have one CIDR, or one of each IP family."""
    at = "spec.cidrs"
    if not cidrs:
        return [field.required(at, "at least one CIDR required")]
    if len(cidrs) > CIDRS_MAX:
        return [field.invalid(at, {"CIDRs": cidrs}, "may only hold up to 2 values")]  # upstream prints the whole spec, as a Go struct
    errs = each_item_errors(cidrs, at, syntax_errors, _check_canonical_cidr)
    is_one_family = len({":" in cidr for cidr in cidrs}) == 1  # only IPv6 CIDRs have colons
    if not errs and len(cidrs) == CIDRS_MAX and is_one_family:
        detail = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64"
        errs.append(field.invalid(at, cidrs, detail))
    return errs


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    """Validate an update. CIDRs are immutable, except that a single-stack ServiceCIDR may gain the other IP family."""
    after, before = get_in(new, "spec", "cidrs") or [], get_in(old, "spec", "cidrs") or []
    errs = metadata_update_errors(new, old)
    becomes_dual_stack = len(before) == 1 and len(after) == CIDRS_MAX
    if len(after) != len(before) and not becomes_dual_stack:
        return errs + immutable_errors(after, before, "spec.cidrs")
    for index, (new_cidr, old_cidr) in enumerate(zip(after, before)):
        errs += immutable_errors(new_cidr, old_cidr, f"spec.cidrs[{index}]")
    if len(after) > len(before):
        return errs + _cidrs_errors(after)
    return errs


STRATEGY = Strategy(
    update_error_order=(ErrorGroup.CHANGED_METADATA, ErrorGroup.CHANGED_FIELDS),
    prepare_create=without_status,
    prepare_update=keep_status,
    prepare_status=keep_all_but_status_and_reset_metadata,
    validate=_validate,
    validate_update=_validate_update,
    validate_status=metadata_update_errors,
    columns=(NAME, Column("CIDRs", lambda obj, now_ns: ",".join(get_in(obj, "spec", "cidrs") or ())), AGE),
    has_generation=False,
)
