"""Defaulting and validation of PersistentVolumeClaims and claim templates.

Upstream: ValidatePersistentVolumeClaimSpec.
"""

from collections.abc import Sequence

from kubesim.api import field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import text_errors
from kubesim.api.kinds.parts.containers import canonical_resources
from kubesim.api.kinds.parts.label_selector import label_selector_errors
from kubesim.api.kinds.parts.shape import change, fill
from kubesim.api.meta import annotations_of
from kubesim.types import Object

ACCESS_MODES = ("ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod")
SHORT_MODES = {"ReadWriteOnce": "RWO", "ReadOnlyMany": "ROX", "ReadWriteMany": "RWX", "ReadWriteOncePod": "RWOP"}
NOT_POSITIVE = "must be greater than zero"


def class_cell(obj: Object, now_ns: int) -> str:
    """The storage class of a claim or volume. The beta annotation takes precedence."""
    name: str | None = annotations_of(obj).get("volume.beta.kubernetes.io/storage-class")
    return obj["spec"].get("storageClassName") or "" if name is None else name


def default_claim(claim: Object) -> Object:
    """A claim with its defaults (not its status)."""
    return change(
        fill(claim, {"spec": {}}), "spec", lambda spec: change(fill(spec, {"volumeMode": "Filesystem"}), "resources", canonical_resources)
    )


def access_mode_errors(modes: Sequence[str], path: str) -> list[FieldError]:
    """Access modes that are unknown or cannot go together."""
    wrong = [field.not_supported(path, mode, ACCESS_MODES) for mode in modes if mode not in ACCESS_MODES]
    if "ReadWriteOncePod" in modes and any(mode in ACCESS_MODES[:3] for mode in modes):
        wrong.append(field.forbidden(path, "may not use ReadWriteOncePod with other access modes"))
    return wrong


def claim_spec_errors(spec: Object, path: str) -> list[FieldError]:
    """Errors of a claim's spec at ``path``."""
    modes = spec.get("accessModes") or ()
    wrong = [] if modes else [field.required(f"{path}.accessModes", "at least 1 access mode is required")]
    wrong += label_selector_errors(spec.get("selector"), f"{path}.selector") + access_mode_errors(modes, f"{path}.accessModes")
    storage = ((spec.get("resources") or {}).get("requests") or {}).get("storage")
    if storage is None:
        wrong.append(field.required(f"{path}.resources[storage]"))
    elif quantity.parse(storage).nanos <= 0:
        wrong.append(field.invalid(f"{path}.resources[storage]", storage, NOT_POSITIVE))
    if spec.get("storageClassName"):
        wrong += text_errors(spec["storageClassName"], f"{path}.storageClassName", names.check_dns_subdomain)
    if spec.get("volumeMode") not in ("Block", "Filesystem", None):
        wrong.append(field.not_supported(f"{path}.volumeMode", spec["volumeMode"], ("Block", "Filesystem")))
    wrong += _sources_errors(spec, path)
    if spec.get("volumeAttributesClassName"):
        wrong += text_errors(spec["volumeAttributesClassName"], f"{path}.volumeAttributesClassName", names.check_dns_subdomain)
    return wrong


def _sources_errors(spec: Object, path: str) -> list[FieldError]:
    """Validate ``dataSource`` and ``dataSourceRef``: a claim or a non-core object. If both are set, they must match."""
    source, reference = spec.get("dataSource"), spec.get("dataSourceRef")
    wrong = [] if source is None else _source_errors(source, f"{path}.dataSource")
    wrong += [] if reference is None else _source_errors(reference, f"{path}.dataSourceRef")
    if source is None or reference is None:
        return wrong
    if reference.get("namespace"):
        return [*wrong, field.invalid(path, f"{path}.dataSource", "may not be specified when dataSourceRef.namespace is specified")]
    if any(source.get(name) != reference.get(name) for name in ("apiGroup", "kind", "name")):
        wrong.append(field.invalid(path, f"{path}.dataSource", "must match dataSourceRef"))
    return wrong


def _source_errors(source: Object, path: str) -> list[FieldError]:
    kind, group = source.get("kind") or "", source.get("apiGroup") or ""
    wrong = [field.required(f"{path}.{name}") for name in ("name", "kind") if not source.get(name)]
    if not group and kind != "PersistentVolumeClaim":
        wrong.append(field.invalid(path, kind, "must be 'PersistentVolumeClaim' when referencing the default apiGroup"))
    wrong += text_errors(group, f"{path}.apiGroup", names.check_dns_subdomain) if group else []
    return wrong + (text_errors(source["namespace"], f"{path}.namespace", names.check_dns_label) if source.get("namespace") else [])


_NOT_IN_TEMPLATES = (  # in the order of ObjectMeta
    "name", "generateName", "namespace", "selfLink", "uid", "resourceVersion", "generation", "creationTimestamp", "deletionTimestamp",
    "deletionGracePeriodSeconds", "ownerReferences", "finalizers", "managedFields",
)  # fmt: skip


def claim_template_errors(template: Object, path: str) -> list[FieldError]:
    """Validate an ephemeral volume's claim template. Its metadata may have only labels and annotations."""
    metadata = template.get("metadata") or {}
    wrong = names.annotation_errors(metadata.get("annotations"), f"{path}.metadata.annotations")
    wrong += names.label_errors(metadata.get("labels"), f"{path}.metadata.labels")
    wrong += [field.forbidden(f"{path}.metadata.{name}", "cannot be set") for name in _NOT_IN_TEMPLATES if metadata.get(name)]
    return wrong + claim_spec_errors(template.get("spec") or {}, f"{path}.spec")


def modes_text(modes: Sequence[str]) -> str:
    """Access modes as ``kubectl`` writes them: each once, in a fixed order."""
    return ",".join(short for mode, short in SHORT_MODES.items() if mode in modes)
