"""Validation of Job status updates: terminal states are final and counts are consistent. Most rules apply only to changed fields.

Upstream: ValidateJobStatusUpdate in pkg/apis/batch/validation/validation.go, getStatusValidationOptions of the strategy.
"""

from collections.abc import Iterator

from kubesim.api import field
from kubesim.api.conditions import TRUE
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts import job_indexes
from kubesim.api.kinds.parts.checks import items_with_paths, negative_fields_errors
from kubesim.api.kinds.parts.job_spec import INDEXED
from kubesim.types import Object

_CONDITIONS_PATH = "status.conditions"
_FINISHED_CONDITIONS = frozenset(("Complete", "Failed"))


def job_status_errors(new: Object, old: Object) -> list[FieldError]:
    """Validate an update of a Job's status."""
    after, before = new.get("status") or {}, old.get("status") or {}
    if after is before or after == before:
        return []
    spec = new["spec"]
    true_now, true_before = _true_condition_types(after), _true_condition_types(before)
    uncounted = after.get("uncountedTerminatedPods")
    return [
        *negative_fields_errors(after, "status", "active", "succeeded", "failed", "ready", "terminating"),
        *(_uncounted_errors(uncounted) if uncounted else ()),
        *(_condition_errors(spec, true_now, true_before, after, before) if true_now else ()),
        *_finished_job_errors(true_now, true_before, after, before),
        *_index_errors(spec, after, before),
        *_transition_errors(spec, true_now, true_before, after, before),
    ]


def _true_condition_types(status: Object) -> set[str]:
    return {condition["type"] for condition in status.get("conditions") or () if condition.get("status") == TRUE}


def _has_false_condition(status: Object, type_: str) -> bool:
    return any(condition["type"] == type_ and condition.get("status") == "False" for condition in status.get("conditions") or ())


def _uncounted_errors(pods: Object) -> Iterator[FieldError]:
    seen: set[str] = set()
    for name in ("succeeded", "failed"):
        for uid, path in items_with_paths(pods.get(name), f"status.uncountedTerminatedPods.{name}"):
            if not uid:
                yield field.invalid(path, uid, "must not be empty")
            elif uid in seen:
                yield field.duplicate(path, uid)
            seen.add(uid)


def _condition_errors(spec: Object, true_now: set[str], true_before: set[str], after: Object, before: Object) -> Iterator[FieldError]:
    """Yield errors for conditions that contradict each other. The sets contain the condition types that are True."""
    is_complete = "Complete" in true_now
    has_failed = "Failed" in true_now
    is_failing = "FailureTarget" in true_now
    met_success_criteria = "SuccessCriteriaMet" in true_now
    changed = true_now ^ true_before

    def condition_error(detail: str) -> FieldError:
        return field.invalid(_CONDITIONS_PATH, field.OMITTED, detail)

    if is_complete and has_failed and changed & _FINISHED_CONDITIONS:
        yield condition_error("cannot set Complete=True and Failed=true conditions")
    if is_complete and is_failing and changed & {"Complete", "FailureTarget"}:
        yield condition_error("cannot set Complete=True and FailureTarget=true conditions")
    if has_failed and not is_failing and ("Failed" in changed or after.get("failedIndexes") != before.get("failedIndexes")):
        yield condition_error("cannot set Failed=True condition without the FailureTarget=true condition")
    if is_complete and not met_success_criteria and changed & {"Complete", "SuccessCriteriaMet"}:
        yield condition_error("cannot set Complete=True condition without the SuccessCriteriaMet=true condition")
    if met_success_criteria and has_failed:
        yield condition_error("cannot set SuccessCriteriaMet=True and Failed=true conditions")
    if met_success_criteria and is_failing:
        yield condition_error("cannot set SuccessCriteriaMet=True and FailureTarget=true conditions")
    if spec.get("successPolicy") is not None and is_complete and not met_success_criteria:
        yield condition_error("cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True")


def _finished_job_errors(true_now: set[str], true_before: set[str], after: Object, before: Object) -> Iterator[FieldError]:
    """Yield errors for timestamps and Pod counts that contradict whether the Job has finished."""
    is_complete, is_finished = "Complete" in true_now, not true_now.isdisjoint(_FINISHED_CONDITIONS)
    was_finished = not true_before.isdisjoint(_FINISHED_CONDITIONS)
    finished_changed = is_finished != was_finished
    start, end = after.get("startTime"), after.get("completionTime")

    def changed(name: str) -> bool:
        return bool(after.get(name) != before.get(name))

    if is_complete != ("Complete" in true_before) or changed("completionTime"):
        if end and not is_complete:
            yield field.invalid("status.completionTime", end, "cannot set completionTime when there is no Complete=True condition")
        if is_complete and not end:
            yield field.required("status.completionTime", "completionTime is required for Complete jobs")
    if start and end and end < start and (changed("startTime") or changed("completionTime")):
        yield field.invalid("status.completionTime", end, "completionTime cannot be set before startTime")
    if is_finished:
        if after.get("active") and (finished_changed or changed("active")):
            yield field.invalid("status.active", after["active"], "active>0 is invalid for finished job")
        if not start and (finished_changed or changed("startTime")):
            yield field.required("status.startTime", "startTime is required for finished job")
        uncounted = after.get("uncountedTerminatedPods") or {}
        if (uncounted.get("failed") or uncounted.get("succeeded")) and (finished_changed or changed("uncountedTerminatedPods")):
            detail = "uncountedTerminatedPods needs to be empty for finished job"
            yield field.invalid("status.uncountedTerminatedPods", uncounted, detail)
        if after.get("terminating") and (finished_changed or changed("terminating")):
            yield field.invalid("status.terminating", after["terminating"], "terminating>0 is invalid for finished job")
    if after.get("ready") is not None and after["ready"] > (after.get("active") or 0) and (changed("ready") or changed("active")):
        yield field.invalid("status.ready", after["ready"], "cannot set more ready pods than active")


def _index_errors(spec: Object, after: Object, before: Object) -> Iterator[FieldError]:
    completed, failed = after.get("completedIndexes") or "", after.get("failedIndexes")
    completed_changed = completed != (before.get("completedIndexes") or "")
    failed_changed = failed != before.get("failedIndexes")
    if not completed_changed and not failed_changed:
        return
    completions = spec.get("completions")
    for name, text, must_validate in (
        ("completedIndexes", completed, completed_changed),
        ("failedIndexes", failed, failed_changed and spec.get("backoffLimitPerIndex") is not None),
    ):
        if must_validate and text and completions is not None:
            try:
                job_indexes.parse(text, completions)
            except ValueError as error:
                yield field.invalid(f"status.{name}", text, f"error parsing {name}: {error}")
    if completed_changed and completed and spec.get("completionMode") != INDEXED:
        yield field.invalid("status.completedIndexes", completed, "cannot set non-empty completedIndexes when non-indexed completion mode")
    if failed_changed and failed is not None and spec.get("backoffLimitPerIndex") is None:
        yield field.invalid("status.failedIndexes", failed, "cannot set non-null failedIndexes when backoffLimitPerIndex is null")
    if completions is not None and failed:
        common = job_indexes.overlap(completed, failed, completions)
        if common is not None:
            yield field.invalid("status.failedIndexes", failed, f"failedIndexes and completedIndexes overlap at index: {common}")


def _transition_errors(spec: Object, true_now: set[str], true_before: set[str], after: Object, before: Object) -> Iterator[FieldError]:
    """Yield errors for status values that an update may not revert."""
    for name in ("Failed", "Complete", "FailureTarget"):
        if name in true_before and name not in true_now:
            yield field.invalid(_CONDITIONS_PATH, field.OMITTED, f"cannot disable the terminal {name}=True condition")
    is_elastic = spec.get("completionMode") == INDEXED and spec.get("completions") == spec.get("parallelism")
    monotonic_counters = ("failed",) if is_elastic else ("failed", "succeeded")  # an elastic Indexed Job can be scaled down
    for name in monotonic_counters:
        if (after.get(name) or 0) < (before.get(name) or 0):
            yield field.invalid(f"status.{name}", after.get(name) or 0, f"cannot decrease the {name} counter")
    start, end = after.get("startTime"), after.get("completionTime")
    if end and before.get("completionTime") and end != before["completionTime"]:
        yield field.invalid("status.completionTime", end, "field is immutable")
    # A Job that has kept its ``startTime`` while it was suspended gets a new one, after ``spec.suspend`` has become false.
    is_resuming = "Suspended" in true_before and _has_false_condition(after, "Suspended")
    if before.get("startTime") and start != before["startTime"] and not spec.get("suspend") and not is_resuming:
        yield field.invalid("status.startTime", start, "field is immutable for unsuspended job once set")
    if "SuccessCriteriaMet" in true_before and "SuccessCriteriaMet" not in true_now:
        yield field.invalid(_CONDITIONS_PATH, field.OMITTED, "cannot disable the SuccessCriteriaMet=True condition")
    if "Complete" in true_before and "SuccessCriteriaMet" not in true_before and "SuccessCriteriaMet" in true_now:
        yield field.invalid(
            _CONDITIONS_PATH, field.OMITTED, "cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions"
        )
