"""The ResourceClaimTemplate kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/resource/validation/validation.go.
"""

from collections.abc import Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import ErrorGroup, Strategy
from kubesim.api.kinds.parts.claim import claim_metadata_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, map_field
from kubesim.api.kinds.parts.devices import CLAIM_SPEC_LAYOUT, default_spec, spec_errors
from kubesim.api.kinds.parts.go_struct import go_values
from kubesim.api.kinds.parts.metadata import IMMUTABLE, metadata_errors, metadata_update_errors
from kubesim.types import Object


def _validate(template: Object) -> Sequence[FieldError]:
    errs = metadata_errors(template) + claim_metadata_errors(get_in(template, "spec", "metadata") or {}, "spec")
    return errs + spec_errors(get_in(template, "spec", "spec") or {}, "spec.spec")


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    if new.get("spec") != old.get("spec"):
        # Upstream's message prints the claim spec as a Go struct.
        error_value = go_values(get_in(new, "spec", "spec") or {}, CLAIM_SPEC_LAYOUT)
        errs.append(field.invalid("spec", error_value, IMMUTABLE))
    return errs


STRATEGY = Strategy(
    update_error_order=(ErrorGroup.INVALID_METADATA, ErrorGroup.CHANGED_METADATA, ErrorGroup.CHANGED_FIELDS),
    default=lambda template: map_field(template, "spec", lambda spec: map_field(spec, "spec", default_spec)),
    validate=_validate,
    validate_update=_validate_update,
    columns=(NAME, AGE),
    has_generation=False,
)
