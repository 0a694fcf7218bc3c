"""Excuse what a run with faults lacks only because its controller never saw a state of the scenario (the user's test).

For example, the scenario creates an object and deletes it again while a fault keeps the controller down. The controller never sees the
object, so it rightly creates nothing for it, and leaves no record of it on another object.

A *step* is one ``run_*`` call of the scenario. ``reference`` is the record of the writes of the run without faults. A ``Difference`` has
the objects of one name: ``expected`` from that run, and ``found`` from the run with faults.
"""

from kubesim.api import meta
from kubesim.testing.exploration.fields import flatten
from kubesim.testing.exploration.run import Run
from kubesim.testing.exploration.trace import Trace
from kubesim.testing.search.difference import Difference
from kubesim.types import Object


def is_missing_due_to_skipped_step(difference: Difference, reference: Trace, run: Run) -> bool:
    """Whether objects are missing, and at least as many were created without faults in steps that the controller of ``run`` skipped."""
    if not run.scenario_ran_ahead:  # the scenario never went on while the controller was down or recovering
        return False
    skipped_steps = _steps_before_finalizer(reference, run.trace)
    down_steps = run.injector.missed_steps  # a range, whose ``stop`` is the step in which the controller is back
    if not _only_adds_objects(reference, down_steps.stop):
        skipped_steps.update(step for step in down_steps if not _is_created_once_per_parent(reference, step, down_steps.stop, difference))
    creations = filter(None, (reference.creations.get(meta.uid_of(obj)) for obj in difference.expected))
    return 0 < difference.missing_count <= sum(creation.step in skipped_steps for creation in creations)


def lacks_record_of_skipped_step(difference: Difference, reference: Trace, run: Run) -> bool:
    """Whether an object only lacks fields that the controller adds for another, which was deleted before the controller got to it.

    An example is a Node's annotation with the time at which the Pod of a DaemonSet was first ready there.
    """
    down_steps = run.injector.missed_steps
    if not down_steps or not difference.fields or len(difference.found) != 1:
        return False
    changed_uids = {each.uid for each in reference.scenario_writes if each.step in down_steps}
    deleted_uids = {each.uid for each in reference.scenario_writes if (each.step, each.verb) == (down_steps.stop, "delete")}
    [expected], [found] = difference.expected, difference.found
    if changed_uids.isdisjoint(deleted_uids) or meta.uid_of(expected) in changed_uids:
        return False
    versions = [found, *(each.obj for each in run.trace.writes if each.uid == meta.uid_of(found))]
    was_ever_set = any(difference.paths & _paths_of(each) for each in versions)
    return not was_ever_set and difference.paths <= _paths_added_in(down_steps, meta.uid_of(expected), reference)


def _paths_added_in(steps: range, uid: str, reference: Trace) -> set[str]:
    """Return the fields that the controllers add to an existing object in these steps, and do not add again later."""
    targets = (each.target for each in reference.points if each.target and meta.uid_of(each.target) == uid)
    original = next(targets, None)  # the first write of an object that is older than the run has no ``previous``
    paths: set[str] = set()
    for write in reference.controller_writes:
        if write.uid == uid:
            added = _paths_of(write.obj) - _paths_of(write.previous or original or write.obj)
            paths = paths | added if write.step in steps else paths - added
    return paths


def _paths_of(obj: Object) -> set[str]:
    return {path for path, _ in flatten(obj)}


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
