"""Helpers for a Job's Pods: failure and finish time, back-off, and building new Pods.

Upstream: pkg/controller/job (job_controller.go, backoff_utils.go, indexed_job_utils.go).
"""

from collections.abc import Sequence

from kubesim.api.meta import annotations_of, finalizers_of, phase_of
from kubesim.apiserver.requests import create
from kubesim.controllers.common.owned_pods import ready_condition
from kubesim.controllers.common.ownership import pod_metadata
from kubesim.controllers.job.indexes import INDEX
from kubesim.kernel.time import MINUTE, SECOND, parse_time
from kubesim.types import Object

FINALIZER = "batch.kubernetes.io/job-tracking"
FAILURE_COUNT = "batch.kubernetes.io/job-index-failure-count"
IGNORED_COUNT = "batch.kubernetes.io/job-index-ignored-failure-count"
GENERATE_NAME_LENGTH_MAX = 58  # the apiserver cuts a longer prefix, and the index with it
BACKOFF_NS, BACKOFF_NS_MAX = 10 * SECOND, 10 * MINUTE


def is_tracked(pod: Object) -> bool:
    """Whether a Pod still has the Job tracking finalizer, which means that it has not been counted yet."""
    return FINALIZER in finalizers_of(pod)


def replaces_only_failed(job: Object) -> bool:
    """Whether ``podReplacementPolicy`` is Failed, so that terminating Pods are not replaced yet."""
    return job["spec"].get("podReplacementPolicy") == "Failed"


def is_failed(pod: Object, job: Object) -> bool:
    """Whether the Job treats a Pod as failed. A terminating Pod counts as failed too, unless ``podReplacementPolicy`` is Failed."""
    phase = phase_of(pod)
    if phase == "Failed" or replaces_only_failed(job):
        return phase == "Failed"
    return bool(pod["metadata"].get("deletionTimestamp")) and phase != "Succeeded"


def is_terminating(pod: Object) -> bool:
    """Whether a Pod is being deleted and is not in a terminal phase yet."""
    return phase_of(pod) not in ("Succeeded", "Failed") and bool(pod["metadata"].get("deletionTimestamp"))


def finished_ns(pod: Object) -> int:
    """Return when a Pod finished.

    That is the first available of: the last exit if all containers have exited, its transition to not ready, the request to delete it,
    and its creation.
    """
    status = pod.get("status") or {}
    sidecars = {each["name"] for each in pod["spec"].get("initContainers") or () if each.get("restartPolicy") == "Always"}
    sidecar_statuses = [each for each in status.get("initContainerStatuses") or () if each["name"] in sidecars]
    times = _exit_times(sidecar_statuses)
    if times is not None:
        times += _exit_times(status.get("containerStatuses") or ()) or ()
    if times:
        return max(times)
    condition = ready_condition(pod)
    if condition is not None and condition["status"] == "False" and condition.get("lastTransitionTime"):
        return parse_time(condition["lastTransitionTime"])
    metadata = pod["metadata"]
    if metadata.get("deletionTimestamp"):
        return parse_time(metadata["deletionTimestamp"]) - (metadata.get("deletionGracePeriodSeconds") or 0) * SECOND
    return parse_time(metadata["creationTimestamp"])


def _exit_times(statuses: Sequence[Object]) -> list[int] | None:
    """Return when each of these containers exited, or None if one has not."""
    times = [((each.get("state") or {}).get("terminated") or {}).get("finishedAt") for each in statuses]
    return [parse_time(time) for time in times if time] if all(times) else None


def backoff_left_ns(failures: int, last_failure_ns: int, now_ns: int) -> int:
    """Return the remaining back-off. It is 10 s after one failure, doubles with each consecutive one, and is capped at 10 minutes."""
    if failures <= 0:
        return 0
    wait_ns = min(BACKOFF_NS << min(failures - 1, 20), BACKOFF_NS_MAX)
    return max(last_failure_ns + wait_ns - now_ns, 0)


def failure_count(pod: Object, annotation: str = FAILURE_COUNT) -> int:
    """Return how often a Pod's index had failed before this Pod, according to the given annotation."""
    text = annotations_of(pod).get(annotation, "0")
    return int(text) if text.isdigit() else 0


def absolute_failure_count(pod: Object) -> int:
    """Return the index's earlier failures, including those ignored by the Pod failure policy."""
    return failure_count(pod) + failure_count(pod, IGNORED_COUNT)


def restarts_of(pod: Object) -> int:
    status = pod.get("status") or {}
    containers = (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ()))
    return sum(container.get("restartCount", 0) for container in containers)


class PodBuilder:
    """Builds the Pods of one Job, sharing the parts that are identical."""

    __slots__ = ("_indexed", "_job", "_metadata", "_spec", "shared_request")

    def __init__(self, job: Object) -> None:
        template = job["spec"]["template"]
        template_metadata = template.get("metadata") or {}
        self._job = job
        self._indexed = job["spec"].get("completionMode") == "Indexed"
        finalizers = template_metadata.get("finalizers") or []
        self._metadata = pod_metadata(job, template_metadata, "labels", "annotations")
        self._metadata["finalizers"] = finalizers if FINALIZER in finalizers else [*finalizers, FINALIZER]
        self._spec = _with_index_variable(template["spec"]) if self._indexed else template["spec"]
        # Without indexes, one request creates every Pod, so the apiserver validates its body once.
        self.shared_request = None if self._indexed else create("pods", job["metadata"]["namespace"], self.build(index=0))

    def build(self, index: int, failures: int | None = None, ignored: int = 0) -> Object:
        """Build a Pod, for ``index`` if the Job is indexed. ``failures`` is given when ``backoffLimitPerIndex`` is set."""
        if not self._indexed:
            return {"kind": "Pod", "apiVersion": "v1", "metadata": self._metadata, "spec": self._spec}
        name = self._job["metadata"]["name"]
        annotations = {**(self._metadata.get("annotations") or {}), INDEX: str(index)}
        if failures is not None:
            annotations[FAILURE_COUNT] = str(failures)
            if ignored:
                annotations[IGNORED_COUNT] = str(ignored)
        labels = {**(self._metadata.get("labels") or {}), INDEX: str(index)}
        suffix = f"-{index}-"
        prefix = name[: GENERATE_NAME_LENGTH_MAX - len(suffix)] + suffix
        metadata = {**self._metadata, "generateName": prefix, "labels": labels, "annotations": annotations}
        return {"kind": "Pod", "apiVersion": "v1", "metadata": metadata, "spec": {**self._spec, "hostname": f"{name}-{index}"}}


def _with_index_variable(spec: Object) -> Object:
    """Return a Pod spec in which every container has JOB_COMPLETION_INDEX, taken from the Pod's index label."""
    source = {"fieldRef": {"fieldPath": f"metadata.labels['{INDEX}']"}}
    changed = {**spec}
    for field in ("initContainers", "containers"):
        if spec.get(field):
            changed[field] = [_with_variable(container, source) for container in spec[field]]
    return changed


def _with_variable(container: Object, source: Object) -> Object:
    variables = container.get("env") or []
    if any(variable["name"] == "JOB_COMPLETION_INDEX" for variable in variables):
        return container
    return {**container, "env": [*variables, {"name": "JOB_COMPLETION_INDEX", "valueFrom": source}]}
