"""Checks of an end state that equality with the fault-free one does not cover."""

import re

from kubesim.api import meta
from kubesim.testing.exploration.report import Finding
from kubesim.testing.exploration.state import State
from kubesim.testing.exploration.trace import Write, title
from kubesim.types import Object

CLAIMS = "persistentvolumeclaims"


def stuck(state: State) -> Finding | None:
    """An object that a finalizer keeps terminating."""
    for obj in state.live.values():
        if meta.is_terminating(obj) and obj["metadata"].get("finalizers") and not state.ignore.covers(obj):
            return Finding("terminating", f"{title(obj)} is stuck terminating on the finalizer {', '.join(obj['metadata']['finalizers'])}")
    return None


def leaked(state: State) -> Finding | None:
    """An ownerless object that a controller made for another, by its name or labels, and did not touch when that was deleted."""
    trace = state.trace
    subjects = {write.uid: write.obj for write in trace.actions}
    living = [meta.name_of(obj) for uid, obj in subjects.items() if uid in state.live]
    deletions = [write for write in trace.actions if write.verb == "delete" and write.uid not in state.live]
    for uid, last in {write.uid: write for write in trace.reactions}.items():
        obj, birth = state.live.get(uid), trace.births.get(uid)
        if obj is None or birth is None or birth.user != last.user or meta.owner_references_of(last.obj) or state.ignore.covers(obj):
            continue
        for deletion in deletions:
            name = meta.name_of(deletion.obj)
            if last.revision < deletion.revision and _mentions(obj, name) and not any(_mentions(obj, each) for each in living):
                hint = f'if it is meant to stay, ignore "{obj["kind"]}/{meta.name_of(obj)}"'
                return Finding("leak", f"{title(obj)} is leaked: it has no owner, and {title(deletion.obj)} is gone ({hint})")
    return None


def _mentions(obj: Object, name: str) -> bool:
    texts = " ".join([meta.name_of(obj), *meta.labels_of(obj).values(), *meta.annotations_of(obj).values()])
    return re.search(rf"(?<![a-z0-9]){re.escape(name)}(?![a-z0-9])", texts) is not None


def lost_data(reference: State, state: State) -> Finding | None:
    """A volume claim that survives without faults and was deleted. Its replacement looks equal, but is empty."""
    kept = {birth.place: birth.step for uid, birth in reference.trace.births.items() if birth.resource == CLAIMS and uid in reference.live}
    expected = {_deleted_life(reference, write) for write in reference.trace.reactions}
    for write in state.trace.reactions:
        life = _deleted_life(state, write)
        if life and life not in expected and life[1] == kept.get(write.place) and not state.ignore.covers(write.obj):
            return Finding("data-loss", f"{write.user} deleted {title(write.obj)}, which keeps its data in the run without faults")
    return None


def _deleted_life(state: State, write: Write) -> tuple[tuple[str, str], int] | None:
    birth = state.trace.births.get(write.uid)
    return (write.place, birth.step) if birth is not None and write.verb == "delete" else None
