"""Validation shared by ReplicaSet, Deployment, StatefulSet, DaemonSet and Job: the selector, the Pod template and the status counts.

Upstream: pkg/apis/apps/validation/validation.go.
"""

from collections.abc import Sequence
from typing import Any

from kubesim.api import field, names, selectors
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import negative_fields_errors
from kubesim.api.kinds.parts.label_selector import label_selector_errors
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_update_errors
from kubesim.api.kinds.parts.pod_annotations import pod_annotation_errors
from kubesim.api.kinds.parts.pod_validation import pod_spec_errors
from kubesim.api.memo import IdentityMemo
from kubesim.types import Object

SELECTOR_MISMATCH = "`selector` does not match template `labels`"


def selector_errors(spec: Object, when_empty: str) -> list[FieldError]:
    """Return errors if ``spec.selector`` is missing, empty or malformed. ``when_empty`` is the message for an empty one."""
    selector = spec.get("selector")
    if selector is None:
        return [field.required("spec.selector")]
    errs = label_selector_errors(selector, "spec.selector")
    if not selector.get("matchLabels") and not selector.get("matchExpressions"):
        errs.append(field.invalid("spec.selector", selector, when_empty))
    return errs


def _is_malformed(selector: Object | None) -> bool:
    try:
        selectors.from_object(selector)
    except ValueError:
        return True
    return False


def template_errors(spec: Object, path: str, *, with_spec: bool = True) -> list[FieldError]:
    """Validate a workload's Pod template: it must match the selector and have ``restartPolicy: Always``.

    ``with_spec=False`` skips the Pod spec, which a StatefulSet validates together with the volumes of its claims.
    """
    template, selector = spec.get("template") or {}, spec.get("selector")
    if _is_malformed(selector):
        return [field.invalid("spec.selector", _without_empty(selector), "invalid label selector")]
    errs = selector_matches_template_errors(selector, template, path)
    errs += pod_template_errors(template, path) if with_spec else template_metadata_errors(template, path)
    # An error about the list of containers itself is reported without the errors about the restart policy.
    if errs and any(error.field == f"{path}.spec.containers" for error in errs):
        return errs
    return errs + restart_policy_errors(template, path)


def _without_empty(selector: Any) -> Any:
    """Return the selector as upstream prints it, without empty lists in its expressions."""
    expressions = [{key: value for key, value in term.items() if value != []} for term in selector.get("matchExpressions") or ()]
    return {**selector, "matchExpressions": expressions} if expressions else selector


# Cached by identity: a CronJob and its Jobs, or a Deployment and its ReplicaSets, share one Pod spec.
_is_pod_spec_invalid: IdentityMemo[bool] = IdentityMemo(lambda spec: bool(pod_spec_errors(spec, "")))


def pod_template_errors(template: Object, path: str) -> list[FieldError]:
    """Validate a Pod template: metadata and spec (ValidatePodTemplateSpec)."""
    errs = template_metadata_errors(template, path)
    spec = template.get("spec") or {}
    if _is_pod_spec_invalid(spec):
        errs += pod_spec_errors(spec, f"{path}.spec")
    if spec.get("ephemeralContainers"):
        errs.append(field.forbidden(f"{path}.spec.ephemeralContainers", "ephemeral containers not allowed in pod template"))
    return errs


def template_metadata_errors(template: Object, path: str) -> list[FieldError]:
    """Validate the labels and annotations of a Pod template."""
    metadata = template.get("metadata") or {}
    errs = names.label_errors(metadata.get("labels"), f"{path}.labels")
    annotations = metadata.get("annotations")
    if not annotations:
        return errs
    errs += names.annotation_errors(annotations, f"{path}.annotations")
    return errs + pod_annotation_errors(annotations, template.get("spec") or {}, f"{path}.annotations")


def selector_matches_template_errors(selector: Object | None, template: Object, path: str) -> list[FieldError]:
    """Return an error if the selector does not match the labels of the template."""
    compiled = selectors.from_object(selector)
    labels = (template.get("metadata") or {}).get("labels")
    if compiled.is_empty or compiled.matches(labels or {}):
        return []
    error_value = dict(sorted(labels.items())) if labels else labels
    return [field.invalid(f"{path}.metadata.labels", error_value, SELECTOR_MISMATCH)]


def restart_policy_errors(template: Object, path: str) -> list[FieldError]:
    """Validate a long-running workload's template: it needs ``restartPolicy: Always`` and no ``activeDeadlineSeconds``."""
    spec = template.get("spec") or {}
    errs: list[FieldError] = []
    if spec.get("restartPolicy", "Always") != "Always":
        errs.append(field.not_supported(f"{path}.spec.restartPolicy", spec["restartPolicy"], ["Always"]))
    if spec.get("activeDeadlineSeconds") is not None:
        errs.append(field.forbidden(f"{path}.spec.activeDeadlineSeconds", "activeDeadlineSeconds in ReplicaSet is not Supported"))
    return errs


_NOT_MORE_THAN_REPLICAS = "cannot be greater than status.replicas"


def selector_update_errors(new: Object, old: Object) -> list[FieldError]:
    """Validate an update of a kind whose selector cannot change."""
    errs = metadata_update_errors(new, old)
    return errs + immutable_errors(new["spec"].get("selector"), old["spec"].get("selector"), "spec.selector")


def replica_status_errors(new: Object, old: Object) -> list[FieldError]:
    """Validate a status update of a ReplicaSet. Its counts must not be negative or too large (ValidateReplicaSetStatus)."""
    status = new.get("status") or {}
    bounded = ("fullyLabeledReplicas", "readyReplicas", "availableReplicas")
    counts = ("replicas", *bounded, "observedGeneration", "terminatingReplicas")
    errs = metadata_update_errors(new, old)
    return errs + status_count_errors(status, counts, bounded) + available_replicas_errors(status, "readyReplicas")


def status_count_errors(status: Object, counts: Sequence[str], bounded: Sequence[str]) -> list[FieldError]:
    """Return errors for the ``counts`` fields that are negative and the ``bounded`` fields that exceed ``replicas``."""
    errs = negative_fields_errors(status, "status", *counts)
    replicas = status.get("replicas") or 0
    for name in bounded:
        count = status.get(name) or 0
        if count > replicas:
            errs.append(field.invalid(f"status.{name}", count, _NOT_MORE_THAN_REPLICAS))
    return errs


def available_replicas_errors(status: Object, ready_field_name: str) -> list[FieldError]:
    """Return an error if ``availableReplicas`` exceeds ``readyReplicas``. ``ready_field_name`` is that field's name in the message."""
    available = status.get("availableReplicas") or 0
    if available <= (status.get("readyReplicas") or 0):
        return []
    return [field.invalid("status.availableReplicas", available, f"cannot be greater than {ready_field_name}")]


def collision_count_errors(new: Object, old: Object) -> list[FieldError]:
    """Return an error if ``collisionCount`` decreased. Revision names depend on it."""
    after = (new.get("status") or {}).get("collisionCount")
    before = (old.get("status") or {}).get("collisionCount")
    return [] if before is None or (after or 0) >= before else [field.invalid("status.collisionCount", after or 0, "cannot be decremented")]
