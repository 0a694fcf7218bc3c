"""ServiceCIDR. Upstream: pkg/apis/networking/validation/validation.go, pkg/registry/networking/servicecidr/strategy.go."""

from collections.abc import Sequence
from ipaddress import ip_network

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Kind
from kubesim.api.kinds.parts.checks import text_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.shape import get_in, keep_all_but_bare_status, keep_status, without_status
from kubesim.types import Object

CIDRS_MAX = 2


def _check_canonical_cidr(text: str) -> list[str]:
    """Check that a CIDR is in canonical form, as newer API fields require."""
    wrong = names.check_cidr(text)
    canonical = "" if wrong else str(ip_network(text))
    return wrong or ([] if canonical == text else [f'must be in canonical form ("{canonical}")'])


def _validate(range_: Object) -> Sequence[FieldError]:
    return metadata_errors(range_, namespaced=False) + _range_errors(get_in(range_, "spec", "cidrs") or [])


def _range_errors(cidrs: list[str]) -> list[FieldError]:
    """Errors of the ranges: one, or one of each family."""
    at = "spec.cidrs"
    if not cidrs:
        return [field.required(at, "at least one CIDR required")]
    if len(cidrs) > CIDRS_MAX:
        return [field.invalid(at, {"CIDRs": cidrs}, "may only hold up to 2 values")]
    wrong = [error for index, cidr in enumerate(cidrs) for error in text_errors(cidr, f"{at}[{index}]", _check_canonical_cidr)]
    if not wrong and len(cidrs) == CIDRS_MAX and len({":" in cidr for cidr in cidrs}) == 1:
        why = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64"
        wrong.append(field.invalid(at, cidrs, why))
    return wrong


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    """CIDRs are immutable, except that a single-stack ServiceCIDR may gain the other IP family."""
    after, before = get_in(new, "spec", "cidrs") or [], get_in(old, "spec", "cidrs") or []
    wrong = metadata_update_errors(new, old)
    if len(after) != len(before) and (len(before), len(after)) != (1, CIDRS_MAX):
        return wrong + immutable_errors(after, before, "spec.cidrs")
    for index, (range_, former) in enumerate(zip(after, before)):
        wrong += immutable_errors(range_, former, f"spec.cidrs[{index}]")
    return wrong + _range_errors(after) if len(after) > len(before) else wrong


KIND = Kind(
    update_order="mu",
    group="networking.k8s.io",
    version="v1",
    kind="ServiceCIDR",
    plural="servicecidrs",
    namespaced=False,
    schema="io.k8s.api.networking.v1.ServiceCIDR",
    subresources=("status",),
    prepare_create=without_status,
    prepare_update=keep_status,
    prepare_status=keep_all_but_bare_status,
    validate=_validate,
    validate_update=_validate_update,
    validate_status=metadata_update_errors,
    columns=(NAME, Column("CIDRs", "string", lambda obj, now_ns: ",".join(get_in(obj, "spec", "cidrs") or ())), AGE),
    has_generation=False,
)
