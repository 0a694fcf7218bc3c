"""The Job controller: runs Pods until enough have succeeded, and counts each Pod exactly once.

Pod events are batched for one second, as upstream. "orphan" keys remove the tracking finalizer from Pods whose Job is deleted or finished.
Jobs with another controller in ``spec.managedBy`` are ignored.

Upstream: pkg/controller/job/job_controller.go; the sync itself is in ``sync.py``.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from kubesim._core.support.members import state_of
from kubesim.api.meta import controller_of, key_of
from kubesim.api.selectors import from_object
from kubesim.apiserver.requests import get, patch
from kubesim.client.informer import looks_at, told_by
from kubesim.client.owners import adopt_request, release_request
from kubesim.controllers.contract import DONE, Burst, ControllerBase, Intent, Mapper, Result, View
from kubesim.controllers.job.pods import FINALIZER, Maker, is_tracked
from kubesim.controllers.job.roster import Roster
from kubesim.controllers.job.sync import RESOURCE, Record, Sync, finished_type
from kubesim.controllers.owned_pods import OwnedPods
from kubesim.controllers.view import OWNED_PODS
from kubesim.kernel.time import SECOND
from kubesim.types import Object

ORPHAN = "orphan "
MANAGER = "kubernetes.io/job-controller"


def is_ours(job: Object) -> bool:
    """Whether this controller manages the Job."""
    return job["spec"].get("managedBy") in (None, MANAGER)


@told_by(OWNED_PODS["Job"])
def pod_to_jobs(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue a changed Pod's unfinished Job, the Jobs that may adopt it, and an orphan key if its finalizer is left over."""
    owned, keys = view.derived(OwnedPods), []
    if owned.changed and (old is None or new is None or _matters(old, new)):
        groups = [group for group in owned.changed if group.owner["kind"] == "Job"]
        keys += [group.owner_key for group in groups if _goes_on(view.get(RESOURCE, group.owner_key))]
    if new is not None and is_tracked(new) and _is_forgotten(view, new):
        keys.append(f"{ORPHAN}{key_of(new)}")
    orphan = owned.orphan
    if orphan is not None:
        labels = orphan["metadata"].get("labels") or {}
        for job in view.list(RESOURCE, orphan["metadata"]["namespace"]):
            if from_object(job["spec"]["selector"]).matches(labels):
                keys.append(key_of(job))
    return keys


def _matters(old: Object, new: Object) -> bool:
    """Whether a change of a Pod can change anything for its Job."""
    before, after = old.get("status") or {}, new.get("status") or {}
    if after.get("containerStatuses") is not before.get("containerStatuses") or after.get("phase") != before.get("phase"):
        return True
    known, metadata = old["metadata"], new["metadata"]
    if metadata.get("ownerReferences") is not known.get("ownerReferences") or metadata.get("labels") is not known.get("labels"):
        return True
    return is_tracked(old) != is_tracked(new) or state_of(old) != state_of(new)


def _is_forgotten(view: View, pod: Object) -> bool:
    """Whether a Pod has no controller or its Job is deleted or finished, so that no sync will remove its finalizer."""
    reference = controller_of(pod)
    if reference is None or reference["kind"] != "Job":
        return reference is None
    job = view.get(RESOURCE, f"{pod['metadata']['namespace']}/{reference['name']}")
    return job is None or job["metadata"]["uid"] != reference["uid"] or not _goes_on(job)


def _goes_on(job: Object | None) -> bool:
    """Whether a Job is cached and unfinished. One that is not cached yet is enqueued by its own add event."""
    return job is not None and not finished_type(job)


@looks_at("metadata.generation")
def job_to_keys(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue a Job on creation or a spec change. On deletion, also enqueue its Pods that still have the finalizer."""
    if new is not None:
        return (key_of(new),)
    return (key_of(old), *_tracked_pods(view, old)) if old is not None else ()


@looks_at("status")
def report_to_keys(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue a Job on a status change or, if it has just finished, its Pods that still have the finalizer."""
    if old is None or new is None:
        return ()
    if not finished_type(new):
        return (key_of(new),)
    return () if finished_type(old) else _tracked_pods(view, new)


def _tracked_pods(view: View, job: Object) -> Sequence[str]:
    """Return orphan keys for the Job's Pods that still have the tracking finalizer."""
    group = view.derived(OwnedPods).group(job["metadata"]["uid"])
    pods = ((key, view.get("pods", key)) for key in (group.states if group is not None else ()))
    return [f"{ORPHAN}{key}" for key, pod in pods if pod is not None and is_tracked(pod)]


class JobController(ControllerBase):
    """Reconciles Jobs by ``namespace/name``, and Pods that lost theirs by ``orphan namespace/name``."""

    name = "job-controller"
    resource = RESOURCE
    watches: Mapping[str, Mapper] = {RESOURCE: job_to_keys}
    late_watches: Mapping[str, Mapper] = {RESOURCE: report_to_keys, "pods": pod_to_jobs}
    late_ns = SECOND  # upstream's SyncJobBatchPeriod
    derives: Sequence[Callable[[Any], Any]] = (OwnedPods,)

    def __init__(self) -> None:
        self._records: dict[str, tuple[str, Record]] = {}  # Job key -> (uid, failures in a row)
        self._makers: dict[str, tuple[Object, Maker]] = {}

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Sync a Job. O(Pods that changed)."""
        if key.startswith(ORPHAN):
            return _release_orphan(key.removeprefix(ORPHAN), view)
        job = view.get(RESOURCE, key)
        if job is None or not is_ours(job) or finished_type(job):
            self._records.pop(key, None)
            if job is None:
                self._makers.pop(key, None)
            return DONE
        roster = _roster(job, view)
        claims = _claims(job, roster, view)
        if claims:
            return Result(claims)
        uid = job["metadata"]["uid"]
        known = self._records.get(key)
        record = known[1] if known is not None and known[0] == uid else (0, 0)

        def keep(fresh: Record) -> None:
            self._records[key] = (uid, fresh)

        return Sync(job, roster, record, keep, self._maker(key, job), now_ns).result()

    def _maker(self, key: str, job: Object) -> Maker:
        known = self._makers.get(key)
        if known is None or known[0] is not job["spec"]["template"]:
            known = self._makers[key] = (job["spec"]["template"], Maker(job))
        return known[1]


def _release_orphan(key: str, view: View) -> Result:
    """Remove the tracking finalizer from a Pod whose Job is deleted or finished."""
    pod = view.get("pods", key)
    if pod is None or not is_tracked(pod) or not _is_forgotten(view, pod):
        return DONE
    metadata = pod["metadata"]
    body = {"metadata": {"uid": metadata["uid"], "$deleteFromPrimitiveList/finalizers": [FINALIZER]}}
    return Result([Burst([patch("pods", metadata["namespace"], metadata["name"], body, "strategic")], expected=("NotFound",))])


def _roster(job: Object, view: View) -> Roster:
    """The Pods of a Job as they are now."""
    group = view.derived(OwnedPods).group(job["metadata"]["uid"])
    if group is None:
        return Roster(job)
    roster: Roster = group.roster or Roster(job)
    group.roster = roster
    roster.update(group.take_changes(), view)
    return roster


def _claims(job: Object, roster: Roster, view: View) -> list[Intent]:
    """Adopt and release Pods. Adoption first checks with a live GET that the Job still exists."""
    metadata = job["metadata"]
    selector = from_object(job["spec"]["selector"])
    owned = view.derived(OwnedPods)
    intents: list[Intent] = []
    if metadata.get("deletionTimestamp"):
        return intents
    orphans = [
        pod for pod in owned.orphans_matching(metadata["namespace"], selector.matches) if not pod["metadata"].get("deletionTimestamp")
    ]
    if orphans:

        def adopt(live: Object) -> Sequence[Intent]:
            if live["metadata"]["uid"] != metadata["uid"] or live["metadata"].get("deletionTimestamp"):
                return ()
            return [_with_finalizer(adopt_request(job, "pods", pod)) for pod in orphans]

        intents.append(Burst([get(RESOURCE, metadata["namespace"], metadata["name"])], on_success=adopt))
    for pod in roster.strangers.values():
        request = release_request(job, "pods", pod)
        request.obj["metadata"]["$deleteFromPrimitiveList/finalizers"] = [FINALIZER]
        intents.append(request)
    return intents


def _with_finalizer(request: Any) -> Any:
    request.obj["metadata"]["finalizers"] = [FINALIZER]
    return request


CONTROLLER = JobController
