"""The VolumeAttributesClass kind: its validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/storage/validation/validation.go.
"""

from collections.abc import Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import CHANGES_FIRST, Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.api.kinds.storageclass import parameter_errors, provisioner_errors
from kubesim.types import Object


def _validate(attributes_class: Object) -> Sequence[FieldError]:
    parameters = attributes_class.get("parameters") or {}
    errs = metadata_errors(attributes_class, namespaced=False) + provisioner_errors(attributes_class.get("driverName", ""), "driverName")
    if not parameters:
        errs.append(field.required("parameters", "must contain at least one key/value pair"))
    return errs + parameter_errors(parameters)


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    for name in ("driverName", "parameters"):
        if new.get(name) != old.get(name):
            errs.append(field.forbidden(name, f"updates to {name} are forbidden."))
    return errs


STRATEGY = Strategy(
    update_error_order=CHANGES_FIRST,
    validate=_validate,
    validate_update=_validate_update,
    columns=(NAME, Column("DriverName", field_cell("driverName")), AGE),
    has_generation=False,
)
