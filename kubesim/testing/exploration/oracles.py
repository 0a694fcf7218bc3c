"""Checks for bugs that ``explore`` would miss by only comparing end states: objects that are stuck terminating, leaked, recreated or
surplus.

``reference`` is always the run without faults. A step is one ``run_*`` call of the user's scenario, and ``birth`` is the write that created
an object.
"""

import re
from collections import Counter

from kubesim.api import meta
from kubesim.cluster.cluster import USER
from kubesim.testing.exploration.fields import Ignore
from kubesim.testing.exploration.report import Finding
from kubesim.testing.exploration.state import State
from kubesim.testing.exploration.trace import Trace, Write, display_name
from kubesim.types import Object

CLAIMS = "persistentvolumeclaims"


def stuck(state: State) -> Finding | None:
    """Find an object that is stuck terminating on a finalizer."""
    for obj in state.live.values():
        if meta.is_terminating(obj) and obj["metadata"].get("finalizers") and not state.ignore.covers(obj):
            finalizers = ", ".join(obj["metadata"]["finalizers"])
            return Finding("terminating", f"{display_name(obj)} is stuck terminating on the finalizer {finalizers}", symptom=obj["kind"])
    return None


def leaked(state: State) -> Finding | None:
    """Find an object without ownerReferences that a controller created for a deleted object and did not clean up.

    The two are linked by the deleted object's name appearing in the other's name, labels or annotations.
    """
    trace = state.trace
    subjects = {write.uid: write.obj for write in trace.scenario_writes}
    living = [meta.name_of(obj) for uid, obj in subjects.items() if uid in state.live]
    deletions = [write for write in trace.scenario_writes if write.verb == "delete" and write.uid not in state.live]
    for uid, last in {write.uid: write for write in trace.controller_writes}.items():
        obj, birth = state.live.get(uid), trace.births.get(uid)
        if obj is None or birth is None or birth.user != last.user or meta.owner_references_of(last.obj) or state.ignore.covers(obj):
            continue
        for deletion in deletions:
            name = meta.name_of(deletion.obj)
            if last.revision < deletion.revision and _mentions(obj, name) and not any(_mentions(obj, each) for each in living):
                hint = f'if it is meant to stay, ignore "{obj["kind"]}/{meta.name_of(obj)}"'
                summary = f"{display_name(obj)} is leaked: it has no owner, and {display_name(deletion.obj)} is gone ({hint})"
                return Finding("leak", summary, symptom=obj["kind"])
    return None


def _mentions(obj: Object, name: str) -> bool:
    texts = " ".join([meta.name_of(obj), *meta.labels_of(obj).values(), *meta.annotations_of(obj).values()])
    return re.search(rf"(?<![a-z0-9]){re.escape(name)}(?![a-z0-9])", texts) is not None


def lost(reference: State, state: State) -> Finding | None:
    """Find an object that the fault-free run keeps, but that was deleted and recreated here.

    Any such deletion of a PersistentVolumeClaim is data loss: a new claim looks the same, but its volume is empty.
    """
    trace, found = state.trace, []
    added = Counter(each.object_key for each in trace.deletions.values()) - Counter(
        each.object_key for each in reference.trace.deletions.values()
    )
    for uid, deletion in trace.deletions.items():
        birth = trace.births.get(uid)
        if birth is None or deletion.object_key not in added or deletion.user == USER or state.ignore.covers(deletion.obj):
            continue
        if _is_kept(reference.trace, birth, deletion.step) and not _is_orphan_from_birth(trace, birth):
            description, kind = f"{deletion.user} deleted {display_name(deletion.obj)}", deletion.obj["kind"]
            if deletion.resource == CLAIMS:
                return Finding("data-loss", f"{description}, which keeps its data in the run without faults", symptom=kind)
            if _is_made_again(trace, birth, deletion):
                found.append(Finding("recreated", f"{description} and it was made again; the run without faults keeps it", symptom=kind))
    return found[0] if found else None


def surplus(reference: Trace, trace: Trace, ignore: Ignore) -> list[Finding]:
    """Find extra objects with ``generateName`` that a controller created and deleted again. The end state does not show them."""
    more = _discarded(trace, ignore) - _discarded(reference, ignore)
    text = "the controller created and deleted {} {} object(s) more than without faults; use fixed names or expectations if that does harm"
    return [Finding("surplus", text.format(count, kind), symptom=kind) for kind, count in more.items()]


def _discarded(trace: Trace, ignore: Ignore) -> Counter[str]:
    made = (each for each in trace.controller_writes if each.verb == "create" and "generateName" in each.obj["metadata"])
    gone = (each.obj for each in made if each.uid in trace.deletions and trace.deletions[each.uid].user == each.user)
    return Counter(obj["kind"] for obj in gone if not ignore.covers(obj))


def _is_kept(reference: Trace, birth: Write, step: int) -> bool:
    """Whether the object that the run without faults made in the same step is still there after ``step``."""
    same = (uid for uid, each in reference.births.items() if (each.object_key, each.step) == (birth.object_key, birth.step))
    return any(uid not in reference.deletions or reference.deletions[uid].step > step for uid in same)


def _is_orphan_from_birth(trace: Trace, birth: Write) -> bool:
    """Whether the object's owner was already deleted when a controller with a stale cache created it."""
    deletions = (trace.deletions.get(owner["uid"]) for owner in meta.owner_references_of(birth.obj))
    return any(each is not None and each.revision < birth.revision for each in deletions)


def _is_made_again(trace: Trace, birth: Write, deletion: Write) -> bool:
    """Whether the object was recreated under the same name.

    Objects of built-in controllers, objects with ``generateName``, and creates that are undone at once do not count.
    """
    is_own = any(each is birth for each in trace.writes) and "generateName" not in birth.obj["metadata"]
    has_successor = any(each.object_key == birth.object_key and each.revision > birth.revision for each in trace.births.values())
    return is_own and has_successor and deletion.time_ns > birth.time_ns
