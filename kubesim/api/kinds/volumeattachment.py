"""The VolumeAttachment kind: its validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/storage/validation/validation.go, pkg/registry/storage/volumeattachment/strategy.go.
"""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import WITHOUT_CHANGED_METADATA, Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.checks import ID_RANGE_MESSAGE, driver_name_errors, syntax_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, initial_status, keep_all_but_status_and_reset_metadata, keep_status
from kubesim.api.kinds.parts.go_struct import GoField, go_values
from kubesim.api.kinds.parts.metadata import IMMUTABLE, metadata_errors, metadata_update_errors
from kubesim.types import Object

MESSAGE_SIZE_MAX = 1024
# The Go struct layouts that are needed to print the spec in an error message as upstream does.
# ``zero`` is printed if the field is absent, and ``inner`` is a nested struct's layout.
_SOURCE_LAYOUT = (
    GoField("persistentVolumeName"),
    GoField("inlineVolumeSpec"),
)
_SPEC_LAYOUT = (
    GoField("attacher", zero=""),
    GoField("source", zero={}, inner=_SOURCE_LAYOUT),
    GoField("nodeName", zero=""),
)


def _validate(attachment: Object) -> Sequence[FieldError]:
    spec = attachment.get("spec") or {}
    errs = metadata_errors(attachment, namespaced=False)
    errs += driver_name_errors(spec.get("attacher", ""), "spec.attacher")
    source = spec.get("source") or {}
    volume, inline = source.get("persistentVolumeName"), source.get("inlineVolumeSpec")
    if volume is None and inline is None:
        errs.append(field.required("spec.source", "must specify exactly one of inlineVolumeSpec and persistentVolumeName"))
    elif volume is not None and inline is not None:
        errs.append(field.forbidden("spec.source", "must specify exactly one of inlineVolumeSpec and persistentVolumeName"))
    elif volume == "":
        errs.append(field.required("spec.source.persistentVolumeName", "must specify non empty persistentVolumeName"))
    errs += syntax_errors(spec.get("nodeName", ""), "spec.nodeName", names.check_dns_subdomain)
    for name in ("attachError", "detachError"):
        errs += _volume_error_errors(get_in(attachment, "status", name) or {}, f"status.{name}")
    if volume is None:
        return errs
    return errs + syntax_errors(volume, "spec.source.persistentVolumeName", names.check_dns_subdomain)


def _volume_error_errors(volume_error: Object, path: str) -> list[FieldError]:
    """Validate an ``attachError`` or ``detachError``."""
    errs = [field.too_long(f"{path}.message", MESSAGE_SIZE_MAX)] if len(volume_error.get("message") or "") > MESSAGE_SIZE_MAX else []
    code = volume_error.get("errorCode") or 0  # a non-negative int32 like a user ID, so the two share a range message
    return [*errs, field.invalid(f"{path}.errorCode", code, ID_RANGE_MESSAGE)] if code < 0 else errs


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    if new.get("spec") != old.get("spec"):
        error_value = go_values(new.get("spec") or {}, _SPEC_LAYOUT)
        errs.append(field.invalid("spec", error_value, IMMUTABLE))
    return errs


STRATEGY = Strategy(
    update_error_order=WITHOUT_CHANGED_METADATA,
    prepare_create=initial_status({"attached": False}),
    prepare_update=keep_status,
    prepare_status=keep_all_but_status_and_reset_metadata,
    validate=_validate,
    validate_update=_validate_update,
    validate_status=lambda new, old: _validate(new),
    columns=(
        NAME,
        Column("Attacher", field_cell("spec", "attacher"), format="name"),
        Column("PV", field_cell("spec", "source", "persistentVolumeName")),
        Column("Node", field_cell("spec", "nodeName")),
        Column("Attached", field_cell("status", "attached", missing=False), "boolean"),
        AGE,
    ),
    has_generation=False,
    allow_unconditional_update=False,
)
