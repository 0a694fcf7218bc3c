"""What ReplicaSet, Deployment, StatefulSet, DaemonSet and Job share: a selector that must match a Pod template.

Upstream: pkg/apis/apps/validation/validation.go.
"""

from collections.abc import Sequence
from typing import Any

from kubesim.api import field, names, selectors
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import not_negative
from kubesim.api.kinds.parts.label_selector import label_selector_errors
from kubesim.api.kinds.parts.pod_annotations import pod_annotation_errors
from kubesim.api.kinds.parts.pod_validation import pod_spec_errors
from kubesim.api.memo import IdentityMemo
from kubesim.types import Object

SELECTOR_MISMATCH = "`selector` does not match template `labels`"


def selector_errors(spec: Object, when_empty: str) -> list[FieldError]:
    """A selector that is missing, empty or malformed, as a workload may not have it."""
    selector = spec.get("selector")
    if selector is None:
        return [field.required("spec.selector")]
    wrong = label_selector_errors(selector, "spec.selector")
    if not selector.get("matchLabels") and not selector.get("matchExpressions"):
        wrong.append(field.invalid("spec.selector", selector, when_empty))
    return wrong


def _is_malformed(selector: Object | None) -> bool:
    try:
        selectors.from_object(selector)
    except ValueError:
        return True
    return False


def template_errors(spec: Object, path: str, *, with_spec: bool = True) -> list[FieldError]:
    """Validate a workload's Pod template: it must match the selector and have ``restartPolicy: Always``.

    ``with_spec=False`` skips the Pod spec, as upstream does for a StatefulSet, whose claim volumes are added only at Pod creation.
    """
    template, selector = spec.get("template") or {}, spec.get("selector")
    if _is_malformed(selector):
        return [field.invalid("spec.selector", _without_empty(selector), "invalid label selector")]
    wrong = selector_matches_template_errors(selector, template, path)
    wrong += pod_template_errors(template, path) if with_spec else template_metadata_errors(template, path)
    if wrong and any(error.field == f"{path}.spec.containers" for error in wrong):
        return wrong
    return wrong + restart_policy_errors(template, path)


def _without_empty(selector: Any) -> Any:
    """A selector as upstream writes it: empty lists are left out."""
    expressions = [{key: value for key, value in term.items() if value != []} for term in selector.get("matchExpressions") or ()]
    return {**selector, "matchExpressions": expressions} if expressions else selector


# Cached by identity: a CronJob and its Jobs, or a Deployment and its ReplicaSets, share one Pod spec.
_is_wrong: IdentityMemo[bool] = IdentityMemo(lambda spec: bool(pod_spec_errors(spec, "")))


def pod_template_errors(template: Object, path: str) -> list[FieldError]:
    """Errors of a Pod template: metadata and spec (ValidatePodTemplateSpec)."""
    wrong, spec = template_metadata_errors(template, path), template.get("spec") or {}
    wrong += pod_spec_errors(spec, f"{path}.spec") if _is_wrong(spec) else []
    if spec.get("ephemeralContainers"):
        wrong.append(field.forbidden(f"{path}.spec.ephemeralContainers", "ephemeral containers not allowed in pod template"))
    return wrong


def template_metadata_errors(template: Object, path: str) -> list[FieldError]:
    """Errors of the labels and annotations of a Pod template."""
    metadata = template.get("metadata") or {}
    wrong = names.label_errors(metadata.get("labels"), f"{path}.labels")
    if not (annotations := metadata.get("annotations")):
        return wrong
    wrong += names.annotation_errors(annotations, f"{path}.annotations")
    return wrong + pod_annotation_errors(annotations, template.get("spec") or {}, f"{path}.annotations")


def selector_matches_template_errors(selector: Object | None, template: Object, path: str) -> list[FieldError]:
    """An error when the selector does not match the labels of the template."""
    compiled = selectors.from_object(selector)
    labels = (template.get("metadata") or {}).get("labels")
    if compiled.is_empty or compiled.matches(labels or {}):
        return []
    shown = dict(sorted(labels.items())) if labels else labels
    return [field.invalid(f"{path}.metadata.labels", shown, SELECTOR_MISMATCH)]


def restart_policy_errors(template: Object, path: str) -> list[FieldError]:
    """A long-running workload's template needs ``restartPolicy: Always`` and no ``activeDeadlineSeconds``."""
    spec = template.get("spec") or {}
    wrong: list[FieldError] = []
    if spec.get("restartPolicy", "Always") != "Always":
        wrong.append(field.not_supported(f"{path}.spec.restartPolicy", spec["restartPolicy"], ["Always"]))
    if spec.get("activeDeadlineSeconds") is not None:
        wrong.append(field.forbidden(f"{path}.spec.activeDeadlineSeconds", "activeDeadlineSeconds in ReplicaSet is not Supported"))
    return wrong


_NOT_MORE_THAN_REPLICAS = "cannot be greater than status.replicas"


def replica_status_errors(status: Object) -> list[FieldError]:
    """Errors of a ReplicaSet's status: no count negative, none above the replicas (ValidateReplicaSetStatus)."""
    bounded = ("fullyLabeledReplicas", "readyReplicas", "availableReplicas")
    counts = ("replicas", *bounded, "observedGeneration", "terminatingReplicas")
    return status_count_errors(status, counts, bounded) + available_errors(status, "readyReplicas")


def status_count_errors(status: Object, counts: Sequence[str], bounded: Sequence[str]) -> list[FieldError]:
    """Counts of a status below zero, and ``bounded`` ones above ``replicas``."""
    wrong, replicas = not_negative(status, "status", counts), status.get("replicas") or 0
    for name in bounded:
        if (count := status.get(name) or 0) > replicas:
            wrong.append(field.invalid(f"status.{name}", count, _NOT_MORE_THAN_REPLICAS))
    return wrong


def available_errors(status: Object, ready: str) -> list[FieldError]:
    """``availableReplicas`` may not exceed ``readyReplicas``, which the message calls ``ready``."""
    available = status.get("availableReplicas") or 0
    if available <= (status.get("readyReplicas") or 0):
        return []
    return [field.invalid("status.availableReplicas", available, f"cannot be greater than {ready}")]


def collision_errors(new: Object, old: Object) -> list[FieldError]:
    """``collisionCount`` may not decrease, because revision names depend on it."""
    after, before = (new.get("status") or {}).get("collisionCount"), (old.get("status") or {}).get("collisionCount")
    return [] if before is None or (after or 0) >= before else [field.invalid("status.collisionCount", after or 0, "cannot be decremented")]
