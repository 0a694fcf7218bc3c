"""The invariants of Jobs about their Pods: how many run, and that each is counted once."""

from kubesim.api import meta
from kubesim.kernel.time import parse_time
from kubesim.testing.invariants import rules
from kubesim.testing.invariants.contract import Checks, Problems, wrong_fields
from kubesim.testing.invariants.job_terms import (
    containers_of,
    earlier_failures,
    fails_its_index,
    failure_action,
    has_failed,
    index_of,
    indexes,
    is_decided,
    is_indexed,
    is_managed,
    is_tracked,
    total,
    uncounted,
)
from kubesim.testing.invariants.state import JOBS, State, Write, controller_uid
from kubesim.testing.invariants.terms import count, field, has, is_active, is_finished, is_stopping, selects
from kubesim.testing.invariants.watchdog import is_terminal
from kubesim.types import Object

checks = Checks("job-controller", JOBS)
BACK_OFF_SECONDS, BACK_OFF_SECONDS_MAX = 10, 360


def _new_successes(state: State, job: Object) -> list[Object]:
    succeeded = [pod for pod in state.children(job) if meta.phase_of(pod) == "Succeeded" and is_tracked(pod)]
    return [pod for pod in succeeded if meta.uid_of(pod) not in uncounted(job, "succeeded")]


def _open_indexes(state: State, job: Object) -> set[int]:
    ended = indexes(job, "completedIndexes") | indexes(job, "failedIndexes") | set(map(index_of, _new_successes(state, job)))
    return set(range(job["spec"]["completions"])) - ended


def _wanted(state: State, job: Object) -> int:
    """Return up to how many Pods a Job should start."""
    spec = job["spec"]
    if spec.get("suspend") or is_decided(job) or not is_managed(job):
        return 0
    if is_indexed(job):
        return min(spec["parallelism"], len(_open_indexes(state, job)))
    succeeded = total(job, "succeeded") + len(_new_successes(state, job))
    if spec.get("completions") is None:
        return 0 if succeeded else spec["parallelism"]
    return min(spec["parallelism"], max(spec["completions"] - succeeded, 0))


def _occupying(state: State, job: Object) -> list[Object]:
    """Return the Pods that must not be replaced yet."""
    return [pod for pod in state.children(job) if not is_terminal(pod) and not has_failed(job, pod)]


def _pods_max(job: Object, wanted: int) -> int:
    """An Indexed Job that still wants a Pod is bounded by its parallelism, since its indexes are checked separately."""
    if wanted and is_indexed(job):
        return job["spec"]["parallelism"]
    return wanted


@checks.at_child(rules.JOBS, "create")
def _creates_only_missing_pods(state: State, job: Object, pod: Object) -> Problems:
    """A new Pod is one that the Job lacks, is for an index that has none, and has the tracking finalizer."""
    others, wanted = _occupying(state, job), _wanted(state, job)
    if len(others) >= _pods_max(job, wanted):
        yield f"joins {len(others)} Pods, where {wanted} are wanted"
    if is_indexed(job) and index_of(pod) not in _open_indexes(state, job) - set(map(index_of, others)):
        yield f"has the index {index_of(pod)}, which needs no Pod"
    if not is_tracked(pod):
        yield "lacks the tracking finalizer"


def _failed_pods(state: State, job: Object) -> list[Object]:
    """As upstream, a Pod does not count if its index has been scaled away."""
    failed = [each for each in state.children(job) if meta.phase_of(each) == "Failed" and not meta.is_terminating(each)]
    return [each for each in failed if not is_indexed(job) or index_of(each) < job["spec"]["completions"]]


@checks.at_child(rules.JOB_OUTCOME, "create")
def _backs_off(state: State, job: Object, pod: Object) -> Problems:
    """After n failures without a success, a Job waits 10 * 2^(n-1) seconds, at most 360, before it creates a Pod."""
    if "backoffLimitPerIndex" in job["spec"] or total(job, "succeeded") or _new_successes(state, job):
        return
    # The back-off is kept in memory, from the response to the status that counts a failure.
    if state.gets_responses and meta.uid_of(job) not in state.miscounted_jobs:
        failed = [each for each in _failed_pods(state, job) if parse_time(each["metadata"]["creationTimestamp"]) >= state.started_ns]
        yield from _back_off_problems(state, job, failed, len(failed))


@checks.at_child(rules.JOB_OUTCOME, "create")
def _backs_off_for_each_index(state: State, job: Object, pod: Object) -> Problems:
    """With ``backoffLimitPerIndex``, a new Pod carries the number of its index's failures, and waits for their back-off."""
    if "backoffLimitPerIndex" not in job["spec"]:
        return
    failed = [each for each in _failed_pods(state, job) if index_of(each) == index_of(pod) and is_tracked(each)]
    failures = max((earlier_failures(each) + (failure_action(job, each) != "Ignore") for each in failed), default=0)
    if earlier_failures(pod) < failures:
        yield f"forgets that its index has failed {failures} times"
    yield from _back_off_problems(state, job, failed, failures)


def _back_off_problems(state: State, job: Object, failed: list[Object], failures: int) -> Problems:
    exits = [field(container, "state", "terminated", "finishedAt") for each in failed for container in containers_of(each)]
    are_exits_known = bool(exits) and all(exits) and total(job, "failed") <= failures
    if not failures or not are_exits_known:
        return
    # Among parallel Pods, the controller may not have seen the later failures yet.
    is_serial = job["spec"]["parallelism"] == meta.generation_of(job) == 1
    waited = state.seconds_since(max(exits) if is_serial else min(exits))
    if waited < min(BACK_OFF_SECONDS << (failures - 1), BACK_OFF_SECONDS_MAX):
        yield f"comes only {waited:.0f} s after {failures} failures"


@checks.at_child(rules.JOBS, "delete")
def _deletes_only_surplus_pods(state: State, job: Object, pod: Object) -> Problems:
    """A Job that goes on deletes a Pod only if it has too many, or if the Pod's index needs no Pod.

    A Pod that keeps its finalizer is deleted because the Job ends, which the next status must justify.
    """
    active = list(filter(is_active, state.children(job)))
    is_duplicate = list(map(index_of, active)).count(index_of(pod)) > 1
    is_misplaced = is_indexed(job) and (is_duplicate or index_of(pod) not in _open_indexes(state, job))
    is_released = any(each.action == "update" and meta.uid_of(each.old) == meta.uid_of(pod) for each in state.earlier)
    if is_released and not is_misplaced and len(active) <= _wanted(state, job):
        yield "is no surplus"


@checks.at_write(rules.JOBS, "status")
def _counts_each_pod_once(state: State, write: Write) -> Problems:
    """A total grows only by Pods that have that outcome and their finalizer, and that stay listed until they lose the finalizer."""
    old, job = write.old, write.new
    tracked = {meta.uid_of(pod): pod for pod in state.children(job) if is_tracked(pod)}
    for outcome in ("failed",) if is_indexed(job) else ("failed", "succeeded"):
        added = [uid for uid in uncounted(job, outcome) if uid not in uncounted(old, outcome)]
        if total(job, outcome) != total(old, outcome) + len(added):
            yield f"goes from {total(old, outcome)} to {total(job, outcome)} {outcome} Pods, with {len(added)} new ones"
        if not all(uid in tracked and _outcome(job, tracked[uid]) == outcome for uid in added):
            yield f"counts a Pod as {outcome} that is not, or that was counted before"
        if tracked.keys() & set(uncounted(old, outcome)) - set(uncounted(job, outcome)):
            yield "counts a Pod that still has its finalizer"
    has_deleted_tracked = any(each.action == "delete" and is_tracked(each.old) for each in state.earlier)
    if has_deleted_tracked and not is_decided(job) and not count(job, "active"):
        yield "goes on, but will count the Pods that it has deleted as failed"


def _outcome(job: Object, pod: Object) -> str:
    if meta.phase_of(pod) == "Succeeded":
        return "succeeded"
    counts_as_failed = has_failed(job, pod) or has(job, "FailureTarget")
    return "failed" if counts_as_failed and failure_action(job, pod) != "Ignore" else ""


@checks.at_write(rules.JOBS, "status")
def _records_each_index(state: State, write: Write) -> Problems:
    """An Indexed Job adds the index of each ended Pod to its completed or failed indexes, and forgets none."""
    job = write.new
    if not is_indexed(job) or any(each.action in ("delete", "status") for each in state.earlier):
        return
    pods = [pod for pod in state.children(job) if is_tracked(pod) and 0 <= index_of(pod) < job["spec"]["completions"]]
    completed = indexes(write.old, "completedIndexes") | {index_of(pod) for pod in pods if meta.phase_of(pod) == "Succeeded"}
    failed = indexes(write.old, "failedIndexes") | {index_of(pod) for pod in pods if fails_its_index(job, pod)}
    actual = {name: indexes(job, name) for name in ("completedIndexes", "failedIndexes")}
    yield from wrong_fields(job["status"] | actual, {"completedIndexes": completed, "failedIndexes": failed, "succeeded": len(completed)})


@checks.at_write(rules.JOBS, "update", resource="pods")
def _releases_only_counted_pods(state: State, write: Write) -> Problems:
    """An ended Pod loses its tracking finalizer only after the Job's status has recorded it."""
    job, pod = state.subject, write.old
    if job is None or not is_managed(job):
        return
    is_own = controller_uid(pod) == meta.uid_of(job) and selects(job, pod)
    is_released = is_tracked(pod) and not is_tracked(write.new)
    must_be_counted = is_terminal(pod) and _outcome(job, pod)
    if not (is_own and is_released and must_be_counted):
        return
    is_listed = meta.uid_of(pod) in uncounted(job, "succeeded") + uncounted(job, "failed")
    if not is_listed and not (is_indexed(job) and index_of(pod) not in _open_indexes(state, job)):
        yield "loses its finalizer before it is counted"


@checks.final(rules.JOBS, "pods")
def _leaves_no_finalizer(state: State, pod: Object) -> Problems:
    """A Pod has the tracking finalizer only while a Job has yet to count it."""
    reference = meta.controller_of(pod) or {"kind": "Job", "name": "", "uid": ""}
    if not is_tracked(pod) or reference["kind"] != "Job":
        return
    job = state.get(JOBS, reference["name"], pod)
    if job is None or meta.uid_of(job) != reference["uid"]:
        yield "keeps the tracking finalizer, though no Job will count it"
    elif is_finished(job) and "managedBy" not in job["spec"]:
        yield "keeps the tracking finalizer, though its Job is finished"
    elif is_managed(job) and is_terminal(pod) and "backoffLimitPerIndex" not in job["spec"]:
        yield "has ended, and is not counted"


@checks.final(rules.REPLICAS)
def _has_its_pods(state: State, job: Object) -> Problems:
    """A running Job has as many Pods as it wants, and has counted every Pod that has ended."""
    if not is_managed(job):
        return
    active, wanted = sum(map(is_active, state.children(job))), _wanted(state, job)
    is_draining = job["spec"].get("completions") is None and total(job, "succeeded") and not job["spec"].get("suspend")
    if len(_occupying(state, job)) < wanted or (active > wanted and not is_draining):
        yield f"wants {wanted} Pods and has {active}"
    if uncounted(job, "succeeded") or set(uncounted(job, "failed")) - _awaiting_replacement(state, job):
        yield "has Pods that are not counted"


def _awaiting_replacement(state: State, job: Object) -> set[str]:
    """Return the uids of the Pods that may keep their finalizer until a replacement takes over their index's count of failures."""
    if "backoffLimitPerIndex" not in job["spec"]:
        return set()
    pods = list(state.children(job))
    taken = {index_of(pod) for pod in pods if is_active(pod)} | indexes(job, "completedIndexes") | indexes(job, "failedIndexes")
    return {meta.uid_of(pod) for pod in pods if is_tracked(pod) and index_of(pod) not in taken}


@checks.status(rules.REPLICAS)
def _counts(state: State, job: Object) -> Object:
    """The status counts the Job's active, ready and terminating Pods."""
    if not is_managed(job):
        return {}
    pods = state.children(job)
    active = list(filter(is_active, pods))
    return {"active": len(active), "ready": sum(has(pod, "Ready") for pod in active), "terminating": sum(map(is_stopping, pods))}
