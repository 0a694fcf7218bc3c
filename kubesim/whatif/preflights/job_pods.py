"""The Jobs whose Pods an upgrade can meet, and their effect on the budgets that select them, for ``whatif.preflight``.

Unless its ``minAvailable`` is a whole number, a budget asks the controller of each Pod that it selects for its scale. A Job has none, so
the budget refuses every eviction for as long as such a Pod exists, even a finished one. Whether a simulation meets that would be luck:
a drain deletes the finished Pods of its node, and a CronJob makes new ones. So these Pods are counted by their labels.

A Pod that is soon deleted gives only a warning. That holds for a Job whose ``ttlSecondsAfterFinished`` ends within the timeout; for
a CronJob that keeps no successful Job, or whose TTL is below both its period and the timeout; and for a Helm hook with the delete policy
``hook-succeeded``, or a TTL below the timeout.

Upstream: pkg/controller/disruption/disruption.go (getExpectedPodCount); helm's pkg/action/hooks.go.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from kubesim.api.meta import controller_of, is_terminating, labels_of, name_of, namespace_of, uid_of
from kubesim.api.reading.documents import value_at
from kubesim.cluster.cluster import Cluster
from kubesim.controllers.cronjob.schedule import first_due
from kubesim.controllers.ttl_after_finished import time_left_ns
from kubesim.kernel.time import SECOND, format_time
from kubesim.types import Object
from kubesim.whatif.demand import workload_key
from kubesim.whatif.isolation import SETTLE_TIMEOUT, run_until_idle
from kubesim.whatif.pods import workload_of
from kubesim.workload.exported import JOB_LABELS
from kubesim.workload.hooks import is_deleted_on_success, is_hook, runs_on


class JobPods(NamedTuple):
    """The Pods of a Job or CronJob. They ``stay`` if one can be there for longer than a drain waits."""

    workload: str
    labels: Mapping[str, str]
    stay: bool

    @property
    def namespace(self) -> str:
        """Their namespace."""
        return self.workload.partition("/")[0]


def needs_scale(budget: Object) -> bool:
    """Whether a budget asks the controllers of its Pods how many there should be."""
    return "maxUnavailable" in budget["spec"] or isinstance(budget["spec"].get("minAvailable"), str)


def job_pods(cluster: Cluster, objects: Iterable[Object], timeout_ns: int) -> list[JobPods]:
    """Return the Pods that Jobs have in a cluster, and those that the Jobs and CronJobs among ``objects`` make at some time."""
    found = list(_existing(cluster, timeout_ns))
    for obj in objects:
        is_released = runs_on(obj, "install") or runs_on(obj, "upgrade")
        if not is_released or value_at(obj, "spec.suspend") is True:
            continue
        if obj["kind"] == "CronJob":
            spec = value_at(obj, "spec.jobTemplate.spec")
            found.append(_of_template(obj, spec, stay=_keeps_runs(obj, cluster.kernel.now_ns, timeout_ns)))
        else:  # any Job but a hook has been simulated, so its Pods exist if they stay
            stay = is_hook(obj) and not is_deleted_on_success(obj) and _outlasts(obj.get("spec"), timeout_ns)
            found.append(_of_template(obj, obj.get("spec"), stay))
    return found


def delete_expiring_jobs(cluster: Cluster, timeout_ns: int) -> None:
    """Delete the finished Jobs whose TTL ends within the timeout. A real drain would wait for that, but a simulated one gives up."""
    jobs = list(_expiring_jobs(cluster, timeout_ns))
    for job in jobs:
        cluster.delete("Job", name_of(job), namespace_of(job))
    if jobs:
        run_until_idle(cluster, SETTLE_TIMEOUT)


def is_of_job(pod: Object) -> bool:
    owner = controller_of(pod) or {}
    return (owner.get("apiVersion"), owner.get("kind")) == ("batch/v1", "Job")


def _existing(cluster: Cluster, timeout_ns: int) -> Iterator[JobPods]:
    expiring = set(map(uid_of, _expiring_jobs(cluster, timeout_ns)))
    for pod in filter(is_of_job, cluster.objects("pods")):
        owner = controller_of(pod) or {}
        stay = not is_terminating(pod) and owner.get("uid") not in expiring
        yield JobPods(workload_of(cluster, pod), labels_of(pod), stay)


def _expiring_jobs(cluster: Cluster, timeout_ns: int) -> Iterator[Object]:
    for job in cluster.objects("jobs.batch"):
        left_ns = time_left_ns(job, cluster.kernel.now_ns)
        if left_ns is not None and left_ns < timeout_ns:
            yield job


def _of_template(obj: Object, job_spec: Object | None, stay: bool) -> JobPods:
    labels = value_at(job_spec, "template.metadata.labels")
    declared = {name: str(value) for name, value in labels.items()} if isinstance(labels, dict) else {}
    generated = {} if value_at(job_spec, "manualSelector") else dict.fromkeys(JOB_LABELS, name_of(obj))
    return JobPods(workload_key(obj), generated | declared, stay)


def _outlasts(job_spec: Object | None, span_ns: int) -> bool:
    """Whether a finished Job is kept for at least this long."""
    seconds = value_at(job_spec, "ttlSecondsAfterFinished")
    return not isinstance(seconds, int) or seconds * SECOND >= span_ns


def _keeps_runs(cron_job: Object, now_ns: int, timeout_ns: int) -> bool:
    """Whether a CronJob keeps a finished Job until its next run, or for the timeout."""
    spec = cron_job.get("spec") or {}
    schedule = str(spec.get("schedule"))
    zone = str(spec.get("timeZone") or "UTC")
    first_ns = first_due(schedule, zone, format_time(now_ns)) * SECOND
    second_ns = first_due(schedule, zone, format_time(first_ns)) * SECOND
    has_history = spec.get("successfulJobsHistoryLimit") != 0
    return has_history and _outlasts(value_at(spec, "jobTemplate.spec"), min(second_ns - first_ns, timeout_ns))
