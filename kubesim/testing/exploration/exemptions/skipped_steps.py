"""The rules of ``table.py`` for a scenario that has gone on while a fault kept the controller down or at work.

For example, the scenario creates an object and deletes it again. The controller never sees the object, so it rightly creates nothing for
it, and leaves no record of it on another object. ``reference`` is the ``Trace`` of the run without faults.
"""

import re
from collections.abc import Iterator

from kubesim.api import meta
from kubesim.api.field_paths import flatten
from kubesim.testing.exploration.exemptions.comparison import Comparison
from kubesim.testing.exploration.exemptions.edits import is_of_jobs, is_readiness
from kubesim.testing.exploration.fields import Ignore
from kubesim.testing.exploration.trace import Trace, Write, display_name
from kubesim.testing.search.difference import OBJECT_COUNT, Difference, FieldChange
from kubesim.testing.search.plan import EARLY_CHANGE
from kubesim.testing.search.report import Finding
from kubesim.types import Object

Fields = set[tuple[str, object]]  # paths with their values; an object's existence counts as the field ``OBJECT_COUNT``


def without_overwritten_edits(differences: list[Difference], comparison: Comparison) -> list[Difference]:
    """Drop the differences of a run in which a controller, still at work, has set its own fields again after an early edit, and warn.

    Its own fields are the labels and annotations of an object that it has made, and what that object had before the edit.
    """
    run = comparison.run
    if run is None or not any(each.kind == EARLY_CHANGE for each in run.plan):
        return differences
    own_uids = {each.uid for each in run.trace.controller_creations}
    early_step = run.injector.missed_steps.stop
    edits = {each.uid: each for each in run.trace.scenario_writes if each.step == early_step and each.uid in own_uids}
    for difference in differences:
        for obj in difference.found:
            edit = edits.get(meta.uid_of(obj))
            if edit is not None and (paths := sorted(difference.paths & _reset_paths(edit, obj, run.setup.ignore))):
                summary = f"an edit of {paths[0]} of {difference.name} is kept, but is overwritten if it comes early"
                run.warnings.append(Finding("overwrites", summary, symptom=f"{obj['kind']}.{paths[0]}"))
                return []  # the other differences may follow from it
    return differences


def _reset_paths(edit: Write, obj: Object, ignore: Ignore) -> set[str]:
    """Return the controller's own fields that an edit has changed, and that ``obj`` no longer has as edited."""
    before, edited, now = (dict(ignore.fields(each)) for each in (edit.previous or edit.obj, edit.obj, obj))
    own = {*before, *(path for path in edited if path.startswith(("metadata.labels.", "metadata.annotations.")))}
    return {path for path in own if edited.get(path) not in (before.get(path), now.get(path))}


def is_missing_due_to_skipped_step(difference: Difference, comparison: Comparison) -> bool:
    """Whether objects are missing, and at least as many were created without faults in steps that the controller has skipped."""
    run = comparison.run
    if run is None or not run.scenario_ran_ahead:
        return False
    reference = comparison.expected.trace
    skipped_steps = _steps_before_finalizer(reference, run.trace)
    down_steps = run.injector.missed_steps  # a range, whose ``stop`` is the step in which the controller is back
    if not _only_adds_objects(reference, down_steps.stop):
        skipped_steps.update(step for step in down_steps if not _is_created_once_per_parent(reference, step, down_steps.stop, difference))
    creations = filter(None, (reference.creations.get(meta.uid_of(obj)) for obj in difference.expected))
    skipped_count = sum(creation.step in skipped_steps for creation in creations)
    return 0 < difference.missing_count <= skipped_count


def lacks_work_of_skipped_step(difference: Difference, comparison: Comparison) -> bool:
    """Whether an object only lacks the controller's work for another object, which was deleted before the controller got to it.

    For example, an Expiry is deleted before its timer has removed a ConfigMap. If the controller has itself made the ConfigMap or set the
    field that differs, nothing is exempt: the controller has to clean up after itself.
    """
    run = comparison.run
    if run is None or not run.injector.missed_steps or len(difference.found) != 1 or difference.missing_count > 0:
        return False
    down_steps = run.injector.missed_steps
    reference = comparison.expected.trace
    changed = {display_name(each.obj) for each in reference.scenario_writes if each.step in down_steps}
    deleted = {display_name(each.obj) for each in reference.scenario_writes if (each.step, each.verb) == (down_steps.stop, "delete")}
    name = display_name((difference.expected or difference.found)[0])
    unseen = changed & deleted  # the scenario changed them while the controller was down, and deleted them before it was back
    if not unseen or name in unseen:
        return False
    skipped_paths: set[str] = set()
    for step, before, after in _changes_of(name, reference, reference):
        if step in down_steps:  # without faults, the controller changes these fields while it is down here
            skipped_paths |= _paths(before ^ after)
        elif step >= down_steps.stop:  # a field that a later step adds again is still due
            skipped_paths -= _paths(after) - _paths(before)
    # The fields that the controller has changed in the run with faults are not exempt.
    for _, before, after in _changes_of(display_name(difference.found[0]), run.trace, reference):
        skipped_paths -= _paths(before ^ after)
    outside_status = {path for path in difference.paths if not path.startswith("status.")}  # a status follows from the other fields
    return (outside_status or difference.paths) <= skipped_paths


def is_record_of_skipped_edit(difference: Difference, change: FieldChange, comparison: Comparison) -> bool:
    """Whether a field or a Job is one of the ``records``. Their values, and the names of such Jobs, may tell of any earlier spec."""
    if change.path.endswith("observedGeneration"):  # it counts the scenario's writes, whether or not the controller has seen them
        return False
    for record in comparison.records:
        if record.kind != difference.kind:
            continue
        if is_of_jobs(record) and is_of_jobs(difference):
            return record.name == difference.name or difference.name not in comparison.usual_jobs
        for path, new_values, _ in record.fields:
            # An object that is "Upgraded" after an edit may be "Ready" as a new one is, but may not stay "Upgrading".
            if _list_path(path) == _list_path(change.path) and (not is_readiness(change) or change.found == new_values):
                return True
    return False


def _list_path(path: str) -> str:
    """Return the path of a list for a path into one of its numbered entries, since a history has one for each edit."""
    return re.sub(r"\[\d+\].*", "", path)


def _changes_of(name: str, trace: Trace, reference: Trace) -> Iterator[tuple[int, Fields, Fields]]:
    """Yield the step of each of the controllers' writes to an object, and the object's fields before and after that write."""
    targets = (each.target for each in reference.points if each.target and display_name(each.target) == name)
    original = next(targets, None)  # the first write of an object that is older than the run has no ``previous``
    for write in trace.controller_writes:
        if display_name(write.obj) == name:
            before = None if trace.creations.get(write.uid) is write else write.previous or original or write.obj
            after = None if write.verb.startswith("delete") else write.obj
            yield write.step, _fields(before), _fields(after)


def _fields(obj: Object | None) -> Fields:
    return {(OBJECT_COUNT, 1), *flatten(obj)} if obj else set()


def _paths(fields: Fields) -> set[str]:
    return {path for path, _ in fields}


def _only_adds_objects(reference: Trace, step: int) -> bool:
    """Whether the scenario only creates objects with new names in ``step``, so that all its earlier changes still hold."""
    writes = reference.scenario_writes
    earlier_keys = {each.object_key for each in writes if each.step < step}
    return all(each.verb == "create" and each.object_key not in earlier_keys for each in writes if each.step == step)


def _steps_before_finalizer(reference: Trace, trace: Trace) -> set[int]:
    """Return the steps up to the last in which the scenario deleted an object that had a finalizer in ``reference``, but not in ``trace``.

    The missing finalizer shows that the controller had not yet got to that object.
    """
    steps: set[int] = set()
    for expected, found in zip(reference.scenario_writes, trace.scenario_writes):
        if meta.is_terminating(expected.obj) and not meta.is_terminating(found.obj):
            steps.update(range(expected.step + 1))
    return steps


def _is_created_once_per_parent(reference: Trace, step: int, later_step: int, difference: Difference) -> bool:
    """Whether the controller creates the objects in ``difference`` once for a parent, and not once for each version of that parent.

    The parent is an object that the scenario creates in ``step`` and edits in ``later_step``. If the edit creates no further object of
    their kind, they are made once, and a controller that missed ``step`` must still create them. Otherwise it need not: a Deployment has no
    ReplicaSet for a version that its controller never saw.
    """
    writes = reference.scenario_writes
    parent_uids = {each.uid for each in writes if (each.step, each.verb) == (step, "create")}
    is_edited = any(each.uid in parent_uids and each.step == later_step and each.verb != "delete" for each in writes)
    kinds_created_by_edit = {each.obj["kind"] for each in reference.creations.values() if each.step == later_step}
    return is_edited and not any(obj["kind"] in kinds_created_by_edit for obj in difference.expected)
