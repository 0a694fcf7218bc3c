"""The CronJob controller: creates a Job at each scheduled time. The Job's name includes that minute, so no run is duplicated.

A reconcile follows upstream's sync: remove finished Jobs from ``status.active``, find the most recent scheduled time, apply the starting
deadline and concurrency policy, create the Job, trim the history and write the status. It then requeues for 100 ms after the next scheduled
time.

Upstream: pkg/controller/cronjob (cronjob_controllerv2.go, utils.go).
"""

from collections.abc import Iterable, Mapping, Sequence

from kubesim.api.errors import ApiError
from kubesim.api.kinds.parts.cron import Schedule, parse
from kubesim.api.meta import controller_of, controller_reference
from kubesim.api.zones import Zone, rfc1123, rfc3339, zone
from kubesim.apiserver.requests import Request, create, delete, get, update
from kubesim.client.informer import IndexFunction, looks_at
from kubesim.controllers.contract import DONE, Burst, ControllerBase, EventIntent, Intent, Mapper, Result, View, own_key
from kubesim.controllers.cronjob.schedule import MISSED_MANY, Due, first_due, most_recent, next_time
from kubesim.controllers.job.sync import finished_type
from kubesim.controllers.replicaset import by_controller
from kubesim.kernel.time import MILLISECOND, SECOND, format_time, parse_time
from kubesim.types import Object

RESOURCE, JOBS = "cronjobs.batch", "jobs.batch"
LATE_NS = 100 * MILLISECOND  # upstream's nextScheduleDelta
SCHEDULED_AT = "batch.kubernetes.io/cronjob-scheduled-timestamp"


@looks_at("status.conditions", "metadata.ownerReferences")
def job_to_cronjobs(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the owning CronJob when a Job is created, deleted, finished or changes its controller."""
    job = new if new is not None else old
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
    dormant_without = (resource,)
    watches: Mapping[str, Mapper] = {RESOURCE: own_key, JOBS: job_to_cronjobs}
    indexes: Mapping[str, Mapping[str, IndexFunction]] = {JOBS: {"controller": by_controller}}

    def __init__(self) -> None:
        self._schedules: dict[str, tuple[str, ...]] = {}  # key -> uid, schedule and zone as last seen

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Sync a CronJob. O(its Jobs)."""
        cronjob = view.get(RESOURCE, key)
        if cronjob is None:
            self._schedules.pop(key, None)
            return DONE
        uid, spec = cronjob["metadata"]["uid"], cronjob["spec"]
        schedule = (uid, spec["schedule"], spec.get("timeZone") or "")
        known = self._schedules.get(key, schedule)
        self._schedules[key] = schedule
        jobs = list(view.indexed(JOBS, "controller", uid).values())
        sync = _Sync(cronjob, jobs, now_ns)
        return sync.result() if known == schedule or known[0] != uid or spec.get("suspend") else sync.postponed()


class _Sync:
    """The state of one CronJob sync."""

    def __init__(self, cronjob: Object, jobs: Sequence[Object], now_ns: int) -> None:
        self.cronjob = cronjob
        self.spec: Object = cronjob["spec"]
        self.jobs = [(job, finished_type(job)) for job in jobs]
        self.now_ns = now_ns
        self.now = now_ns // SECOND
        self.status: Object = {**(cronjob.get("status") or {})}
        self.active: list[Object] = [each for each in self.status.get("active") or () if each.keys() >= {"namespace", "name", "uid"}]
        self.intents: list[Intent] = []
        self.wait_ns: int | None = None

    def result(self) -> Result:
        """Run the sync and return its actions, with the status update last."""
        missing = self.settle()
        if missing:
            return Result(missing)
        start = None if self.cronjob["metadata"].get("deletionTimestamp") else self.plan()
        self.trim()
        intents, self.intents = self.intents, []  # Burst callbacks refer to this sync, so keeping the list would form a reference cycle
        return Result([*intents, *(self.written() if start is None else start)], self.wait_ns)

    def postponed(self) -> Result:
        """Handle a changed schedule: skip missed runs and requeue for the next scheduled time."""
        schedule, where = parse(self.spec["schedule"]), zone(self.spec.get("timeZone") or "")
        self.wait_for_next(schedule, where, most_recent(schedule, self.earliest(with_deadline=False), self.now, where))
        return Result((), self.wait_ns)

    def said(self, type_: str, reason: str, message: str) -> None:
        """Record an event about the CronJob."""
        self.intents.append(EventIntent(self.cronjob, type_, reason, message))

    def written(self) -> list[Intent]:
        """Return the status update, if the status changed. Fields are in upstream's order."""
        fields = {"active": self.active, **{name: self.status.get(name) for name in ("lastScheduleTime", "lastSuccessfulTime")}}
        status = {name: value for name, value in fields.items() if value}
        return [] if status == (self.cronjob.get("status") or {}) else [update(RESOURCE, {**self.cronjob, "status": status}, "status")]

    # -- active Jobs --

    def settle(self) -> list[Intent]:
        """Remove finished Jobs from the active list, and return live GETs for active Jobs missing from the cache."""
        lost = {reference["uid"]: reference for reference in self.active}
        for job, kind in self.jobs:
            uid = job["metadata"]["uid"]
            found = lost.pop(uid, None)
            if found is None and not kind:
                self.said("Warning", "UnexpectedJob", f"Saw a job that the controller did not create or forgot: {job['metadata']['name']}")
            elif found is not None and kind:
                self.active = [reference for reference in self.active if reference["uid"] != uid]
                self.said("Normal", "SawCompletedJob", f"Saw completed job: {job['metadata']['name']}, condition: {kind}")
            completed = (job.get("status") or {}).get("completionTime")
            if kind == "Complete" and completed and completed > self.status.get("lastSuccessfulTime", ""):
                self.status["lastSuccessfulTime"] = completed
        return [self.look_for(reference) for reference in lost.values()]

    def look_for(self, reference: Object) -> Intent:
        """GET an active Job that is not in the cache, and drop it from the active list if it is NotFound."""

        def failed(error: ApiError) -> Sequence[Intent]:
            if error.reason != "NotFound":
                return ()
            left = [other for other in self.active if other["uid"] != reference["uid"]]
            status = {**self.status, "active": left} if left else {k: v for k, v in self.status.items() if k != "active"}
            event = EventIntent(self.cronjob, "Normal", "MissingJob", f"Active job went missing: {reference['name']}")
            return [event, update(RESOURCE, {**self.cronjob, "status": status}, "status")]

        return Burst([get(JOBS, reference["namespace"], reference["name"])], on_failure=failed, expected=("NotFound",))

    # -- scheduling --

    def plan(self) -> list[Intent] | None:
        """Return the actions that start the due Job, or None if there is none. Also sets the requeue delay."""
        name = self.spec.get("timeZone") or ""
        time = 0 if self.spec.get("suspend") else first_due(self.spec["schedule"], name, self.since())
        if self.now < time:  # fast path: nothing is due yet
            self.wait_until(time)
            return None
        try:
            where = zone(name)
        except ValueError as error:
            self.said("Warning", "UnknownTimeZone", f'invalid timeZone: "{name}": {error}')
            return None
        if self.spec.get("suspend"):
            return None
        try:
            schedule = parse(self.spec["schedule"])
        except ValueError as error:
            self.said("Warning", "UnparseableSchedule", f'unparseable schedule: "{self.spec["schedule"]}" : {error}')
            return None
        try:
            due = most_recent(schedule, self.earliest(with_deadline=True), self.now, where)
        except ValueError as error:
            self.said("Warning", "InvalidSchedule", f"invalid schedule: {self.spec['schedule']} : {error}")
            return None
        if due.missed > MISSED_MANY:
            text = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew"
            self.said("Warning", "TooManyMissedTimes", text)
        self.wait_for_next(schedule, where, due)
        return None if due.time is None else self.start(due, where)

    def since(self) -> str:
        """Return ``lastScheduleTime``, or the creation time before the first run."""
        text: str = self.status.get("lastScheduleTime") or self.cronjob["metadata"]["creationTimestamp"]
        return text

    def earliest(self, with_deadline: bool) -> int:
        """Return the time after which scheduled runs are considered, in seconds."""
        earliest = parse_time(self.since()) // SECOND
        deadline = self.spec.get("startingDeadlineSeconds")
        return max(earliest, self.now - deadline) if with_deadline and deadline is not None else earliest

    def wait_for_next(self, schedule: Schedule, where: Zone, due: Due) -> None:
        """Requeue for the next scheduled time."""
        if self.spec.get("startingDeadlineSeconds") is not None:
            due = most_recent(schedule, self.earliest(with_deadline=False), self.now, where)
        recent = due.time if due.time is not None else (self.now if due.missed else due.earliest)
        time = next_time(schedule, recent, where)
        if time is not None:
            self.wait_until(time)

    def wait_until(self, time: int) -> None:
        """Requeue for just after ``time``, in seconds."""
        self.wait_ns = max(time * SECOND + LATE_NS - self.now_ns, 0) or 1

    def start(self, due: Due, where: Zone) -> list[Intent] | None:
        """Create the Job for the due time, unless it already ran or the deadline or concurrency policy prevents it."""
        assert due.time is not None
        deadline = self.spec.get("startingDeadlineSeconds")
        if deadline is not None and due.time + deadline < self.now:
            self.said("Warning", "MissSchedule", f"Missed scheduled time to start a job: {rfc1123(due.time)}")
            return None
        job = self.new_job(due.time, where)
        name, scheduled = job["metadata"]["name"], format_time(due.time * SECOND)
        if any(reference["name"] == name for reference in self.active) or self.status.get("lastScheduleTime") == scheduled:
            return None
        policy = self.spec.get("concurrencyPolicy", "Allow")
        if policy == "Forbid" and self.active:
            text = "Not starting job because prior execution is running and concurrency policy is Forbid"
            self.said("Normal", "JobAlreadyActive", text)
            return None
        if policy == "Replace" and self.active:
            self.delete_jobs([(reference["namespace"], reference["name"]) for reference in self.active])
            self.active = []
        return [self.creation(job, scheduled)]

    def creation(self, job: Object, scheduled: str) -> Intent:
        """Create the Job and add it to the active list, even if an earlier attempt already created it."""
        namespace = job["metadata"]["namespace"]

        def begun(stored: Object) -> Sequence[Intent]:
            metadata = stored["metadata"]
            reference = {"kind": "Job", "namespace": metadata["namespace"], "name": metadata["name"], "uid": metadata["uid"]}
            self.active.append({**reference, "apiVersion": "batch/v1", "resourceVersion": metadata["resourceVersion"]})
            self.status["lastScheduleTime"] = scheduled
            return self.written()

        def created(stored: Object) -> Sequence[Intent]:
            return [EventIntent(self.cronjob, "Normal", "SuccessfulCreate", f"Created job {stored['metadata']['name']}"), *begun(stored)]

        def known(stored: Object) -> Sequence[Intent]:
            owner = controller_of(stored)
            if owner is None or owner["uid"] != self.cronjob["metadata"]["uid"] or finished_type(stored):
                return ()
            return begun(stored)

        def failed(error: ApiError) -> Sequence[Intent]:
            if error.reason == "AlreadyExists":
                return [Burst([get(JOBS, namespace, job["metadata"]["name"])], on_success=known, expected=("NotFound",))]
            return [EventIntent(self.cronjob, "Warning", "FailedCreate", f"Error creating job: {error.message}")]

        return Burst([create(JOBS, namespace, job)], created, failed, expected=("AlreadyExists",))

    def new_job(self, time: int, where: Zone) -> Object:
        """Build the Job for a scheduled time."""
        template, metadata = self.spec["jobTemplate"], self.cronjob["metadata"]
        own = template.get("metadata") or {}
        fresh: Object = {"name": f"{metadata['name']}-{time // 60}", "namespace": metadata["namespace"]}
        if own.get("labels"):
            fresh["labels"] = own["labels"]
        fresh["annotations"] = {**(own.get("annotations") or {}), SCHEDULED_AT: rfc3339(time, where)}
        fresh["ownerReferences"] = [controller_reference(self.cronjob)]
        return {"kind": "Job", "apiVersion": "batch/v1", "metadata": fresh, "spec": template["spec"]}

    # -- history --

    def trim(self) -> None:
        """Delete the oldest finished Jobs beyond the limits."""
        for kind, field in (("Complete", "successfulJobsHistoryLimit"), ("Failed", "failedJobsHistoryLimit")):
            limit = self.spec.get(field)
            if limit is None:
                continue
            finished = [job for job, type_ in self.jobs if type_ == kind]
            if len(finished) <= limit:
                continue
            finished.sort(key=lambda job: ((job.get("status") or {}).get("startTime", ""), job["metadata"]["name"]))
            doomed = finished[: len(finished) - limit]
            self.delete_jobs([(job["metadata"]["namespace"], job["metadata"]["name"]) for job in doomed])
            gone = {job["metadata"]["uid"] for job in doomed}
            self.active = [reference for reference in self.active if reference["uid"] not in gone]

    def delete_jobs(self, jobs: Sequence[tuple[str, str]]) -> None:
        """Delete Jobs and their Pods."""
        requests: list[Request] = [delete(JOBS, namespace, name, propagationPolicy="Background") for namespace, name in jobs]
        names = iter([name for _, name in jobs])

        def deleted(_: Object) -> Sequence[Intent]:
            return [EventIntent(self.cronjob, "Normal", "SuccessfulDelete", f"Deleted job {next(names)}")]

        def failed(error: ApiError) -> Sequence[Intent]:
            if error.reason == "NotFound":
                next(names)
                return ()
            return [EventIntent(self.cronjob, "Warning", "FailedDelete", f"Deleted job: {error.message}")]

        if requests:
            self.intents.append(Burst(requests, deleted, failed, expected=("NotFound",)))


CONTROLLER = CronJobController
