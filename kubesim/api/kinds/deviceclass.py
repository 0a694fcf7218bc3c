"""The DeviceClass kind: its validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/resource/validation/validation.go.
"""

from collections.abc import Sequence

from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import ErrorGroup, Strategy
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.device_rules import configuration_errors, list_item_errors, selector_errors
from kubesim.api.kinds.parts.metadata import metadata_errors
from kubesim.types import Object


def _validate(device_class: Object) -> Sequence[FieldError]:
    spec = device_class.get("spec") or {}
    errs = metadata_errors(device_class, namespaced=False)
    errs += list_item_errors(spec.get("selectors") or (), "spec.selectors", selector_errors)
    return errs + list_item_errors(spec.get("config") or (), "spec.config", configuration_errors)


STRATEGY = Strategy(
    update_error_order=(ErrorGroup.INVALID_METADATA, ErrorGroup.CHANGED_METADATA, ErrorGroup.INVALID_FIELDS),
    validate=_validate,
    columns=(NAME, AGE),
)
