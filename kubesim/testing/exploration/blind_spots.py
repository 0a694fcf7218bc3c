"""List the kinds of bug that ``explore`` cannot find with the user's scenario (test function), and say how to extend the scenario.

``explore`` compares runs with faults against the run without faults, so it sees only what the scenario exercises. For example, if the
scenario never deletes an object, a missing clean-up cannot show. The report prints these blind spots as "not checked".

Five blind spots are recognized in the writes of the run without faults:

- ``edits``: the scenario writes a custom resource, but a search with faults does not try to edit its fields.
- ``result``: the controller writes something. The run without faults is taken as correct, so only the user's assertions check it.
- ``ignored``: ``ignore`` leaves out every object that the controller creates.
- ``cleanup``: an object that the controller has created remains at the end, and has no owner that would take it along.
- ``drift``: the controller creates an object, and no run has shown that it repairs the object after someone else has changed it.
"""

from collections.abc import Container, Iterable, Iterator

from kubesim._base.spelling import spell_option
from kubesim.api import meta
from kubesim.testing.exploration.state import State, defined_resources
from kubesim.testing.exploration.trace import Write


def blind_spots(state: State, repaired_uids: Container[str]) -> Iterator[tuple[str, str]]:
    """Yield a name and a description for each kind of bug that the scenario cannot show.

    ``state`` is the end state of the run without faults. ``repaired_uids`` are the objects of the controller that the search has deleted or
    edited on purpose, and that the controller then repaired.
    """
    trace = state.trace
    custom_resources = defined_resources(state)
    if kinds := _kinds(each for each in trace.scenario_writes if each.resource in custom_resources):
        yield "edits", f"whether an edit of any field is applied in full ({kinds}); search with {spell_option('--edits')}"
    work = [each for each in trace.controller_writes if not each.is_bookkeeping]  # without the operator framework's own writes
    if writes := ", ".join(dict.fromkeys(f"{each.verb} {each.obj['kind']}" for each in work)):
        yield "result", f"whether the run without faults does all it should ({writes}); assert that in the scenario"
    created = trace.controller_creations
    if created and all(state.ignore.ignores_object(each.obj) for each in created):
        yield "ignored", f"any object that it creates ({_kinds(created)}), since ignore leaves all out; ignore only some fields"
    remaining = [each for each in created if each.uid in state.objects_by_uid]
    if kinds := _kinds(each for each in remaining if not meta.owner_references_of(state.objects_by_uid[each.uid])):
        has_deletion = any(each.verb == "delete" for each in trace.scenario_writes)
        advice = (
            "they outlive the scenario's deletions, so assert what should be gone" if has_deletion else "delete their parent in a last step"
        )
        yield "cleanup", f"whether objects without an owner are deleted in the end ({kinds}); {advice}"

    # An object's repair has been tested in two cases. In the first, the controller wrote it after the scenario had changed it.
    last_controller_revision = {each.object_key: each.revision for each in work}
    scenario_changes = (each for each in trace.scenario_writes if each.verb != "create")
    rewritten = {each.object_key for each in scenario_changes if each.revision < last_controller_revision.get(each.object_key, 0)}
    # In the second, the search has seen it repaired. Compare by normalized name, in which generated parts are wildcards, so that one
    # repaired Pod stands for all its siblings.
    repaired = {state.name_of(each.obj) for each in created if each.uid in repaired_uids}
    untouched = (each for each in created if each.object_key not in rewritten)
    if kinds := _kinds(each for each in untouched if state.name_of(each.obj) not in repaired):
        yield "drift", f"whether it watches and repairs what it creates ({kinds}); edit or delete one in a step, and assert the repair"


def _kinds(writes: Iterable[Write]) -> str:
    """Return the distinct kinds of the written objects, as text."""
    return ", ".join(dict.fromkeys(each.obj["kind"] for each in writes))
