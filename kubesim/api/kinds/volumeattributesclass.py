"""VolumeAttributesClass. Upstream: pkg/apis/storage/validation/validation.go."""

from collections.abc import Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Kind
from kubesim.api.kinds.parts.cells import at
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.api.kinds.storageclass import parameter_errors, provisioner_errors
from kubesim.types import Object


def _validate(class_: Object) -> Sequence[FieldError]:
    parameters = class_.get("parameters") or {}
    wrong = metadata_errors(class_, namespaced=False) + provisioner_errors(class_.get("driverName", ""), "driverName")
    if not parameters:
        wrong.append(field.required("parameters", "must contain at least one key/value pair"))
    return wrong + parameter_errors(parameters)


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    wrong = metadata_update_errors(new, old)
    for name in ("driverName", "parameters"):
        if new.get(name) != old.get(name):
            wrong.append(field.forbidden(name, f"updates to {name} are forbidden."))
    return wrong


KIND = Kind(
    update_order="muMS",
    group="storage.k8s.io",
    version="v1",
    kind="VolumeAttributesClass",
    plural="volumeattributesclasses",
    namespaced=False,
    short_names=("vac",),
    schema="io.k8s.api.storage.v1.VolumeAttributesClass",
    validate=_validate,
    validate_update=_validate_update,
    columns=(NAME, Column("DriverName", "string", at("driverName")), AGE),
    has_generation=False,
)
