"""Make the Pod templates of a dump produce Pods like the dumped ones, without starting a rollout."""

from collections import defaultdict

from kubesim.api.meta import annotations_of, controller_of, key_of, labels_of, name_of, namespace_of, uid_of, with_annotations, with_field
from kubesim.api.resources import pod_requests
from kubesim.controllers.deployment.revisions import revision_of
from kubesim.controllers.deployment.rollout import DEPLOYMENTS, REPLICA_SETS, equal_ignoring_hash
from kubesim.controllers.revision_history import POD_LABEL, by_revision, new_revision, next_number, patch_of
from kubesim.controllers.revision_history import RESOURCE as REVISIONS
from kubesim.kubelet.adoption import ENDLESS
from kubesim.snapshot.model import Snapshot
from kubesim.snapshot.owners import DAEMON_SETS, JOBS, POD_OWNERS, STATEFUL_SETS, PodsByOwner
from kubesim.types import Object

TEMPLATE, POD_SPEC = ("spec", "template"), ("spec", "template", "spec")
INJECTED_FIELDS = ("name", "image", "imagePullPolicy", "resources", "restartPolicy", "terminationMessagePath", "terminationMessagePolicy")


def align(snapshot: Snapshot, pods: PodsByOwner, hold: bool) -> None:
    """Adjust templates, then the ReplicaSets and ControllerRevisions that they are compared with."""
    current = _current_replica_sets(snapshot)
    _match_pods(snapshot, pods)
    for deployment, name in current:
        replica_set = snapshot.get(REPLICA_SETS, namespace_of(deployment), name) or {}
        snapshot.put(DEPLOYMENTS, with_field(deployment, POD_SPEC, replica_set["spec"]["template"]["spec"]))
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


def _current_replica_sets(snapshot: Snapshot) -> list[tuple[Object, str]]:
    """Each Deployment with the name of its current ReplicaSet.

    Once env values are blanked, older ones may equal it, and the controller would roll back to the oldest. They are marked as different.
    """
    sets, current = _by_owner(snapshot.all(REPLICA_SETS)), []
    for deployment in snapshot.all(DEPLOYMENTS):
        equal = [each for each in sets[uid_of(deployment)] if equal_ignoring_hash(each["spec"]["template"], deployment["spec"]["template"])]
        equal.sort(key=revision_of)
        for old in equal[:-1]:
            marked = with_annotations(old["spec"]["template"], {"kubesim.dev/revision": str(revision_of(old))})
            snapshot.put(REPLICA_SETS, with_field(old, TEMPLATE, marked))
        current += [(deployment, name_of(each)) for each in equal[-1:]]
    return current


def _match_pods(snapshot: Snapshot, pods: PodsByOwner) -> None:
    injected, gated, resized = [], [], []
    for resource in POD_OWNERS:
        for owner in snapshot.all(resource):
            if uid_of(owner) not in pods:
                continue
            newest, spec = pods[uid_of(owner)][-1]["spec"], dict(owner["spec"]["template"]["spec"])
            if sidecars := _with_injected(spec, newest):
                injected.append(key_of(owner))
            if gates := spec.pop("readinessGates", None):
                gated.append(key_of(owner))
            if sidecars or gates:
                snapshot.put(resource, with_field(owner, POD_SPEC, spec | sidecars))
            actual = pod_requests({**newest, "overhead": None})
            if any(actual.get(name) != amount for name, amount in pod_requests(spec | sidecars).items()):
                resized.append(key_of(owner))
    snapshot.warn("containers that were injected into Pods are added to their templates", injected)
    snapshot.warn("readiness gates are removed from templates, because no controller would set them", gated)
    snapshot.warn("Pods request other amounts than their templates, and replacements follow the template", resized)


def _with_injected(template: Object, pod: Object) -> Object:
    """The container lists of a template to which a Pod has more, such as a service mesh's proxy."""
    changes = {}
    for field in ("containers", "initContainers"):
        names = {each["name"] for each in template.get(field, ())}
        if names < {each["name"] for each in pod.get(field, ())}:
            extra = [{key: each[key] for key in INJECTED_FIELDS if key in each} for each in pod[field] if each["name"] not in names]
            changes[field] = [*template.get(field, ()), *extra]
    return changes


def _align_revisions(snapshot: Snapshot, pods: PodsByOwner) -> None:
    """Give the newest revision of each set its present template: the dumped data has the defaults of the version that wrote it."""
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
