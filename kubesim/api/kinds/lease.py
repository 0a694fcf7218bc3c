"""The Lease kind: its validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/coordination/validation/validation.go.
"""

from collections.abc import Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import WITHOUT_INVALID_METADATA, Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.checks import negative_fields_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.types import Object


def _spec_errors(spec: Object) -> list[FieldError]:
    errs: list[FieldError] = []
    duration = spec.get("leaseDurationSeconds")
    if duration is not None and duration <= 0:
        errs.append(field.invalid("spec.leaseDurationSeconds", duration, "must be greater than 0"))
    errs += negative_fields_errors(spec, "spec", "leaseTransitions")
    if spec.get("preferredHolder") and not spec.get("strategy"):
        errs.append(field.forbidden("spec.preferredHolder", "may only be specified if `strategy` is defined"))
    return errs


def _validate(lease: Object) -> Sequence[FieldError]:
    return metadata_errors(lease, allows_bare_finalizers=True) + _spec_errors(lease.get("spec") or {})


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    """Validate an update. The spec is checked here as well as in ``_validate``, so its errors are reported twice."""
    return metadata_update_errors(new, old) + _spec_errors(new.get("spec") or {})


STRATEGY = Strategy(
    # The groups of validation errors that a rejected update reports, in upstream's order.
    update_error_order=WITHOUT_INVALID_METADATA,
    validate=_validate,
    validate_update=_validate_update,
    columns=(NAME, Column("Holder", field_cell("spec", "holderIdentity")), AGE),
    has_generation=False,
    allow_create_on_update=True,
    allow_unconditional_update=False,
)
