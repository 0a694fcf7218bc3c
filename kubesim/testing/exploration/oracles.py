"""Checks for bugs that ``explore`` would miss by only comparing end states: objects that are stuck terminating, leaked, recreated or
surplus.

- *Stuck*: the object is being deleted, and a finalizer is never removed.
- *Stuck Pod*: it waits for a ConfigMap, a Secret or a claim that nothing creates.
- *Leaked*: the object has no owner, and remains after the object for which it was created is gone.
- *Recreated*: a fault made a controller delete the object and create it again. For a volume claim, that is a loss of data.
- *Surplus*: a fault made a controller create an extra object, which it later deleted again.
"""

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import partial

from kubesim.api import meta
from kubesim.cluster.cluster import USER
from kubesim.kubelet.facts import required_config_refs
from kubesim.testing.exploration.fields import Ignore
from kubesim.testing.exploration.state import State, defined_resources
from kubesim.testing.exploration.symptoms import object_of
from kubesim.testing.exploration.trace import Trace, Write, display_name
from kubesim.testing.search.report import Finding
from kubesim.types import Object

CLAIMS = "persistentvolumeclaims"
MOUNTED_KINDS = {"configmaps": "ConfigMap", "secrets": "Secret", CLAIMS: "PersistentVolumeClaim"}


def finding_about(state: State, obj: Object, oracle: str, summary: str) -> Finding:
    """Return a finding about a whole object."""
    return Finding(oracle, summary, symptom=obj["kind"], places=[(object_of(state.name_of(obj)), "")])


def combined(findings: Iterable[Finding]) -> Finding | None:
    """Return the first finding with the places of all, so that accepting one object hides no other."""
    found = list(findings)
    return found[0]._replace(places=[place for each in found for place in each.places]) if found else None


def find_stuck(state: State, excused: Collection[str] = ()) -> Iterator[Finding]:
    """Find each object that is stuck terminating on a finalizer other than the ``excused`` ones."""
    for obj in state.objects_by_uid.values():
        if meta.is_terminating(obj) and set(meta.finalizers_of(obj)).difference(excused) and not state.ignore.ignores_object(obj):
            finalizers = ", ".join(meta.finalizers_of(obj))
            yield finding_about(state, obj, "terminating", f"{display_name(obj)} is stuck terminating on the finalizer {finalizers}")


def find_stuck_pods(states: Sequence[State], trace: Trace) -> Iterator[Finding]:
    """Find each object, or key of one, that a controller's Pod waits for in one of a run's ``states``, and that the run never has."""
    versions = [(each.resource, each.obj) for each in (*trace.creations.values(), *trace.writes) if each.resource in MOUNTED_KINDS]
    versions += [(resource, obj) for state in states for resource in MOUNTED_KINDS for obj in state.objects[resource]]
    provided = {(resource, meta.key_of(obj), key) for resource, obj in versions for key in ("", *_data_keys(obj))}
    own_uids = {each.uid for each in trace.controller_creations}
    for state in states:
        pending = (pod for pod in state.objects["pods"] if meta.phase_of(pod) == "Pending" and not state.ignore.ignores_object(pod))
        own_pods = (pod for pod in pending if _descends_from(own_uids, pod, state))
        for pod in own_pods:
            for resource, name, key in _needs_of(pod):
                if (resource, name, key) not in provided:
                    kind = MOUNTED_KINDS[resource]
                    missing = f"the key {key} of {kind} {name}" if (resource, name, "") in provided else f"{kind} {name}"
                    summary = f"{display_name(pod)} cannot start: it needs {missing}, which nothing creates in the run without faults"
                    yield Finding("stuck-pod", state.normalize(summary), symptom=state.normalize(f"{kind}/{name}"))


def _data_keys(obj: Object) -> list[str]:
    return [key for field in ("data", "binaryData") for key in obj.get(field) or ()]


def _needs_of(pod: Object) -> list[tuple[str, str, str]]:
    """Return the resource, the ``namespace/name``, and the key or "", of each object without which a Pod cannot start."""
    needs = [(each.resource, each.name, each.key) for each in required_config_refs(pod["spec"])]
    claims = filter(None, (each.get("persistentVolumeClaim") for each in pod["spec"].get("volumes") or ()))
    needs += [(CLAIMS, each["claimName"], "") for each in claims]
    return [(resource, f"{meta.namespace_of(pod)}/{name}", key) for resource, name, key in needs]


def _descends_from(uids: set[str], obj: Object, state: State) -> bool:
    """Whether an object has one of these uids, or its controller has, or that one's controller, and so on."""
    lineage: set[str] = set()
    while meta.uid_of(obj) not in lineage:
        lineage.add(meta.uid_of(obj))
        obj = state.objects_by_uid.get((meta.controller_of(obj) or {}).get("uid", ""), obj)
    return not uids.isdisjoint(lineage)


def find_leaked(state: State, is_made_for: Callable[[Write, Write], bool] = lambda creation, parent: False) -> Iterator[Finding]:
    """Find each object without ownerReferences that a controller created for a deleted object and did not clean up.

    The two are linked by the deleted object's name appearing in the other's name, labels or annotations. If the name of a remaining
    object appears there too, it takes ``is_made_for`` to tell for which of them the object was created.
    """
    trace = state.trace
    remaining = [write for write in trace.scenario_writes if write.uid in state.objects_by_uid]
    deletions = [write for write in trace.scenario_writes if write.verb == "delete" and write.uid not in state.objects_by_uid]
    last_write_by_uid = {write.uid: write for write in trace.controller_writes}
    for uid, last_write in last_write_by_uid.items():
        obj = state.objects_by_uid.get(uid)
        is_by_creator = uid in trace.creations and trace.creations[uid].user == last_write.user
        if obj is None or not is_by_creator:
            continue
        had_owner = meta.owner_references_of(last_write.obj)  # it is no leak if a deletion has orphaned the object since
        if had_owner or state.ignore.ignores_object(obj):
            continue
        users = [each for each in remaining if _mentions(obj, meta.name_of(each.obj))]
        for deletion in deletions:  # an object that the controller has written since the deletion is taken to be kept on purpose
            is_left_behind = last_write.revision < deletion.revision and _mentions(obj, meta.name_of(deletion.obj))
            if not is_left_behind or not all(_may_be_input(each, deletion, state) for each in users):
                continue
            if not users or is_made_for(trace.creations[uid], deletion):
                hint = f'if it is meant to stay, ignore "{obj["kind"]}/{meta.name_of(obj)}"'
                summary = f"{display_name(obj)} is leaked: it has no owner, and {display_name(deletion.obj)} is gone ({hint})"
                yield finding_about(state, obj, "leak", summary)
                break


def _may_be_input(write: Write, parent: Write, state: State) -> bool:
    """Whether the object of the scenario's ``write`` may be a mere input of a custom resource, such as a Secret of the same name."""
    is_namesake = write.resource != parent.resource and _mentions(parent.obj, meta.name_of(write.obj))
    is_written = any(each.uid == write.uid for each in state.trace.controller_writes)
    return is_namesake and not is_written and parent.resource in defined_resources(state)


def _mentions(obj: Object, name: str) -> bool:
    """Whether ``name`` occurs as a whole word in an object's name, labels or annotations."""
    texts = " ".join([meta.name_of(obj), *meta.labels_of(obj).values(), *meta.annotations_of(obj).values()])
    return re.search(rf"(?<![a-z0-9]){re.escape(name)}(?![a-z0-9])", texts) is not None


def find_recreated(reference: State, state: State) -> Finding | None:
    """Find an object that the fault-free run keeps, but that was deleted and recreated here.

    Any such deletion of a PersistentVolumeClaim is data loss: a new claim looks the same, but its volume is empty.
    """
    trace = state.trace
    data_losses = []
    recreations = []
    # Uids can differ between runs, so deletions are counted by ``object_key``, which is the resource, namespace and name.
    counts = Counter(each.object_key for each in trace.deletions.values())
    usual_counts = Counter(each.object_key for each in reference.trace.deletions.values())
    for uid, deletion in trace.deletions.items():
        creation = trace.creations.get(uid)
        key = deletion.object_key
        if creation is None or counts[key] <= usual_counts[key]:
            continue
        if deletion.user == USER or state.ignore.ignores_object(deletion.obj):
            continue
        if _is_kept_in_reference(reference.trace, creation, deletion.step) and not _was_created_as_orphan(trace, creation):
            description = f"{deletion.user} deleted {display_name(deletion.obj)}"
            about = partial(finding_about, state, deletion.obj)
            usual = "the run without faults keeps it"
            if usual_counts[key]:
                usual = f"it is deleted {counts[key]} times in this run, and {usual_counts[key]} time(s) without faults"
            if deletion.resource == CLAIMS:
                data_losses.append(about("data-loss", f"{description} with its data; {usual}"))
            elif _was_recreated(trace, creation, deletion):
                recreations.append(about("recreated", f"{description} and it was made again; {usual}"))
    return combined(data_losses or recreations)


def find_surplus(reference: Trace, trace: Trace, ignore: Ignore) -> list[Finding]:
    """Find extra objects with ``generateName`` that a controller created and deleted again. The end state does not show them."""
    extra_counts = _count_created_and_deleted(trace, ignore) - _count_created_and_deleted(reference, ignore)
    text = "the controller created and deleted {} {} object(s) more than without faults; use fixed names or expectations if that does harm"
    return [Finding("surplus", text.format(count, kind), symptom=kind) for kind, count in extra_counts.items()]


def _count_created_and_deleted(trace: Trace, ignore: Ignore) -> Counter[str]:
    """Count, by kind, the objects with ``generateName`` that a controller has both created and deleted."""
    creates = (each for each in trace.controller_writes if each.verb == "create" and "generateName" in each.obj["metadata"])
    deleted_objects = (each.obj for each in creates if each.uid in trace.deletions and trace.deletions[each.uid].user == each.user)
    return Counter(obj["kind"] for obj in deleted_objects if not ignore.ignores_object(obj))


def _is_kept_in_reference(reference: Trace, creation: Write, step: int) -> bool:
    """Whether the object that the run without faults made in the same step is still there after ``step``."""
    matching_uids = (
        uid for uid, each in reference.creations.items() if (each.object_key, each.step) == (creation.object_key, creation.step)
    )
    return any(uid not in reference.deletions or reference.deletions[uid].step > step for uid in matching_uids)


def _was_created_as_orphan(trace: Trace, creation: Write) -> bool:
    """Whether the object's owner was already deleted when a controller with a stale cache created it."""
    deletions = (trace.deletions.get(owner["uid"]) for owner in meta.owner_references_of(creation.obj))
    return any(each is not None and each.revision < creation.revision for each in deletions)


def _was_recreated(trace: Trace, creation: Write, deletion: Write) -> bool:
    """Whether the object was recreated under the same name.

    Objects of built-in controllers, objects with ``generateName``, and creates that are undone at once do not count.
    """
    # ``trace.writes`` has only the writes of the scenario and of the controllers under test.
    is_named_by_user_code = any(each is creation for each in trace.writes) and "generateName" not in creation.obj["metadata"]
    has_successor = any(each.object_key == creation.object_key and each.revision > creation.revision for each in trace.creations.values())
    return is_named_by_user_code and has_successor and deletion.time_ns > creation.time_ns
