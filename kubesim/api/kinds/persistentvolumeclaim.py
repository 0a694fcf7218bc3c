"""PersistentVolumeClaim. Upstream: pkg/registry/core/persistentvolumeclaim/strategy.go, ValidatePersistentVolumeClaim."""

from collections.abc import Sequence

from kubesim.api import field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.go_dump import CLAIM_SPEC, diff
from kubesim.api.kinds.contract import Column, Kind
from kubesim.api.kinds.parts.cells import at
from kubesim.api.kinds.parts.checks import text_errors
from kubesim.api.kinds.parts.claim import claim_spec_errors, class_cell, default_claim, modes_text
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.containers import canonical_amounts
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.shape import change, get_in, keep_status, keeping_phase, without
from kubesim.types import Object

_SOURCES = (("", "PersistentVolumeClaim"), ("snapshot.storage.k8s.io", "VolumeSnapshot"))
_RESIZE_STATES = (
    "ControllerResizeInProgress", "ControllerResizeInfeasible", "NodeResizeInProgress", "NodeResizeInfeasible", "NodeResizePending",
)  # fmt: skip
_FORBIDDEN = "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims"


def _prepare_create(claim: Object) -> Object:
    return {**_with_both_sources(claim, {}), "status": {"phase": "Pending"}}


def _prepare_update(new: Object, old: Object) -> Object:
    return keep_status(_with_both_sources(new, old.get("spec") or {}), old)


def _prepare_status(new: Object, old: Object) -> Object:
    return change(keeping_phase("Pending")(new, old), "status", _with_canonical_amounts)


def _with_canonical_amounts(status: Object) -> Object:
    return change(change(status, "capacity", canonical_amounts), "allocatedResources", canonical_amounts)


def _with_both_sources(claim: Object, before: Object) -> Object:
    """Keep ``dataSource`` and ``dataSourceRef`` in sync, since old clients know only the former. ``before`` is the old spec."""
    spec = claim.get("spec") or {}
    source, reference = spec.get("dataSource"), spec.get("dataSourceRef")
    if source is None and reference is None:
        return claim
    if reference is not None and reference.get("namespace") and before.get("dataSourceRef") is None:
        reference = None  # CrossNamespaceVolumeDataSource is off
    is_known = before.get("dataSource") is not None or before.get("dataSourceRef") is not None or reference is not None
    if source is not None and not is_known and (source.get("apiGroup") or "", source.get("kind")) not in _SOURCES:
        source = None  # for compatibility, upstream drops an unsupported dataSource
    if source is not None and reference is None:
        reference = source
    elif source is None and reference is not None and not reference.get("namespace"):
        source = reference
    kept = without(without(spec, "dataSource"), "dataSourceRef")
    both = {name: value for name, value in (("dataSource", source), ("dataSourceRef", reference)) if value is not None}
    return {**claim, "spec": {**kept, **both}}


def _validate(claim: Object) -> Sequence[FieldError]:
    return metadata_errors(claim) + claim_spec_errors(claim.get("spec") or {}, "spec")


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    """Only an unset volume name or storage class may be set. A bound claim may also change its size and attributes class."""
    after, before = new.get("spec") or {}, old.get("spec") or {}
    wrong = metadata_update_errors(new, old)
    if after is before:
        return wrong
    munged = dict(after)
    if not before.get("volumeName"):
        munged["volumeName"] = before.get("volumeName")
    if before.get("storageClassName") is None:
        munged["storageClassName"] = None
    attributes = "volumeAttributesClassName"
    if get_in(old, "status", "phase") == "Bound":
        asked = get_in(after, "resources", "requests")
        if asked is not None:
            requests = {**asked, "storage": get_in(before, "resources", "requests", "storage")}
            munged["resources"] = {**after["resources"], "requests": requests}
        munged[attributes] = before.get(attributes)
    shown = {key: value for key, value in munged.items() if value is not None}
    if shown != {key: value for key, value in before.items() if value is not None}:
        wrong.append(field.forbidden("spec", f"{_FORBIDDEN}\n{diff(before, shown, CLAIM_SPEC)}"))
    wrong += _shrink_errors(after, before, get_in(old, "status", "capacity", "storage"))
    wrong += immutable_errors(after.get("volumeMode"), before.get("volumeMode"), "volumeMode")
    is_removed = after.get(attributes) != before.get(attributes) and not after.get(attributes)
    if is_removed and get_in(old, "status", "currentVolumeAttributesClassName") is not None:
        missing = "nil" if after.get(attributes) is None else "empty string"
        text = f"update to {missing} is forbidden when status.currentVolumeAttributesClassName is not nil"
        wrong.append(field.forbidden(f"spec.{attributes}", text))
    return wrong


def _shrink_errors(after: Object, before: Object, capacity: str | None) -> list[FieldError]:
    """The request may shrink to recover from a failed expansion, but must stay above the current capacity."""
    now, then = get_in(after, "resources", "requests", "storage"), get_in(before, "resources", "requests", "storage")
    if now is None or then is None or quantity.compare(now, then) >= 0 or capacity is None or quantity.compare(now, capacity) > 0:
        return []
    return [field.forbidden("spec.resources.requests.storage", "field can not be less than status.capacity")]


def _phase_cell(claim: Object, now_ns: int) -> str:
    return "Terminating" if claim["metadata"].get("deletionTimestamp") else get_in(claim, "status", "phase") or ""


def _capacity_cell(claim: Object, now_ns: int) -> str:
    return get_in(claim, "status", "capacity", "storage") or "0" if get_in(claim, "spec", "volumeName") else ""


def _modes_cell(claim: Object, now_ns: int) -> str:
    return modes_text(get_in(claim, "status", "accessModes") or ()) if get_in(claim, "spec", "volumeName") else ""


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    status, wrong = new.get("status") or {}, metadata_update_errors(new, old)
    for name, amount in sorted((status.get("capacity") or {}).items()):
        wrong += _amount_errors(amount, f"status.capacity[{name}]")
    for name, amount in sorted((status.get("allocatedResources") or {}).items()):
        wrong += _key_errors(name, "status.allocatedResources") or _amount_errors(amount, f"status.allocatedResources[{name}]")
    for name, state in sorted((status.get("allocatedResourceStatuses") or {}).items()):
        wrong += _key_errors(name, "status.allocatedResourceStatuses")
        if state not in _RESIZE_STATES:
            wrong.append(field.not_supported("status.allocatedResourceStatuses", name, _RESIZE_STATES))
    return wrong


def _amount_errors(amount: str, path: str) -> list[FieldError]:
    value = quantity.value(amount)
    return [field.invalid(path, value, "must be a valid resource quantity")] if value < 0 else []


def _key_errors(name: str, path: str) -> list[FieldError]:
    wrong = text_errors(name, path, names.check_qualified_name)
    is_native = "/" not in name or "kubernetes.io/" in name
    return wrong or ([field.not_supported(path, name, ("storage",))] if is_native and name != "storage" else [])


KIND = Kind(
    group="",
    version="v1",
    kind="PersistentVolumeClaim",
    plural="persistentvolumeclaims",
    short_names=("pvc",),
    schema="io.k8s.api.core.v1.PersistentVolumeClaim",
    subresources=("status",),
    default=default_claim,
    prepare_create=_prepare_create,
    prepare_update=_prepare_update,
    prepare_status=_prepare_status,
    validate=_validate,
    validate_update=_validate_update,
    validate_status=_validate_status,
    columns=(
        NAME,
        Column("Status", "string", _phase_cell),
        Column("Volume", "string", at("spec", "volumeName")),
        Column("Capacity", "string", _capacity_cell),
        Column("Access Modes", "string", _modes_cell),
        Column("StorageClass", "string", class_cell),
        Column("VolumeAttributesClass", "string", at("spec", "volumeAttributesClassName", missing="<unset>")),
        AGE,
        Column("VolumeMode", "string", at("spec", "volumeMode", missing="<unset>"), 1),
    ),
    has_generation=False,
)
