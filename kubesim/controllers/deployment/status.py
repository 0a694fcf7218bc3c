"""Computes the status of a Deployment: its replica counts, and its Available, Progressing and ReplicaFailure conditions.

The input is a ``Rollout``: a Deployment with its new and old ReplicaSets, and the current time. Reasons and messages are upstream's.

Upstream: pkg/controller/deployment/progress.go, sync.go (calculateStatus, checkPausedConditions), util (SetDeploymentCondition).
"""

from collections.abc import Iterable, Sequence

from kubesim.api.conditions import get_condition
from kubesim.controllers.deployment.rollout import (
    Rollout,
    max_unavailable,
    progress_deadline_seconds,
    replicas_of,
    status_of,
)
from kubesim.kernel.time import SECOND, format_time, parse_time
from kubesim.types import Object

AVAILABLE, PROGRESSING, REPLICA_FAILURE = "Available", "Progressing", "ReplicaFailure"
# Reasons of the Progressing condition.
ROLLOUT_COMPLETE, TIMED_OUT = "NewReplicaSetAvailable", "ProgressDeadlineExceeded"
PAUSED, RESUMED = "DeploymentPaused", "DeploymentResumed"
Conditions = Sequence[Object]
# The status to write (None if unchanged), and the delay until the progress deadline must be checked.
StatusChange = tuple[Object | None, int | None]


def condition(type_: str, status: str, reason: str, message: str, now_ns: int) -> Object:
    """Build a Deployment condition, with its fields in upstream's order."""
    now = format_time(now_ns)
    return {"type": type_, "status": status, "lastUpdateTime": now, "lastTransitionTime": now, "reason": reason, "message": message}


def find(conditions: Iterable[Object] | None, type_: str) -> Object | None:
    """The condition of a type, or None."""
    for each in conditions or ():
        if each["type"] == type_:
            return each
    return None


def without_condition(conditions: Conditions, type_: str) -> Conditions:
    return [kept for kept in conditions if kept["type"] != type_]


def with_condition(conditions: Conditions, new: Object) -> Conditions:
    """Return the conditions with ``new`` set and moved to the end.

    If the status and the reason are unchanged, nothing changes. If only the status is unchanged, the transition time is kept.
    """
    existing = find(conditions, new["type"])
    if existing is not None and existing["status"] == new["status"]:
        if existing.get("reason") == new["reason"]:
            return conditions
        new = {**new, "lastTransitionTime": existing.get("lastTransitionTime")}
    return [*without_condition(conditions, new["type"]), new]


def pause_condition(deployment: Object, now_ns: int) -> Object | None:
    """Return the paused or resumed Progressing condition, or None if it needs no update."""
    if progress_deadline_seconds(deployment) is None:
        return None
    existing = get_condition(deployment, PROGRESSING)
    reason = existing.get("reason") if existing else ""
    paused = bool(deployment["spec"].get("paused"))
    if reason == TIMED_OUT or paused == (reason == PAUSED):
        return None
    if paused:
        return condition(PROGRESSING, "Unknown", PAUSED, "Deployment is paused", now_ns)
    return condition(PROGRESSING, "Unknown", RESUMED, "Deployment is resumed", now_ns)


def _counts(rollout: Rollout) -> Object:
    """Return a status with only the generation and the replica counts. Most zero counts are omitted."""
    spec_replicas = replicas = ready = available = terminating = 0
    for replica_set in rollout.all:
        counts = replica_set.get("status") or {}
        spec_replicas += replicas_of(replica_set)
        replicas += counts.get("replicas") or 0
        ready += counts.get("readyReplicas") or 0
        available += counts.get("availableReplicas") or 0
        terminating += counts.get("terminatingReplicas") or 0
    status: Object = {}
    if generation := rollout.deployment["metadata"].get("generation"):
        status["observedGeneration"] = generation
    if replicas:
        status["replicas"] = replicas
    if rollout.new and (updated := status_of(rollout.new, "replicas")):
        status["updatedReplicas"] = updated
    if ready:
        status["readyReplicas"] = ready
    if available:
        status["availableReplicas"] = available
    if spec_replicas > available:
        status["unavailableReplicas"] = spec_replicas - available
    if rollout.reports_terminating:
        status["terminatingReplicas"] = terminating
    return status


def _base_status(rollout: Rollout) -> Object:
    """Return a status with the replica counts and the Available condition."""
    deployment, status = rollout.deployment, _counts(rollout)
    old = deployment.get("status") or {}
    missing = replicas_of(deployment) - status.get("availableReplicas", 0)
    if missing <= 0 or missing <= max_unavailable(deployment):
        value, reason, message = "True", "MinimumReplicasAvailable", "Deployment has minimum availability."
    else:
        value, reason, message = "False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability."
    conditions, existing = old.get("conditions") or [], get_condition(deployment, AVAILABLE)
    if existing is None or existing["status"] != value or existing.get("reason") != reason:
        conditions = with_condition(conditions, condition(AVAILABLE, value, reason, message, rollout.now_ns))
    status["conditions"] = conditions
    if old.get("collisionCount") is not None:
        status["collisionCount"] = old["collisionCount"]
    return status


def scaling_status(rollout: Rollout) -> StatusChange:
    """Compute the status of a Deployment that is scaling, paused or terminating. The Progressing condition is left as it is."""
    status = _base_status(rollout)
    return (None if status == rollout.deployment.get("status") else status), None


def rollout_status(rollout: Rollout) -> StatusChange:
    """Compute the status during a rollout, including the Progressing and ReplicaFailure conditions."""
    deployment = rollout.deployment
    status = _base_status(rollout)
    conditions: Conditions = status["conditions"]
    if progress_deadline_seconds(deployment) is None:
        conditions = without_condition(conditions, PROGRESSING)
    else:
        conditions = _with_progressing(rollout, status, conditions)
    failure = _replica_failure(rollout)
    if failure is not None:
        conditions = with_condition(conditions, failure)
    elif get_condition(deployment, REPLICA_FAILURE) is not None:
        conditions = without_condition(conditions, REPLICA_FAILURE)
    status["conditions"] = conditions
    if status == deployment.get("status"):
        return None, deadline_check_delay_ns(deployment, rollout.now_ns)
    return status, None


def is_complete(deployment: Object, status: Object) -> bool:
    """Whether all replicas are updated and available, no old replica is left, and the current generation has been observed."""
    desired = replicas_of(deployment)
    if not desired == status.get("availableReplicas", 0) == status.get("updatedReplicas", 0) == status.get("replicas", 0):
        return False
    return bool(status.get("observedGeneration", 0) >= deployment["metadata"].get("generation", 0))


def _with_progressing(rollout: Rollout, status: Object, conditions: Conditions) -> Conditions:
    """Return the conditions with Progressing updated: the rollout is complete, is progressing or has timed out."""
    deployment, now_ns = rollout.deployment, rollout.now_ns
    existing = get_condition(deployment, PROGRESSING)
    was_complete = existing is not None and existing.get("reason") == ROLLOUT_COMPLETE
    if was_complete and status.get("replicas", 0) == status.get("updatedReplicas", 0):
        return conditions  # already complete: scaling is not a rollout
    subject = f'ReplicaSet "{rollout.new["metadata"]["name"]}"' if rollout.new else f'Deployment "{deployment["metadata"]["name"]}"'
    if is_complete(deployment, status):
        message = f"{subject} has successfully progressed."
        return with_condition(conditions, condition(PROGRESSING, "True", ROLLOUT_COMPLETE, message, now_ns))
    if _is_progressing(deployment, status):
        new = condition(PROGRESSING, "True", "ReplicaSetUpdated", f"{subject} is progressing.", now_ns)
        if existing is not None and existing["status"] == "True":
            new["lastTransitionTime"] = existing.get("lastTransitionTime")
        return [*without_condition(conditions, PROGRESSING), new]  # replace even an equal condition: lastUpdateTime marks the last progress
    if _is_timed_out(rollout, existing):
        return with_condition(conditions, condition(PROGRESSING, "False", TIMED_OUT, f"{subject} has timed out progressing.", now_ns))
    return conditions


def _is_progressing(deployment: Object, status: Object) -> bool:
    """Whether the new status has more updated, ready or available replicas than the stored one, or fewer old replicas."""
    old = deployment.get("status") or {}
    for field in ("updatedReplicas", "readyReplicas", "availableReplicas"):
        if status.get(field, 0) > old.get(field, 0):
            return True
    return bool(status.get("replicas", 0) - status.get("updatedReplicas", 0) < old.get("replicas", 0) - old.get("updatedReplicas", 0))


def _is_timed_out(rollout: Rollout, existing: Object | None) -> bool:
    if existing is None or existing.get("reason") == ROLLOUT_COMPLETE:
        return False
    if existing.get("reason") == TIMED_OUT:
        return True
    deadline = progress_deadline_seconds(rollout.deployment)
    return deadline is not None and _last_update_ns(existing) + deadline * SECOND < rollout.now_ns


def _last_update_ns(existing: Object) -> int:
    """Return a condition's ``lastUpdateTime``. If a client or a dump has left it out, it is long ago, like Go's zero time."""
    text = existing.get("lastUpdateTime")
    return parse_time(text) if text else 0


def deadline_check_delay_ns(deployment: Object, now_ns: int) -> int | None:
    """Return the delay until one second after the progress deadline, as upstream, or None if no deadline applies.

    A rollout that has completed once has no deadline, whatever happens to its Pods later. Upstream keeps requeueing it anyway.
    """
    deadline = progress_deadline_seconds(deployment)
    existing = get_condition(deployment, PROGRESSING)
    if deadline is None or existing is None:
        return None
    if existing.get("reason") in (TIMED_OUT, ROLLOUT_COMPLETE) or is_complete(deployment, deployment["status"]):
        return None
    return max(_last_update_ns(existing) + deadline * SECOND - now_ns, 0) + SECOND


def _replica_failure(rollout: Rollout) -> Object | None:
    """The ReplicaFailure condition of the new ReplicaSet, or else of any other, as a condition of the Deployment."""
    for replica_set in (rollout.new, *rollout.old) if rollout.new else rollout.old:
        failure = get_condition(replica_set, REPLICA_FAILURE)
        if failure is not None:
            time = failure.get("lastTransitionTime")
            new = {"type": REPLICA_FAILURE, "status": failure["status"], "lastUpdateTime": time, "lastTransitionTime": time}
            return {**new, "reason": failure.get("reason", ""), "message": failure.get("message", "")}
    return None
