"""The ResourceClaim kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/resource/validation/validation.go, pkg/registry/resource/resourceclaim/strategy.go.
"""

from collections.abc import Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, ErrorGroup, Strategy
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, keep_all_but_status_and_reset_metadata, keep_status, map_field, without_status
from kubesim.api.kinds.parts.device_status import claim_status_errors
from kubesim.api.kinds.parts.devices import CLAIM_SPEC_LAYOUT, default_spec, spec_errors
from kubesim.api.kinds.parts.go_struct import go_values
from kubesim.api.kinds.parts.metadata import IMMUTABLE, metadata_errors, metadata_update_errors
from kubesim.types import Object


def _validate(claim: Object) -> Sequence[FieldError]:
    return metadata_errors(claim) + spec_errors(claim.get("spec") or {}, "spec")


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    if new.get("spec") != old.get("spec"):
        error_value = go_values(new.get("spec") or {}, CLAIM_SPEC_LAYOUT)  # upstream's message shows the spec as its Go struct
        errs.append(field.invalid("spec", error_value, IMMUTABLE))
    return errs


def _state_cell(claim: Object, now_ns: int) -> str:
    states = ["deleted"] if "deletionTimestamp" in claim["metadata"] else []
    if get_in(claim, "status", "allocation") is None:
        return states[0] if states else "pending"
    states.append("allocated")
    if get_in(claim, "status", "reservedFor"):
        states.append("reserved")
    return ",".join(states)


STRATEGY = Strategy(
    update_error_order=(ErrorGroup.INVALID_METADATA, ErrorGroup.CHANGED_METADATA, ErrorGroup.CHANGED_FIELDS),
    default=lambda claim: map_field(claim, "spec", default_spec),
    prepare_create=without_status,
    prepare_update=keep_status,
    prepare_status=keep_all_but_status_and_reset_metadata,
    validate=_validate,
    validate_update=_validate_update,
    validate_status=metadata_update_errors,
    validate_client_status=claim_status_errors,  # extra checks for API clients; the simulated components skip them
    columns=(NAME, Column("State", _state_cell), AGE),
    has_generation=False,
)
