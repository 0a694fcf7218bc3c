"""The CronJob controller: creates a Job at each scheduled time. The Job's name includes that minute, so no run is duplicated.

A reconcile follows upstream's sync: remove finished Jobs from ``status.active``, find the most recent scheduled time, apply the starting
deadline and concurrency policy, create the Job, trim the history and write the status. It then requeues for 100 ms after the next scheduled
time.

The controller sends no requests itself. It returns *actions*, API requests and Events, that its worker executes; a request's callbacks may
return further actions. Errors whose reason is ``expected`` go to the callback but cause no retry. Times without the suffix ``_ns`` are
seconds since the Unix epoch.

Upstream: pkg/controller/cronjob (cronjob_controllerv2.go, utils.go).
"""

from collections.abc import Iterable, Mapping, Sequence

from kubesim.api.errors import ApiError
from kubesim.api.go.zones import Zone, rfc1123, rfc3339, zone
from kubesim.api.kinds.parts.cron import Schedule, parse
from kubesim.api.meta import SCHEDULED_AT_ANNOTATION, controller_of, controller_reference, is_controlled_by, is_terminating
from kubesim.apiserver.requests import Request, create, delete, get, update_status
from kubesim.client.informer import reads_fields
from kubesim.controllers.cronjob.schedule import MISSED_RUNS_WARNING_THRESHOLD, Due, first_due, most_recent, next_time
from kubesim.controllers.job.accounting import finished_type
from kubesim.controllers.manager.contract import (
    DONE,
    Action,
    Attempt,
    ControllerBase,
    Indexes,
    Mapper,
    RecordEvent,
    RequestBatch,
    Requeue,
    Result,
    View,
    enqueue_own_key,
)
from kubesim.controllers.replicaset import by_controller
from kubesim.kernel.time import MILLISECOND, SECOND, format_time, parse_time
from kubesim.types import Object

RESOURCE, JOBS = "cronjobs.batch", "jobs.batch"
SCHEDULE_DELTA_NS = 100 * MILLISECOND  # upstream's nextScheduleDelta


@reads_fields("status.conditions", "metadata.ownerReferences")
def job_to_cronjobs(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the owning CronJob when a Job is created, deleted, finished or changes its controller."""
    job = new or old
    if old is not None and new is not None and finished_type(old) == finished_type(new) and controller_of(old) == controller_of(new):
        return ()
    reference = controller_of(job) if job is not None else None
    if job is None or reference is None or reference["kind"] != "CronJob":
        return ()
    return (f"{job['metadata']['namespace']}/{reference['name']}",)


class CronJobController(ControllerBase):
    """Reconciles CronJobs by ``namespace/name``."""

    name = "cronjob-controller"
    resource = RESOURCE
    activated_by = (resource,)  # the controller gets no events until a CronJob exists
    watches: Mapping[str, Mapper] = {RESOURCE: enqueue_own_key, JOBS: job_to_cronjobs}
    indexes: Mapping[str, Indexes] = {JOBS: {"controller": by_controller}}

    def __init__(self) -> None:
        self._schedules: dict[str, tuple[str, ...]] = {}  # key -> uid, schedule and zone as last seen
        self._job_states: dict[str, dict[str, str]] = {}  # key -> the uid of each Job -> how it had finished when last seen

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Sync a CronJob. The cost is linear in the number of its Jobs."""
        cronjob = view.get(RESOURCE, key)
        if cronjob is None:
            self._schedules.pop(key, None)
            self._job_states.pop(key, None)
            return DONE
        uid, spec = cronjob["metadata"]["uid"], cronjob["spec"]
        current = (uid, spec["schedule"], spec.get("timeZone") or "")
        previous = self._schedules.get(key, current)
        self._schedules[key] = current
        jobs = list(view.indexed(JOBS, "controller", uid).values())
        sync = _Sync(cronjob, jobs, now_ns)
        job_states = {job["metadata"]["uid"]: finished_as for job, finished_as in sync.jobs}
        has_job_event = job_states != self._job_states.get(key)  # as upstream, that asks for a whole sync whatever the schedule
        self._job_states[key] = job_states
        is_same_cronjob = previous[0] == uid
        if previous != current and is_same_cronjob and not has_job_event and not spec.get("suspend"):
            return sync.result_after_schedule_change()
        return sync.result()


class _Sync:
    """The state of one CronJob sync."""

    def __init__(self, cronjob: Object, jobs: Sequence[Object], now_ns: int) -> None:
        self.cronjob = cronjob
        self.spec: Object = cronjob["spec"]
        self.jobs = [(job, finished_type(job)) for job in jobs]  # each with "Complete", "Failed", or "" if it is unfinished
        self.now_ns = now_ns
        self.now = now_ns // SECOND  # schedules are computed in seconds
        self.status: Object = {**(cronjob.get("status") or {})}
        self.active: list[Object] = [each for each in self.status.get("active") or () if each.keys() >= {"namespace", "name", "uid"}]
        self.actions: list[Action] = []
        self.requeue_after_ns: int | None = None

    def result(self) -> Result:
        """Run the sync and return its actions. The status is updated last, whether the other requests succeed or fail."""
        job_lookups = self.sync_active_jobs()
        if job_lookups:
            return Result([Attempt(job_lookups, after=lambda error: self.finish(error) if error else self.start_and_trim())])
        start_actions = self.plan()
        if start_actions:
            return Result([*self.take_actions(), Attempt(start_actions, after=self.finish)])
        return Result([*self.take_actions(), *self.status_update()], self.requeue_after_ns)

    def start_and_trim(self) -> list[Action]:
        """Return the rest of the sync, after the Jobs that the cache lacks have been looked up."""
        start_actions = self.plan()
        return [*self.take_actions(), Attempt(start_actions, after=self.finish)]

    def plan(self) -> list[Action]:
        """Trim the history, and return the actions that start the due Job, if there is one."""
        start_actions = None if is_terminating(self.cronjob) else self.schedule_next_job()
        self.trim_history()
        return start_actions or []

    def take_actions(self) -> list[Action]:
        """Remove and return the collected actions. Their callbacks refer to this sync, so keeping them would form a reference cycle."""
        actions, self.actions = self.actions, []
        return actions

    def finish(self, error: ApiError | None) -> list[Action]:
        """Write the status, and requeue for the next scheduled time. After an ``error``, only the back-off applies, as upstream."""
        requeue = [Requeue(self.requeue_after_ns)] if error is None and self.requeue_after_ns is not None else []
        return [*self.take_actions(), *self.status_update(), *requeue]

    def result_after_schedule_change(self) -> Result:
        """Handle a changed schedule: skip missed runs and requeue for the next scheduled time."""
        schedule, time_zone = parse(self.spec["schedule"]), zone(self.spec.get("timeZone") or "")
        due = most_recent(schedule, self.earliest(with_deadline=False), self.now, time_zone)
        self.requeue_for_next_run(schedule, time_zone, due)
        return Result((), self.requeue_after_ns)

    def record_event(self, type_: str, reason: str, message: str) -> None:
        """Record an Event about the CronJob."""
        self.actions.append(RecordEvent(self.cronjob, type_, reason, message))

    def status_update(self) -> list[Action]:
        """Return the status update, if the status changed. Fields are in upstream's order."""
        fields = {"active": self.active, **{name: self.status.get(name) for name in ("lastScheduleTime", "lastSuccessfulTime")}}
        status = {name: value for name, value in fields.items() if value}
        return [] if status == (self.cronjob.get("status") or {}) else [update_status(RESOURCE, self.cronjob, status)]

    # -- active Jobs --

    def sync_active_jobs(self) -> list[Action]:
        """Remove finished Jobs from the active list. Return an uncached GET for each active Job that is missing from the cache."""
        unmatched = {reference["uid"]: reference for reference in self.active}
        for job, finished_as in self.jobs:
            uid = job["metadata"]["uid"]
            active_reference = unmatched.pop(uid, None)
            if active_reference is None and not finished_as:
                self.record_event(
                    "Warning", "UnexpectedJob", f"Saw a job that the controller did not create or forgot: {job['metadata']['name']}"
                )
            elif active_reference is not None and finished_as:
                self.active = [reference for reference in self.active if reference["uid"] != uid]
                self.record_event("Normal", "SawCompletedJob", f"Saw completed job: {job['metadata']['name']}, condition: {finished_as}")
            completed = (job.get("status") or {}).get("completionTime")
            if finished_as == "Complete" and completed and completed > self.status.get("lastSuccessfulTime", ""):
                self.status["lastSuccessfulTime"] = completed
        return [self.check_missing_job(reference) for reference in unmatched.values()]

    def check_missing_job(self, reference: Object) -> Action:
        """GET an active Job that is not in the cache, and drop it from the active list if it is NotFound."""

        def on_error(error: ApiError) -> Sequence[Action]:
            if error.reason != "NotFound":
                return ()
            self.active = [other for other in self.active if other["uid"] != reference["uid"]]
            self.record_event("Normal", "MissingJob", f"Active job went missing: {reference['name']}")
            return ()

        return RequestBatch([get(JOBS, reference["namespace"], reference["name"])], on_failure=on_error, expected=("NotFound",))

    # -- scheduling --

    def schedule_next_job(self) -> list[Action] | None:
        """Return the actions that start the due Job, or None if there is none. Also sets the requeue delay."""
        zone_name = self.spec.get("timeZone") or ""
        # The first scheduled time after the last run. A suspended CronJob must not be requeued, so it gets 0, which skips the next branch.
        first_due_time = 0 if self.spec.get("suspend") else first_due(self.spec["schedule"], zone_name, self.last_schedule_time())
        if self.now < first_due_time:  # fast path: nothing is due yet
            self.requeue_at(first_due_time)
            return None
        try:
            time_zone = zone(zone_name)
        except ValueError as error:
            self.record_event("Warning", "UnknownTimeZone", f'invalid timeZone: "{zone_name}": {error}')
            return None
        if self.spec.get("suspend"):
            return None
        try:
            schedule = parse(self.spec["schedule"])
        except ValueError as error:
            self.record_event("Warning", "UnparseableSchedule", f'unparseable schedule: "{self.spec["schedule"]}" : {error}')
            return None
        try:
            due = most_recent(schedule, self.earliest(with_deadline=True), self.now, time_zone)
        except ValueError as error:
            self.record_event("Warning", "InvalidSchedule", f"invalid schedule: {self.spec['schedule']} : {error}")
            return None
        if due.time is not None and due.missed > MISSED_RUNS_WARNING_THRESHOLD:
            text = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew"
            self.record_event("Warning", "TooManyMissedTimes", text)
        self.requeue_for_next_run(schedule, time_zone, due)
        return None if due.time is None else self.start_job(due, time_zone)

    def last_schedule_time(self) -> str:
        """Return ``lastScheduleTime``, or the creation time before the first run."""
        return self.status.get("lastScheduleTime") or self.cronjob["metadata"]["creationTimestamp"]

    def earliest(self, with_deadline: bool) -> int:
        """Return the time after which scheduled runs are considered, in seconds."""
        earliest = parse_time(self.last_schedule_time()) // SECOND
        deadline = self.spec.get("startingDeadlineSeconds")
        return max(earliest, self.now - deadline) if with_deadline and deadline is not None else earliest

    def requeue_for_next_run(self, schedule: Schedule, time_zone: Zone, due: Due) -> None:
        """Requeue for the next scheduled time.

        ``due`` is the result of a search from ``due.earliest`` until now. ``due.time`` is the most recent scheduled time in that interval,
        or None. ``due.missed`` estimates how many runs were due, and is 0 if there were fewer than two.
        """
        if self.spec.get("startingDeadlineSeconds") is not None:
            due = most_recent(schedule, self.earliest(with_deadline=False), self.now, time_zone)
        if due.time is not None:
            search_after = due.time
        else:
            # As upstream: if runs were missed but the most recent one was not found, skip them all.
            search_after = self.now if due.missed else due.earliest
        time = next_time(schedule, search_after, time_zone)
        if time is not None:
            self.requeue_at(time)

    def requeue_at(self, time: int) -> None:
        """Requeue for just after ``time``, in seconds."""
        self.requeue_after_ns = max(time * SECOND + SCHEDULE_DELTA_NS - self.now_ns, 1)

    def start_job(self, due: Due, time_zone: Zone) -> list[Action] | None:
        """Create the Job for the due time, unless it already ran or the deadline or concurrency policy prevents it."""
        assert due.time is not None
        deadline = self.spec.get("startingDeadlineSeconds")
        if deadline is not None and due.time + deadline < self.now:
            self.record_event("Warning", "MissSchedule", f"Missed scheduled time to start a job: {rfc1123(due.time)}")
            return None
        job = self.new_job(due.time, time_zone)
        name, scheduled = job["metadata"]["name"], format_time(due.time * SECOND)
        if any(reference["name"] == name for reference in self.active) or self.status.get("lastScheduleTime") == scheduled:
            return None
        policy = self.spec.get("concurrencyPolicy", "Allow")
        if policy == "Forbid" and self.active:
            text = "Not starting job because prior execution is running and concurrency policy is Forbid"
            self.record_event("Normal", "JobAlreadyActive", text)
            return None
        replaced = self.active if policy == "Replace" else []
        return [*(self.delete_job(reference["name"]) for reference in replaced), self.create_job(job, scheduled)]

    def create_job(self, job: Object, scheduled: str) -> Action:
        """Return the action that creates the Job and adds it to the active list, even if an earlier attempt already created it."""
        namespace = job["metadata"]["namespace"]

        def mark_active(stored: Object) -> Sequence[Action]:
            metadata = stored["metadata"]
            reference = {"kind": "Job", "namespace": metadata["namespace"], "name": metadata["name"], "uid": metadata["uid"]}
            self.active.append({**reference, "apiVersion": "batch/v1", "resourceVersion": metadata["resourceVersion"]})
            self.status["lastScheduleTime"] = scheduled
            return ()

        def on_created(stored: Object) -> Sequence[Action]:
            return [
                RecordEvent(self.cronjob, "Normal", "SuccessfulCreate", f"Created job {stored['metadata']['name']}"),
                *mark_active(stored),
            ]

        def on_existing_job(stored: Object) -> Sequence[Action]:
            return mark_active(stored) if is_controlled_by(stored, self.cronjob) else ()

        def on_error(error: ApiError) -> Sequence[Action]:
            if error.reason == "AlreadyExists":
                return [RequestBatch([get(JOBS, namespace, job["metadata"]["name"])], on_success=on_existing_job, expected=("NotFound",))]
            return [RecordEvent(self.cronjob, "Warning", "FailedCreate", f"Error creating job: {error.message}")]

        return RequestBatch([create(JOBS, namespace, job)], on_created, on_error, expected=("AlreadyExists",))

    def new_job(self, time: int, time_zone: Zone) -> Object:
        """Build the Job for a scheduled time."""
        template, metadata = self.spec["jobTemplate"], self.cronjob["metadata"]
        template_metadata = template.get("metadata") or {}
        job_metadata: Object = {"name": f"{metadata['name']}-{time // 60}", "namespace": metadata["namespace"]}
        if template_metadata.get("labels"):
            job_metadata["labels"] = template_metadata["labels"]
        job_metadata["annotations"] = {**(template_metadata.get("annotations") or {}), SCHEDULED_AT_ANNOTATION: rfc3339(time, time_zone)}
        job_metadata["ownerReferences"] = [controller_reference(self.cronjob)]
        return {"kind": "Job", "apiVersion": "batch/v1", "metadata": job_metadata, "spec": template["spec"]}

    # -- history --

    def trim_history(self) -> None:
        """Delete the oldest finished Jobs beyond the limits."""
        for finished_as, field in (("Complete", "successfulJobsHistoryLimit"), ("Failed", "failedJobsHistoryLimit")):
            limit = self.spec.get(field)
            if limit is None:
                continue
            finished = [job for job, type_ in self.jobs if type_ == finished_as]
            if len(finished) <= limit:
                continue
            finished.sort(key=lambda job: ((job.get("status") or {}).get("startTime", ""), job["metadata"]["name"]))
            excess_jobs = finished[: len(finished) - limit]
            # Upstream reports a failure here, and tries again only in the next sync.
            self.actions += [Attempt([self.delete_job(job["metadata"]["name"])], retries=False) for job in excess_jobs]

    def delete_job(self, name: str) -> Action:
        """Return the action that deletes a Job and its Pods, and removes the Job from the active list."""

        def on_response(request: Request, outcome: Object | ApiError) -> Sequence[Action]:
            if isinstance(outcome, ApiError) and outcome.reason != "NotFound":
                return [RecordEvent(self.cronjob, "Warning", "FailedDelete", f"Deleted job: {outcome.message}")]
            self.active = [reference for reference in self.active if reference["name"] != name]
            return () if isinstance(outcome, ApiError) else [RecordEvent(self.cronjob, "Normal", "SuccessfulDelete", f"Deleted job {name}")]

        request = delete(JOBS, self.cronjob["metadata"]["namespace"], name, propagationPolicy="Background")
        return RequestBatch([request], on_response=on_response)


CONTROLLER = CronJobController
