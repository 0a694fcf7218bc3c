"""PersistentVolume. Upstream: pkg/registry/core/persistentvolume/strategy.go, ValidatePersistentVolume."""

from collections.abc import Sequence
from posixpath import normpath

from kubesim.api import field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.go_dump import VOLUME_SPEC, as_struct, diff
from kubesim.api.kinds.contract import Column, Kind
from kubesim.api.kinds.parts.cells import at
from kubesim.api.kinds.parts.checks import choice_errors, text_errors
from kubesim.api.kinds.parts.claim import NOT_POSITIVE, access_mode_errors, class_cell, modes_text
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.containers import canonical_amounts
from kubesim.api.kinds.parts.metadata import IMMUTABLE, immutable_errors, metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.placement_validation import node_selector_errors
from kubesim.api.kinds.parts.shape import change, changed_spec, fill, get_in, keep_status, keeping_phase
from kubesim.api.kinds.parts.volume_sources import sources_errors
from kubesim.types import Object

RECLAIM_POLICIES = ("Delete", "Recycle", "Retain")
_SPEC = {"persistentVolumeReclaimPolicy": "Retain", "volumeMode": "Filesystem"}
SOURCES = (  # in upstream's order
    "hostPath", "gcePersistentDisk", "awsElasticBlockStore", "glusterfs", "flocker", "nfs", "rbd", "quobyte", "cephfs", "iscsi", "cinder",
    "fc", "flexVolume", "azureFile", "vsphereVolume", "photonPersistentDisk", "portworxVolume", "azureDisk", "scaleIO", "local",
    "storageos", "csi",
)  # fmt: skip


def _default_spec(spec: Object) -> Object:
    filled = change(fill(spec, _SPEC), "capacity", canonical_amounts)
    return change(filled, "hostPath", lambda source: fill(source, {"type": ""}))


def _default(volume: Object) -> Object:
    return changed_spec(volume, _default_spec)


def _prepare_create(volume: Object) -> Object:
    status = {"phase": "Pending", "lastPhaseTransitionTime": volume["metadata"].get("creationTimestamp")}
    return {**volume, "status": {name: value for name, value in status.items() if value is not None}}


def _capacity_errors(capacity: Object | None) -> list[FieldError]:
    at_ = "spec.capacity"
    wrong = [] if capacity else [field.required(at_)]
    if "storage" not in (capacity or {}) or len(capacity or {}) > 1:
        wrong.append(field.not_supported(at_, capacity, ("storage",)))
    for name, amount in (capacity or {}).items():
        if quantity.value(amount) < 0:
            wrong.append(field.invalid(f"{at_}[{name}]", quantity.value(amount), "must be a valid resource quantity"))
        if quantity.parse(amount).nanos <= 0:
            wrong.append(field.invalid(f"{at_}[{name}]", amount, NOT_POSITIVE))
    return wrong


def _affinity_errors(affinity: Object | None) -> list[FieldError]:
    if affinity is None:
        return []
    if affinity.get("required") is None:
        return [field.required("spec.nodeAffinity.required", "must specify required node constraints")]
    return node_selector_errors(affinity["required"], "spec.nodeAffinity.required")


def _spec_errors(spec: Object) -> list[FieldError]:
    modes = spec.get("accessModes") or ()
    wrong = [] if modes else [field.required("spec.accessModes")]
    wrong += access_mode_errors(modes, "spec.accessModes") + _capacity_errors(spec.get("capacity"))
    policy = spec.get("persistentVolumeReclaimPolicy")
    wrong += choice_errors(policy, "spec.persistentVolumeReclaimPolicy", RECLAIM_POLICIES)
    wrong += _affinity_errors(spec.get("nodeAffinity")) + sources_errors(spec, SOURCES, "spec", is_persistent=True)
    if spec.get("local") is not None and spec.get("nodeAffinity") is None:
        wrong.append(field.required("spec.nodeAffinity", "Local volume requires node affinity"))
    if policy == "Recycle" and normpath(get_in(spec, "hostPath", "path") or ".") == "/":
        wrong.append(field.forbidden("spec.persistentVolumeReclaimPolicy", "may not be 'recycle' for a hostPath mount of '/'"))
    if spec.get("storageClassName"):
        wrong += text_errors(spec["storageClassName"], "spec.storageClassName", names.check_dns_subdomain)
    wrong += choice_errors(spec.get("volumeMode"), "spec.volumeMode", ("Block", "Filesystem"))
    attributes = spec.get("volumeAttributesClassName")
    if attributes is None:
        return wrong
    if attributes:
        wrong += text_errors(attributes, "spec.volumeAttributesClassName", names.check_dns_subdomain)
    else:
        wrong.append(field.required("spec.volumeAttributesClassName", "an empty string is disallowed"))
    if spec.get("csi") is None:
        wrong.append(field.required("spec.csi", "has to be specified when using volumeAttributesClassName"))
    return wrong


def _validate(volume: Object) -> Sequence[FieldError]:
    return metadata_errors(volume, namespaced=False) + _spec_errors(volume.get("spec") or {})


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    wrong = metadata_update_errors(new, old)
    after, before = new.get("spec") or {}, old.get("spec") or {}
    if {name: after.get(name) for name in SOURCES} != {name: before.get(name) for name in SOURCES}:
        change = diff(before, after, VOLUME_SPEC, SOURCES)
        detail = f"spec.persistentvolumesource is immutable after creation\n{change}"
        wrong.append(field.forbidden("spec.persistentvolumesource", detail))
    wrong += immutable_errors(after.get("volumeMode"), before.get("volumeMode"), "volumeMode")
    if before.get("nodeAffinity") is not None and after.get("nodeAffinity") != before["nodeAffinity"]:
        shown = as_struct(after.get("nodeAffinity"), "io.k8s.api.core.v1.VolumeNodeAffinity")
        wrong.append(field.invalid("nodeAffinity", shown, f"{IMMUTABLE}, except for updating from beta label to GA"))
    if before.get("volumeAttributesClassName") is not None and after.get("volumeAttributesClassName") is None:
        wrong.append(field.forbidden("spec.volumeAttributesClassName", "update from non-nil value to nil is forbidden"))
    return wrong


def _prepare_status(new: Object, old: Object) -> Object:
    """Keep the old ``lastPhaseTransitionTime`` if the client omits it and the phase is unchanged."""
    kept = keeping_phase("Pending")(new, old)
    status, before = kept.get("status") or {}, old.get("status") or {}
    if status.get("phase") == before.get("phase") and "lastPhaseTransitionTime" not in status and "lastPhaseTransitionTime" in before:
        return {**kept, "status": {**status, "lastPhaseTransitionTime": before["lastPhaseTransitionTime"]}}
    return kept


def _phase_cell(volume: Object, now_ns: int) -> str:
    return "Terminating" if volume["metadata"].get("deletionTimestamp") else get_in(volume, "status", "phase") or ""


def _claim_cell(volume: Object, now_ns: int) -> str:
    reference = get_in(volume, "spec", "claimRef")
    return f"{reference.get('namespace', '')}/{reference.get('name', '')}" if reference else ""


KIND = Kind(
    update_order="MSMSmu",
    group="",
    version="v1",
    kind="PersistentVolume",
    plural="persistentvolumes",
    namespaced=False,
    short_names=("pv",),
    schema="io.k8s.api.core.v1.PersistentVolume",
    subresources=("status",),
    default=_default,
    prepare_create=_prepare_create,
    prepare_update=keep_status,
    prepare_status=_prepare_status,
    validate=_validate,
    validate_update=_validate_update,
    validate_status=metadata_update_errors,
    columns=(
        NAME,
        Column("Capacity", "string", at("spec", "capacity", "storage", missing="0")),
        Column("Access Modes", "string", lambda volume, now_ns: modes_text(get_in(volume, "spec", "accessModes") or ())),
        Column("Reclaim Policy", "string", at("spec", "persistentVolumeReclaimPolicy")),
        Column("Status", "string", _phase_cell),
        Column("Claim", "string", _claim_cell),
        Column("StorageClass", "string", class_cell),
        Column("VolumeAttributesClass", "string", at("spec", "volumeAttributesClassName", missing="<unset>")),
        Column("Reason", "string", at("status", "reason")),
        AGE,
        Column("VolumeMode", "string", at("spec", "volumeMode", missing="<unset>"), 1),
    ),
    has_generation=False,
)
