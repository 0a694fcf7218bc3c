"""Validation of ObjectMeta. Only the name syntax differs between kinds.

Upstream: apimachinery/pkg/api/validation/objectmeta.go. The order of checks is upstream's, and so is the order of errors.
"""

from collections.abc import Sequence
from typing import Any

from kubesim._core.support import texts
from kubesim._core.support.revised import equal_except
from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.go_dump import as_struct
from kubesim.types import Object

IMMUTABLE = "field is immutable"
_STANDARD_FINALIZERS = frozenset(("orphan", "foregroundDeletion", "kubernetes"))


def metadata_errors(
    obj: Object, *, namespaced: bool = True, check: names.Check = names.check_dns_subdomain, is_custom: bool = False
) -> list[FieldError]:
    """Errors of ``metadata``; ``check`` is the syntax of the kind's names. Plain metadata cost one compiled call."""
    metadata = obj["metadata"]
    if texts.is_plain_metadata(metadata, namespaced) and (
        check is names.check_dns_subdomain or not (metadata.get("generateName") or check(metadata["name"]))
    ):
        return []
    wrong: list[FieldError] = []
    if generate := metadata.get("generateName"):
        wrong += _generate_name_errors(generate, check)
    name = metadata.get("name", "")
    if not name:
        wrong.append(field.required("metadata.name", "name or generateName is required"))
    else:
        wrong += [field.invalid("metadata.name", name, message) for message in check(name)]
    namespace = metadata.get("namespace")
    if namespaced or namespace:
        wrong += _namespace_errors(metadata, namespaced)
    if labels := metadata.get("labels"):
        wrong += names.label_errors(labels, "metadata.labels")
    if annotations := metadata.get("annotations"):
        wrong += names.annotation_errors(annotations, "metadata.annotations")
    if references := metadata.get("ownerReferences"):
        wrong += owner_reference_errors(references)
    if finalizers := metadata.get("finalizers"):
        wrong += finalizer_errors(finalizers, is_custom)
    return wrong


def _generate_name_errors(prefix: str, check: names.Check) -> tuple[FieldError, ...]:
    """A prefix may end in a dash: upstream masks that one before the check."""
    masked = prefix[:-1] + "a" if len(prefix) > 1 and prefix.endswith("-") else prefix
    return tuple(field.invalid("metadata.generateName", prefix, message) for message in check(masked))


def _namespace_errors(metadata: Object, namespaced: bool) -> list[FieldError]:
    namespace = metadata.get("namespace", "")
    if not namespaced:
        return [field.forbidden("metadata.namespace", "not allowed on this type")] if namespace else []
    if not namespace:
        return [field.required("metadata.namespace")]
    return [field.invalid("metadata.namespace", namespace, message) for message in names.check_dns_label(namespace)]


def owner_reference_errors(references: Sequence[Object]) -> list[FieldError]:
    """Errors of owner references: each complete, at most one controller."""
    wrong: list[FieldError] = []
    controller = ""
    for reference in references:
        wrong += _one_owner_errors(reference, "metadata.ownerReferences")  # upstream names no index
        if reference.get("controller"):
            if controller:
                detail = (
                    f'Only one reference can have Controller set to true. Found "true" in references for {controller} and '
                    f"{reference.get('kind', '')}/{reference.get('name', '')}"
                )
                wrong.append(field.invalid("metadata.ownerReferences", list(references), detail))
            controller = f"{reference.get('kind', '')}/{reference.get('name', '')}"
    return wrong


def _one_owner_errors(reference: Object, path: str) -> list[FieldError]:
    wrong: list[FieldError] = []
    version = reference.get("apiVersion", "")
    if not version.rpartition("/")[2]:
        wrong.append(field.invalid(f"{path}.apiVersion", version, "version must not be empty"))
    for name in ("kind", "name", "uid"):
        if not reference.get(name):
            wrong.append(field.invalid(f"{path}.{name}", reference.get(name, ""), "must not be empty"))
    if (version, reference.get("kind")) == ("v1", "Event"):
        wrong.append(field.invalid(path, reference, "/v1, Kind=Event is disallowed from being an owner"))
    return wrong


def is_unqualified(finalizer: str) -> bool:
    """Whether a finalizer lacks a domain: an error for a built-in kind, a warning for a custom resource."""
    return "/" not in finalizer and finalizer not in _STANDARD_FINALIZERS


def finalizer_errors(finalizers: Sequence[str], is_custom: bool = False) -> list[FieldError]:
    """Errors of finalizers: qualified names, not both orphan and foregroundDeletion."""
    wrong: list[FieldError] = []
    for index, finalizer in enumerate(finalizers):
        at = "metadata.finalizers"
        wrong += [field.invalid(at, finalizer, message) for message in names.check_qualified_name(finalizer)]
        if not is_custom and is_unqualified(finalizer):
            detail = "name is neither a standard finalizer name nor is it fully qualified"
            wrong.append(field.invalid(f"{at}[{index}]", finalizer, detail))
    if "orphan" in finalizers and "foregroundDeletion" in finalizers:
        detail = "finalizer foregroundDeletion and orphan cannot be both set"
        wrong.append(field.invalid("metadata.finalizers", list(finalizers), detail))
    return wrong


_IMMUTABLE_FIELDS = ("name", "namespace", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds")


def metadata_update_errors(new: Object, old: Object) -> list[FieldError]:
    """Validate a metadata update. A dict or list that is the same object as before is skipped."""
    after, before = new["metadata"], old["metadata"]
    if equal_except(after, before, "resourceVersion"):
        return []  # the common case: only resourceVersion differs
    wrong: list[FieldError] = []
    if before.get("deletionTimestamp") is not None:
        kept = before.get("finalizers") or ()
        added = [name for name in after.get("finalizers") or () if name not in kept]
        if added:
            detail = f"no new finalizers can be added if the object is being deleted, found new finalizers {_strings(added)}"
            wrong.append(field.forbidden("metadata.finalizers", detail))
    if after.get("generation", 0) < before.get("generation", 0):
        wrong.append(field.invalid("metadata.generation", after.get("generation", 0), "must not be decremented"))
    for name in _IMMUTABLE_FIELDS:
        if after.get(name) != before.get(name):
            missing = "" if name in ("name", "namespace", "uid") else None
            wrong.append(field.invalid(f"metadata.{name}", after.get(name, missing), IMMUTABLE))
    if (labels := after.get("labels")) and labels is not before.get("labels"):
        wrong += names.label_errors(labels, "metadata.labels")
    if (annotations := after.get("annotations")) and annotations is not before.get("annotations"):
        wrong += names.annotation_errors(annotations, "metadata.annotations")
    if (references := after.get("ownerReferences")) and references is not before.get("ownerReferences"):
        wrong += owner_reference_errors(references)
    return wrong


def _strings(values: Sequence[str]) -> str:
    """A list of strings as Go's %#v of []string."""
    return "[]string{" + ", ".join(field.quote(value) for value in values) + "}"


def immutable_errors(new: Any, old: Any, path: str, struct: str = "") -> list[FieldError]:
    """An error if an immutable field changed. With ``struct``, the value is shown as that Go struct."""
    if new is old or new == old:
        return []
    return [field.invalid(path, as_struct(new, struct) if struct else new, IMMUTABLE)]


def not_negative_errors(value: int | None, path: str) -> list[FieldError]:
    """An error for a number below zero; None is fine."""
    return [field.invalid(path, value, names.NOT_NEGATIVE)] if value is not None and value < 0 else []
