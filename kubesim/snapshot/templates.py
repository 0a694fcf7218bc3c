"""Keep the controllers from seeing a change in the Pod templates of a dump, which would start a rollout."""

from collections import defaultdict

from kubesim.api.meta import annotations_of, controller_of, key_of, labels_of, name_of, namespace_of, uid_of, with_annotations, with_field
from kubesim.controllers.deployment.revisions import revision_of
from kubesim.controllers.deployment.rollout import DEPLOYMENTS, REPLICA_SETS, equal_ignoring_hash
from kubesim.controllers.revision_history import POD_LABEL, by_revision, new_revision, next_number, patch_of
from kubesim.controllers.revision_history import RESOURCE as REVISIONS
from kubesim.kubelet.adoption import ENDLESS
from kubesim.snapshot.model import Snapshot
from kubesim.snapshot.owners import DAEMON_SETS, JOBS, STATEFUL_SETS, PodsByOwner
from kubesim.types import Object

TEMPLATE = ("spec", "template")


def align(snapshot: Snapshot, pods: PodsByOwner, hold: bool) -> None:
    """Adjust the ReplicaSets and ControllerRevisions that templates are compared with, and keep active Jobs running."""
    _mark_old_replica_sets(snapshot)
    _align_revisions(snapshot, pods)
    for job in snapshot.all(JOBS) if hold else ():
        if job.get("status", {}).get("active"):  # a replacement that ends in seconds would make a drain look easy
            template = {"metadata": {}, **job["spec"]["template"]}
            snapshot.put(JOBS, with_field(job, TEMPLATE, with_annotations(template, {**ENDLESS, **annotations_of(template)})))


def _by_owner(objects: list[Object]) -> dict[str, list[Object]]:
    found = defaultdict(list)
    for obj in objects:
        found[(controller_of(obj) or {}).get("uid", "")].append(obj)
    return found


def _mark_old_replica_sets(snapshot: Snapshot) -> None:
    """Keep the templates of old ReplicaSets distinct from the current one.

    Redacting env values can make them equal, and the Deployment controller would then roll back to the oldest.
    """
    sets = _by_owner(snapshot.all(REPLICA_SETS))
    for deployment in snapshot.all(DEPLOYMENTS):
        equal = [each for each in sets[uid_of(deployment)] if equal_ignoring_hash(each["spec"]["template"], deployment["spec"]["template"])]
        equal.sort(key=revision_of)
        for old in equal[:-1]:
            marked = with_annotations(old["spec"]["template"], {"kubesim.dev/revision": str(revision_of(old))})
            snapshot.put(REPLICA_SETS, with_field(old, TEMPLATE, marked))


def _align_revisions(snapshot: Snapshot, pods: PodsByOwner) -> None:
    """Copy each StatefulSet's and DaemonSet's template into its newest ControllerRevision, which may have older defaults."""
    revisions, rebuilt = _by_owner(snapshot.all(REVISIONS)), []
    for owner in snapshot.all(DAEMON_SETS, STATEFUL_SETS):
        own, status = by_revision(revisions[uid_of(owner)]), owner.get("status", {})
        if own:
            if status.get("observedGeneration", 0) >= owner["metadata"].get("generation", 0):
                snapshot.put(REVISIONS, {**own[-1], "data": patch_of(owner)})
            continue
        newest = [labels_of(pod).get(POD_LABEL) for pod in pods.get(uid_of(owner), [])[-1:]]
        hashes = [status.get("currentRevision"), status["updateRevision"]] if "updateRevision" in status else newest
        for hash_ in filter(None, dict.fromkeys(hashes)):
            made = new_revision(owner, next_number(own), None)
            name = hash_ if owner["kind"] == "StatefulSet" else f"{name_of(owner)}-{hash_}"
            metadata = {**made["metadata"], "name": name, "labels": {**labels_of(made), POD_LABEL: hash_}}
            own.append(snapshot.stand_in(REVISIONS, namespace_of(owner), name, metadata, data=made["data"], revision=made["revision"]))
            rebuilt.append(key_of(owner))
    snapshot.warn("absent ControllerRevisions are rebuilt from the present templates", rebuilt)
