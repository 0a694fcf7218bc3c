"""The invariants of Deployments: the bounds and the progress of a rollout, its revisions, and its status."""

from kubesim.api import meta
from kubesim.observe.stalled_rollouts import awaits_scaling, stall_of
from kubesim.testing.invariants import rules
from kubesim.testing.invariants.contract import Checks, Problems
from kubesim.testing.invariants.state import DEPLOYMENTS, REPLICA_SETS, State, Unknown, Write
from kubesim.testing.invariants.terms import condition, count, describe, field, has, is_same_template
from kubesim.testing.invariants.watchdog import bounds, is_terminal
from kubesim.types import Object

checks = Checks("deployment-controller", DEPLOYMENTS)
ROLLBACK_TO = "deprecated.deployment.rollback.to"
COMPLETE, TIMED_OUT = "NewReplicaSetAvailable", "ProgressDeadlineExceeded"
NO_DEADLINE = 2**31 - 1


def _size(*replica_sets: Object) -> int:
    return sum(each["spec"]["replicas"] for each in replica_sets)


def _available(*replica_sets: Object) -> int:
    return sum(min(count(each, "availableReplicas"), _size(each)) for each in replica_sets)


def _revision(obj: Object) -> int:
    text = meta.annotations_of(obj).get("deployment.kubernetes.io/revision", "0")
    if not text.isdecimal():
        raise Unknown
    return int(text)


def _is_current(deployment: Object, replica_set: Object) -> bool:
    return is_same_template(deployment["spec"]["template"], replica_set["spec"]["template"])


def _split(state: State, deployment: Object) -> tuple[Object | None, list[Object]]:
    """Return the oldest ReplicaSet with the current template, and the others."""
    owned = state.children(deployment, REPLICA_SETS)
    current = [each for each in owned if _is_current(deployment, each)]
    new = min(current, key=lambda each: (each["metadata"]["creationTimestamp"], meta.name_of(each)), default=None)
    return new, [each for each in owned if each is not new]


def _is_rolling(deployment: Object) -> bool:
    return field(deployment, "spec", "strategy", "type") != "Recreate"


def _has_pods(state: State, replica_sets: list[Object]) -> bool:
    return any(not is_terminal(pod) for each in replica_sets for pod in state.children(each))


@checks.at_child(rules.ROLLOUT, "create", "update", resource=REPLICA_SETS)
def _resizes_within_bounds(state: State, deployment: Object, written: Object) -> Problems:
    """A ReplicaSet grows only within ``maxSurge`` and the strategy, shrinks only within ``maxUnavailable``, and scales in proportion."""
    before = state.get(REPLICA_SETS, meta.key_of(written))
    if before is not None and _size(before) == _size(written):
        return
    if before is None and ROLLBACK_TO in meta.annotations_of(deployment) and not _is_rolling(deployment):
        return  # as upstream, a rollback first creates the ReplicaSet of the present template, without waiting for the old Pods
    owned = state.children(deployment, REPLICA_SETS)
    others = [each for each in owned if each is not before]
    resized = [each.old for each in state.earlier if each.resource == REPLICA_SETS and each.old]
    if awaits_scaling(deployment, written):
        yield "is not annotated with the replicas of its Deployment"
    if deployment["spec"].get("paused") or any(awaits_scaling(deployment, each) for each in (*owned, *resized)):
        yield from _scaling_problems(deployment, written, others, resized)
    elif before is None or _size(written) > _size(before):
        yield from _growth_problems(state, deployment, written, others)
    elif _is_rolling(deployment) and _available(written) < _available(before):
        left, minimum = _available(written, *others), _size(deployment) - bounds(deployment)[1]
        if left < minimum:
            yield f"leaves {left} Pods available; maxUnavailable asks for {minimum}"


def _scaling_problems(deployment: Object, written: Object, others: list[Object], resized: list[Object]) -> Problems:
    """A change of ``replicas`` goes to the only ReplicaSet with Pods, or is spread over all of them."""
    active = list(filter(_size, others))
    if not active and not resized and _size(written) != _size(deployment):
        yield f"wants {_size(written)} of {_size(deployment)} Pods, and is alone"
    is_last = bool(resized) and set(map(meta.uid_of, resized)) == set(map(meta.uid_of, active))
    allowed = _size(deployment) + bounds(deployment)[0]
    if is_last and _size(written) and _size(written, *others) != allowed:
        yield f"ends a proportional scaling with {_size(written, *others)} Pods; expected {allowed}"


def _growth_problems(state: State, deployment: Object, written: Object, others: list[Object]) -> Problems:
    allowed = _size(deployment) + bounds(deployment)[0]
    if not _is_current(deployment, written):
        yield "grows with an old template"
    if _size(written) > _size(deployment) or (_size(written) and _size(written, *others) > allowed):
        yield f"wants {_size(written)} Pods beside {_size(*others)} old ones; replicas is {_size(deployment)}, and {allowed} with maxSurge"
    if not _is_rolling(deployment) and _has_pods(state, others):
        yield "grows while old Pods run, against the strategy Recreate"


@checks.at_child(rules.HISTORY, "create", resource=REPLICA_SETS)
def _creates_one_revision_for_a_template(state: State, deployment: Object, written: Object) -> Problems:
    """A Deployment creates a ReplicaSet only for a template that has none, and not while it is paused or deleted."""
    new, _ = _split(state, deployment)
    if new is not None:
        yield f"repeats {describe(new)}"
    if deployment["spec"].get("paused") or meta.is_terminating(deployment):
        yield "belongs to a paused or deleted Deployment"


@checks.at_child(rules.HISTORY, "delete", resource=REPLICA_SETS)
def _deletes_only_old_history(state: State, deployment: Object, deleted: Object) -> Problems:
    """A Deployment deletes only an old, empty ReplicaSet beyond ``revisionHistoryLimit``."""
    new, old = _split(state, deployment)
    kept = [each for each in old if each is not deleted and not meta.is_terminating(each)]
    newer = [each for each in kept if _revision(each) >= _revision(deleted)]
    if deleted is new or _size(deleted) or count(deleted, "replicas"):
        yield "is in use"
    elif len(newer) < deployment["spec"]["revisionHistoryLimit"]:
        yield "is within revisionHistoryLimit"


def _is_rolling_out(state: State, deployment: Object) -> bool:
    """Whether the controller takes the steps of a rollout, and does not only scale."""
    if deployment["spec"].get("paused") or meta.is_terminating(deployment):
        return False
    return not stall_of(deployment, state.children(deployment, REPLICA_SETS))


@checks.final(rules.REPLICAS, is_prompt=True)
def _has_gone_as_far_as_it_may(state: State, deployment: Object) -> Problems:
    """No further step of a rollout or a scaling is possible within the Deployment's bounds."""
    new, old = _split(state, deployment)
    if not _is_rolling_out(state, deployment):
        may_go_on = _may_scale(state, deployment)
    elif _is_rolling(deployment):
        may_go_on = new is None or _may_roll(deployment, new, old)
    else:
        may_go_on = _size(*old) > 0 or _may_recreate(state, deployment, new, old)
    if may_go_on:
        yield f"wants {_size(deployment)} Pods, and has stopped at {_size(new) if new else 'no'} new and {_size(*old)} old ones"


def _may_scale(state: State, deployment: Object) -> bool:
    """Outside a rollout, the only ReplicaSet with Pods follows ``replicas``."""
    sizes = list(map(_size, state.children(deployment, REPLICA_SETS)))
    return bool(sizes) and max(sizes) == sum(sizes) != _size(deployment) and not meta.is_terminating(deployment)


def _may_roll(deployment: Object, new: Object, old: list[Object]) -> bool:
    wanted = _size(deployment)
    surge, unavailable = bounds(deployment)
    may_grow = _size(new) < wanted and _size(new, *old) < wanted + surge
    may_shrink = _size(*old) > 0 and _size(*old) + _available(new) > wanted - unavailable
    return may_grow or may_shrink or _size(new) > wanted


def _may_recreate(state: State, deployment: Object, new: Object | None, old: list[Object]) -> bool:
    """As upstream, only the removal of an old Pod is sure to wake the controller, and not its end or the loss of its owner."""
    if not state.deserted_owners.isdisjoint(map(meta.uid_of, old)):
        return False
    waits = any(count(each, "replicas") or any(map(meta.is_terminating, state.children(each))) for each in old)
    return not waits and (new is None or _size(new) != _size(deployment))


@checks.final(rules.HISTORY)
def _keeps_its_history(state: State, deployment: Object) -> Problems:
    """The current ReplicaSet has the highest revision and the Deployment's ``minReadySeconds``, and the old ones are trimmed."""
    new, old = _split(state, deployment)
    if new is None or meta.is_terminating(deployment):
        return
    if _revision(deployment) != _revision(new) or any(_revision(each) >= _revision(new) for each in old):
        yield f"has revision {_revision(deployment)}, its ReplicaSet {_revision(new)}, and the old ones {sorted(map(_revision, old))}"
    if new["spec"].get("minReadySeconds", 0) != deployment["spec"].get("minReadySeconds", 0):
        yield "has not passed minReadySeconds on to its ReplicaSet"
    kept = sum(not meta.is_terminating(each) for each in old)
    may_trim = deployment["spec"].get("paused") or (_is_complete(deployment) and _is_rolling_out(state, deployment))
    are_old_ones_empty = not _size(*old) and not _has_pods(state, old)
    if may_trim and are_old_ones_empty and kept > deployment["spec"]["revisionHistoryLimit"]:
        yield f"keeps {kept} old ReplicaSets, more than revisionHistoryLimit"


def _is_complete(deployment: Object) -> bool:
    return all(count(deployment, name) == _size(deployment) for name in ("replicas", "updatedReplicas", "availableReplicas"))


@checks.status(rules.REPLICAS)
def _counts(state: State, deployment: Object) -> Object:
    """The status adds up the statuses of the Deployment's ReplicaSets."""
    new, old = _split(state, deployment)
    owned = [new, *old] if new else old
    counts = {name: sum(count(each, name) for each in owned) for name in ("replicas", "readyReplicas", "availableReplicas")}
    return counts | {
        "observedGeneration": meta.generation_of(deployment),
        "updatedReplicas": count(new or {}, "replicas"),
        "unavailableReplicas": max(_size(*owned) - counts["availableReplicas"], 0),
    }


@checks.final(rules.CONDITIONS, is_prompt=True)
def _reports_its_conditions(state: State, deployment: Object) -> Problems:
    """``Available``, ``Progressing`` and ``ReplicaFailure`` say what the counts, the deadline and the ReplicaSets say."""
    if not count(deployment, "observedGeneration") or meta.is_terminating(deployment):
        return
    minimum = _size(deployment) - (bounds(deployment)[1] if _is_rolling(deployment) else 0)
    if has(deployment, "Available") != (count(deployment, "availableReplicas") >= minimum):
        yield f"has {count(deployment, 'availableReplicas')} of at least {minimum} Pods, but Available is {has(deployment, 'Available')}"
    reason = condition(deployment, "Progressing").get("reason")
    if deployment["spec"].get("progressDeadlineSeconds", NO_DEADLINE) == NO_DEADLINE:
        return
    if deployment["spec"].get("paused") and reason not in ("DeploymentPaused", TIMED_OUT):
        yield f"is paused, but reports {reason}"
    if not deployment["spec"].get("paused") and reason == "DeploymentPaused":
        yield f"is resumed, but reports {reason}"
    if not _is_rolling_out(state, deployment):
        return
    if has(deployment, "ReplicaFailure") != any(has(each, "ReplicaFailure") for each in state.children(deployment, REPLICA_SETS)):
        yield "and its ReplicaSets disagree on ReplicaFailure"
    if _is_complete(deployment) and reason != COMPLETE:
        yield f"is complete, but reports {reason}"
    elif reason not in (None, COMPLETE, TIMED_OUT) and _seconds_past_deadline(state, deployment) > 2:
        yield f"is past its progress deadline, but reports {reason}"


def _seconds_past_deadline(state: State, deployment: Object) -> float:
    return state.seconds_since(condition(deployment, "Progressing")["lastUpdateTime"]) - deployment["spec"]["progressDeadlineSeconds"]


@checks.at_write(rules.CONDITIONS, "status")
def _ends_a_rollout_for_a_reason(state: State, write: Write) -> Problems:
    """A Deployment reports completion only when it is complete, and a timeout only after its progress deadline."""
    before, progressing = condition(write.old, "Progressing"), condition(write.new, "Progressing")
    reason = progressing.get("reason")
    if reason == COMPLETE != before.get("reason") and not _is_complete(write.new):
        yield "is not complete, but says so"
    if before and reason == TIMED_OUT != before.get("reason"):
        has_no_deadline = before.get("reason") in (COMPLETE, "DeploymentPaused") or write.new["spec"].get("paused")
        if has_no_deadline or _seconds_past_deadline(state, write.old) < 0:
            yield "has not passed a progress deadline, but says so"
