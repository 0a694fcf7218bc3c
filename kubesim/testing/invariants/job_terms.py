"""How a Job's spec and status are read: its indexes, its totals, and what counts as a failure."""

from kubesim.api import meta
from kubesim.testing.invariants.terms import condition, count, field, has, is_active, is_finished, is_stopping
from kubesim.testing.invariants.watchdog import is_terminal
from kubesim.types import Object

INDEX = "batch.kubernetes.io/job-completion-index"


def is_managed(job: Object) -> bool:
    """Whether the built-in controller still has to run a Job."""
    is_built_in = job["spec"].get("managedBy") in (None, "kubernetes.io/job-controller")
    return is_built_in and not is_finished(job) and not meta.is_terminating(job)


def is_decided(job: Object) -> bool:
    """Whether the outcome of a Job is known."""
    return has(job, "FailureTarget") or has(job, "SuccessCriteriaMet")


def is_indexed(job: Object) -> bool:
    """Whether each Pod of a Job has an index."""
    return job["spec"].get("completionMode") == "Indexed"


def is_tracked(pod: Object) -> bool:
    """Whether a Pod has yet to be counted."""
    return "batch.kubernetes.io/job-tracking" in meta.finalizers_of(pod)


def spoils_count(old: Object, pod: Object) -> bool:
    """Whether this update of a Pod can make its Job's status disagree with the Pods that exist. Upstream has both cases too.

    - A surplus Pod loses its tracking finalizer before it is deleted. If the deletion fails, the Pod runs on and is never counted.
    - An ended Pod that is adopted again gets a new finalizer, and can be counted twice.
    """
    is_released_early = is_active(old) and not is_tracked(pod)
    is_tracked_again = is_terminal(old) and is_tracked(pod)
    return is_released_early or is_tracked_again


def index_of(pod: Object) -> int:
    """Return a Pod's completion index, or -1."""
    text = meta.annotations_of(pod).get(INDEX, "")
    return int(text) if text.isdecimal() else -1


def earlier_failures(pod: Object) -> int:
    """Return how often a Pod's index had failed before it."""
    return int(meta.annotations_of(pod).get("batch.kubernetes.io/job-index-failure-count", 0))


def parse_indexes(text: str) -> set[int]:
    """Read a list such as ``1,3-5``."""
    result: set[int] = set()
    for interval in filter(None, text.split(",")):
        first, _, last = interval.partition("-")
        result.update(range(int(first), int(last or first) + 1))
    return result


def indexes(job: Object, name: str) -> set[int]:
    """Return the ``completedIndexes`` or ``failedIndexes`` that are still wanted."""
    return {each for each in parse_indexes(field(job, "status", name, default="")) if each < job["spec"]["completions"]}


def uncounted(job: Object, outcome: str) -> list[str]:
    """Return the uids of the ``succeeded`` or ``failed`` Pods that are about to be counted."""
    return field(job, "status", "uncountedTerminatedPods", outcome, default=[])


def total(job: Object, outcome: str) -> int:
    """Return how many ``succeeded`` or ``failed`` Pods the status knows."""
    return count(job, outcome) + len(uncounted(job, outcome))


def has_failed(job: Object, pod: Object) -> bool:
    """Whether a Job takes a Pod for failed."""
    return meta.phase_of(pod) == "Failed" or (is_stopping(pod) and job["spec"].get("podReplacementPolicy") != "Failed")


def containers_of(pod: Object) -> list[Object]:
    """Return the statuses of all containers."""
    return [*field(pod, "status", "initContainerStatuses", default=()), *field(pod, "status", "containerStatuses", default=())]


def failure_action(job: Object, pod: Object) -> str:
    """Return the action of the first rule of the Pod failure policy that matches."""
    for rule in field(job, "spec", "podFailurePolicy", "rules", default=()):
        has_condition = any(condition(pod, each["type"]).get("status") == each["status"] for each in rule.get("onPodConditions") or ())
        if has_condition or _has_exit_code(pod, rule.get("onExitCodes")):
            return rule["action"]
    return "Count"


def _has_exit_code(pod: Object, requirement: Object | None) -> bool:
    if requirement is None:
        return False
    containers = [each for each in containers_of(pod) if requirement.get("containerName") in (None, each["name"])]
    codes = [field(each, "state", "terminated", "exitCode") for each in containers]
    return any((code in requirement["values"]) == (requirement["operator"] == "In") for code in codes if code)


def fails_its_index(job: Object, pod: Object) -> bool:
    """Whether a Pod was the last attempt at its index."""
    limit, action = job["spec"].get("backoffLimitPerIndex"), failure_action(job, pod)
    if limit is None or not has_failed(job, pod):
        return False
    return action == "FailIndex" or (action != "Ignore" and earlier_failures(pod) >= limit)
