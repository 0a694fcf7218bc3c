"""The invariants of CronJobs. Times are checked for the schedules that restrict only the minute and the hour."""

import re
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

from kubesim.api import meta
from kubesim.kernel.time import SECOND, parse_time
from kubesim.testing.invariants import rules
from kubesim.testing.invariants.contract import Checks, Problems
from kubesim.testing.invariants.state import CRON_JOBS, JOBS, State, Unknown, Write, controller_uid
from kubesim.testing.invariants.terms import describe, field, has, images, is_finished
from kubesim.types import Object

checks = Checks("cronjob-controller", CRON_JOBS)
LIMITS = {"Complete": "successfulJobsHistoryLimit", "Failed": "failedJobsHistoryLimit"}
PART = r"(\*|\*/\d+|\d+(?:,\d+)*)"
SIMPLE_SCHEDULE = re.compile(rf"{PART} {PART} \* \* \*")
DAY_SECONDS = 86_400


def _matches(part: str, value: int) -> bool:
    return value % int(part[2:] or 1) == 0 if part.startswith("*") else value in map(int, part.split(","))


def _last_due(cron_job: Object, seconds: float) -> int:
    """Return the last scheduled time up to ``seconds`` since 1970."""
    spec = cron_job["spec"]
    parts = SIMPLE_SCHEDULE.fullmatch(spec["schedule"].replace("@hourly", "0 * * * *").replace("@daily", "0 0 * * *"))
    if parts is not None:
        zone = ZoneInfo(spec["timeZone"]) if spec.get("timeZone") else UTC
        minute = int(seconds) // 60 * 60
        for due in range(minute, minute - DAY_SECONDS, -60):
            time = datetime.fromtimestamp(due, zone)
            if _matches(parts[1], time.minute) and _matches(parts[2], time.hour):
                return due
    raise Unknown


def _last_run(cron_job: Object) -> int:
    return parse_time(field(cron_job, "status", "lastScheduleTime") or cron_job["metadata"]["creationTimestamp"]) // SECOND


def _scheduled_for(job: Object) -> int:
    return int(meta.name_of(job).rpartition("-")[2]) * 60


def _listed(cron_job: Object) -> list[Object]:
    return field(cron_job, "status", "active", default=[])


def _running(state: State, cron_job: Object) -> list[Object]:
    """Return the unfinished Jobs that the status lists. One that was started by hand is not subject to the policy."""
    uids = [each.get("uid") for each in _listed(cron_job)]
    return [job for job in state.children(cron_job, JOBS) if meta.uid_of(job) in uids and not is_finished(job)]


@checks.at_child(rules.SCHEDULES, "create", resource=JOBS)
def _follows_its_policy(state: State, cron_job: Object, job: Object) -> Problems:
    """A suspended or deleted CronJob starts no Job, and only the policy ``Allow`` starts one beside a running one."""
    policy = cron_job["spec"]["concurrencyPolicy"]
    if cron_job["spec"].get("suspend") or meta.is_terminating(cron_job):
        yield "belongs to a suspended or deleted CronJob"
    for other in _running(state, cron_job):
        if policy != "Allow" and not meta.is_terminating(other):
            yield f"overlaps with {describe(other)}, against the policy {policy}"


@checks.at_child(rules.SCHEDULES, "create", resource=JOBS)
def _starts_on_time(state: State, cron_job: Object, job: Object) -> Problems:
    """A new Job is for the latest scheduled time, is the first for that time, and is within ``startingDeadlineSeconds``."""
    now = int(state.seconds_since(0))
    due = _last_due(cron_job, now)
    if _scheduled_for(job) != due or due <= _last_run(cron_job):
        yield "is not for the latest scheduled time, or repeats it"
    if now - due > cron_job["spec"].get("startingDeadlineSeconds", now):
        yield f"is {now - due} s late, more than startingDeadlineSeconds"


@checks.at_child(rules.SCHEDULES, "create", resource=JOBS)
def _uses_its_template(state: State, cron_job: Object, job: Object) -> Problems:
    """A new Job has the Pods of the present ``jobTemplate``."""
    wanted = cron_job["spec"]["jobTemplate"]["spec"]["template"]
    made = job["spec"]["template"]
    if images(made) != images(wanted) or field(made, "metadata", "annotations") != field(wanted, "metadata", "annotations"):
        yield "is not made from the jobTemplate"


@checks.at_write(rules.SCHEDULES, "status")
def _remembers_its_jobs(state: State, write: Write) -> Problems:
    """A status lists each running Job, records the time of a new Job, and never sets a time back."""
    # As upstream, the controller also writes the status after a create whose response was lost, and lists that Job only in its retry.
    started = [each.new for each in state.earlier if each.action == "create" and state.gets_responses]
    for job in (*_running(state, write.old), *started):
        if job not in _running(state, write.new) and not meta.is_terminating(job):
            yield f"does not list {describe(job)} as active"
    if any(_last_run(write.new) < _scheduled_for(job) for job in started):
        yield "does not record its lastScheduleTime"
    for name in ("lastScheduleTime", "lastSuccessfulTime"):
        if field(write.new, "status", name, default="") < field(write.old, "status", name, default=""):
            yield f"sets {name} back"


@checks.at_child(rules.SCHEDULES, "delete", resource=JOBS)
def _deletes_for_a_reason(state: State, cron_job: Object, job: Object) -> Problems:
    """A CronJob deletes a running Job only to replace it, and a finished Job only beyond the history limit."""
    if not is_finished(job) and cron_job["spec"]["concurrencyPolicy"] != "Replace":
        yield "is not finished"
    start = field(job, "status", "startTime", default="")
    others = [each for each in state.children(cron_job, JOBS) if each is not job]
    for outcome, limit in LIMITS.items():
        newer = [each for each in others if has(each, outcome) and field(each, "status", "startTime", default="") >= start]
        if has(job, outcome) and controller_uid(job) and len(newer) < cron_job["spec"][limit]:
            yield f"is within {limit}"


@checks.final(rules.SCHEDULES, is_prompt=True)
def _keeps_its_history(state: State, cron_job: Object) -> Problems:
    """The finished Jobs are within the history limits, none of them is listed as active, and ``lastSuccessfulTime`` is current."""
    if state.now_ns is None and not cron_job["spec"].get("suspend"):
        return  # such a CronJob is never idle, and only the cluster knows whether a Job has finished just now
    jobs = [job for job in state.children(cron_job, JOBS) if not meta.is_terminating(job)]
    for outcome, limit in LIMITS.items():
        if sum(has(job, outcome) for job in jobs) > cron_job["spec"][limit]:
            yield f"keeps more Jobs than {limit}"
    for reference in _listed(cron_job):
        job = state.get(JOBS, reference.get("name", ""), cron_job)
        if job is None or (is_finished(job) and job in jobs):
            yield f"lists the Job {reference.get('name')} as active, which is finished or gone"
    last_success = field(cron_job, "status", "lastSuccessfulTime", default="")
    if any(field(job, "status", "completionTime", default="") > last_success for job in jobs):
        yield "has a Job that completed after its lastSuccessfulTime"


@checks.final(rules.SCHEDULES, is_prompt=True)
def _misses_no_run(state: State, cron_job: Object) -> Problems:
    """A CronJob has started the Job of its latest scheduled time, unless its spec lets it skip one.

    An edit may have changed the schedule, whose earlier times are then skipped.
    """
    spec = cron_job["spec"]
    may_skip = spec.get("suspend") or "startingDeadlineSeconds" in spec or meta.generation_of(cron_job) > 1
    is_blocked = spec["concurrencyPolicy"] == "Forbid" and _listed(cron_job)
    if may_skip or is_blocked:
        return
    now = state.seconds_since(0)
    due = _last_due(cron_job, now - 1)
    if due > _last_run(cron_job):
        yield f"has not started the Job that was due {now - due:.0f} s ago"
