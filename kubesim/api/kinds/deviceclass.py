"""DeviceClass. Upstream: pkg/apis/resource/validation/validation.go."""

from collections.abc import Sequence

from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Kind
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.device_rules import configuration_errors, each_errors, selector_errors
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.types import Object


def _validate(class_: Object) -> Sequence[FieldError]:
    spec = class_.get("spec") or {}
    wrong = metadata_errors(class_, namespaced=False)
    wrong += each_errors(spec.get("selectors") or (), "spec.selectors", selector_errors)
    return wrong + each_errors(spec.get("config") or (), "spec.config", configuration_errors)


KIND = Kind(
    update_order="MmS",
    group="resource.k8s.io",
    version="v1",
    kind="DeviceClass",
    plural="deviceclasses",
    namespaced=False,
    schema="io.k8s.api.resource.v1.DeviceClass",
    validate=_validate,
    validate_update=metadata_update_errors,
    columns=(NAME, AGE),
)
