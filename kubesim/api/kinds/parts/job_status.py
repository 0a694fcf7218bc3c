"""Validation of Job status updates: terminal states are final and counts are consistent. Most rules apply only to changed fields.

Upstream: ValidateJobStatusUpdate in pkg/apis/batch/validation/validation.go, getStatusValidationOptions of the strategy.
"""

from collections.abc import Iterator

from kubesim.api import field
from kubesim.api.conditions import TRUE
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts import job_indexes
from kubesim.api.kinds.parts.checks import not_negative
from kubesim.api.kinds.parts.job_spec import INDEXED
from kubesim.types import Object

_CONDITIONS = "status.conditions"
_ENDED = frozenset(("Complete", "Failed"))


def job_status_errors(new: Object, old: Object) -> list[FieldError]:
    """Errors of a Job's new status."""
    after, before = new.get("status") or {}, old.get("status") or {}
    if after is before or after == before:
        return []
    spec, now, was = new["spec"], _true(after), _true(before)
    return [
        *not_negative(after, "status", ("active", "succeeded", "failed", "ready", "terminating")),
        *(_uncounted_errors(uncounted) if (uncounted := after.get("uncountedTerminatedPods")) else ()),
        *(_condition_errors(spec, now, was, after, before) if now else ()),
        *_end_errors(now, was, after, before),
        *_index_errors(spec, after, before),
        *_transition_errors(spec, now, was, after, before),
    ]


def _true(status: Object) -> set[str]:
    """The types of the conditions that are True."""
    return {condition["type"] for condition in status.get("conditions") or () if condition.get("status") == TRUE}


def _uncounted_errors(pods: Object) -> Iterator[FieldError]:
    seen: set[str] = set()
    for name in ("succeeded", "failed"):
        for index, uid in enumerate(pods.get(name) or ()):
            path = f"status.uncountedTerminatedPods.{name}[{index}]"
            if not uid:
                yield field.invalid(path, uid, "must not be empty")
            elif uid in seen:
                yield field.duplicate(path, uid)
            seen.add(uid)


def _condition_errors(spec: Object, now: set[str], was: set[str], after: Object, before: Object) -> Iterator[FieldError]:
    """Conditions that contradict each other."""
    is_complete, has_failed, is_failing, is_met = (name in now for name in ("Complete", "Failed", "FailureTarget", "SuccessCriteriaMet"))
    changed = now ^ was

    def refused(detail: str) -> FieldError:
        return field.invalid(_CONDITIONS, field.OMITTED, detail)

    if is_complete and has_failed and changed & _ENDED:
        yield refused("cannot set Complete=True and Failed=true conditions")
    if is_complete and is_failing and changed & {"Complete", "FailureTarget"}:
        yield refused("cannot set Complete=True and FailureTarget=true conditions")
    if has_failed and not is_failing and ("Failed" in changed or after.get("failedIndexes") != before.get("failedIndexes")):
        yield refused("cannot set Failed=True condition without the FailureTarget=true condition")
    if is_complete and not is_met and changed & {"Complete", "SuccessCriteriaMet"}:
        yield refused("cannot set Complete=True condition without the SuccessCriteriaMet=true condition")
    if is_met and has_failed:
        yield refused("cannot set SuccessCriteriaMet=True and Failed=true conditions")
    if is_met and is_failing:
        yield refused("cannot set SuccessCriteriaMet=True and FailureTarget=true conditions")
    if spec.get("successPolicy") is not None and is_complete and not is_met:
        yield refused("cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True")


def _end_errors(now: set[str], was: set[str], after: Object, before: Object) -> Iterator[FieldError]:
    """Errors for timestamps and Pod counts that contradict whether the Job has finished."""
    is_complete, has_ended = "Complete" in now, not now.isdisjoint(_ENDED)
    ends = has_ended == was.isdisjoint(_ENDED)
    start, end = after.get("startTime"), after.get("completionTime")

    def changed(name: str) -> bool:
        return bool(after.get(name) != before.get(name))

    if is_complete != ("Complete" in was) or changed("completionTime"):
        if end and not is_complete:
            yield field.invalid("status.completionTime", end, "cannot set completionTime when there is no Complete=True condition")
        if is_complete and not end:
            yield field.required("status.completionTime", "completionTime is required for Complete jobs")
    if start and end and end < start and (changed("startTime") or changed("completionTime")):
        yield field.invalid("status.completionTime", end, "completionTime cannot be set before startTime")
    if has_ended:
        if after.get("active") and (ends or changed("active")):
            yield field.invalid("status.active", after["active"], "active>0 is invalid for finished job")
        if not start and (ends or changed("startTime")):
            yield field.required("status.startTime", "startTime is required for finished job")
        uncounted = after.get("uncountedTerminatedPods") or {}
        if (uncounted.get("failed") or uncounted.get("succeeded")) and (ends or changed("uncountedTerminatedPods")):
            detail = "uncountedTerminatedPods needs to be empty for finished job"
            yield field.invalid("status.uncountedTerminatedPods", uncounted, detail)
        if after.get("terminating") and (ends or changed("terminating")):
            yield field.invalid("status.terminating", after["terminating"], "terminating>0 is invalid for finished job")
    if after.get("ready") is not None and after["ready"] > (after.get("active") or 0) and (changed("ready") or changed("active")):
        yield field.invalid("status.ready", after["ready"], "cannot set more ready pods than active")


def _index_errors(spec: Object, after: Object, before: Object) -> Iterator[FieldError]:
    completed, failed = after.get("completedIndexes") or "", after.get("failedIndexes")
    is_new = completed != (before.get("completedIndexes") or ""), failed != before.get("failedIndexes")
    if not any(is_new):
        return
    completions = spec.get("completions")
    for name, text, is_judged in (
        ("completedIndexes", completed, is_new[0]),
        ("failedIndexes", failed, is_new[1] and spec.get("backoffLimitPerIndex") is not None),
    ):
        if is_judged and text and completions is not None:
            try:
                job_indexes.parse(text, completions)
            except ValueError as error:
                yield field.invalid(f"status.{name}", text, f"error parsing {name}: {error}")
    if is_new[0] and completed and spec.get("completionMode") != INDEXED:
        yield field.invalid("status.completedIndexes", completed, "cannot set non-empty completedIndexes when non-indexed completion mode")
    if is_new[1] and failed is not None and spec.get("backoffLimitPerIndex") is None:
        yield field.invalid("status.failedIndexes", failed, "cannot set non-null failedIndexes when backoffLimitPerIndex is null")
    if completions is not None and failed:
        common = job_indexes.overlap(completed, failed, completions)
        if common is not None:
            yield field.invalid("status.failedIndexes", failed, f"failedIndexes and completedIndexes overlap at index: {common}")


def _transition_errors(spec: Object, now: set[str], was: set[str], after: Object, before: Object) -> Iterator[FieldError]:
    """Errors for status values that an update may not revert."""
    for name in ("Failed", "Complete", "FailureTarget"):
        if name in was and name not in now:
            yield field.invalid(_CONDITIONS, field.OMITTED, f"cannot disable the terminal {name}=True condition")
    is_elastic = spec.get("completionMode") == INDEXED and spec.get("completions") == spec.get("parallelism")
    for name in ("failed",) if is_elastic else ("failed", "succeeded"):
        if (after.get(name) or 0) < (before.get(name) or 0):
            yield field.invalid(f"status.{name}", after.get(name) or 0, f"cannot decrease the {name} counter")
    start, end = after.get("startTime"), after.get("completionTime")
    if end and before.get("completionTime") and end != before["completionTime"]:
        yield field.invalid("status.completionTime", end, "field is immutable")
    if before.get("startTime") and start != before["startTime"] and not spec.get("suspend"):
        yield field.invalid("status.startTime", start, "field is immutable for unsuspended job once set")
    if "SuccessCriteriaMet" in was and "SuccessCriteriaMet" not in now:
        yield field.invalid(_CONDITIONS, field.OMITTED, "cannot disable the SuccessCriteriaMet=True condition")
    if "Complete" in was and "SuccessCriteriaMet" not in was and "SuccessCriteriaMet" in now:
        yield field.invalid(_CONDITIONS, field.OMITTED, "cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions")
