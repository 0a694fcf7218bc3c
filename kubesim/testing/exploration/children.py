"""Find out whether a controller watches the objects that it creates, without a test that is written for that purpose.

A *child* is an object that a controller has created with a controller reference. For each child, ``explore`` runs the user's scenario (test
function) up to a *step* (a ``run_*`` call) after which the child exists, and then deletes or edits the child. There are three outcomes:

- The controller repairs the child. The run passes.
- It repairs the child only after a restart. So it lacks a watch, which is a finding.
- It never repairs the child. That may be intended, so it is no finding.

A *plan* is the faults of one run. Here it has one ``Injection``, which says which child to delete or edit, and after which step.

The result of a run is its ``Evidence``. An empty one means that nothing was tested. With ``is_reached`` and ``is_compared``, the fault was
injected and the check was made. A *steady state* is the objects after a step at whose end the cluster had come to rest.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import partial

from kubesim.api import meta
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import Request
from kubesim.testing.exploration import fields, symptoms
from kubesim.testing.exploration.reference import Reference
from kubesim.testing.exploration.run import Run
from kubesim.testing.exploration.state import State
from kubesim.testing.exploration.trace import Trace, Write, display_name
from kubesim.testing.search.contract import Evidence
from kubesim.testing.search.errors import set_aside
from kubesim.testing.search.plan import DELETE_CHILD, EDIT_CHILD, Injection, Plan
from kubesim.testing.search.report import MISSING_WATCH, Finding
from kubesim.types import Object

EDITED = "ZWRpdGVk"  # valid as text, as a label and as base64
FAILED_REASON = "So a watch could not be tested: the scenario was cut off after a step, and a child deleted or edited."


def child_plans(trace: Trace, steady_states: Mapping[int, State]) -> Iterator[Plan]:
    """Yield the plans for each child, at the first step after which it exists in a steady state.

    Of the children that share a ``generateName``, only the first gets plans.
    """
    seen = set()
    for fault, creation in _children(trace):
        for step, state in steady_states.items():
            obj = state.objects_by_uid.get(creation.uid)
            if obj is None or meta.is_terminating(obj) or state.ignore.ignores_object(obj):
                continue
            name = state.normalize(display_name(obj))  # a generated part of the name becomes a wildcard
            if name not in seen:
                kinds = (DELETE_CHILD, EDIT_CHILD) if _edit_of(obj) else (DELETE_CHILD,)
                yield from ((fault._replace(kind=kind, after=step),) for kind in kinds)
            seen.add(name)
            break


def try_child(reference: Reference, fault: Injection) -> Evidence:
    """Run the scenario up to the fault's step, and delete or edit the child. If it is repaired, ``checked`` has its ``child_key``."""
    run = Run(replace(reference.setup, step_limit=fault.after + 1, invariants=()))
    with run.cluster:
        run.play()
        run.injector.plan = (fault,)  # only for the report
        creation = next((write for each, write in _children(run.trace) if child_key(each) == child_key(fault)), None)
        child = creation and run.state().objects_by_uid.get(creation.uid)
        evidence = _disturb_and_restart(reference, run, fault, child) if child and run.finding is None else Evidence()
    # A failure of this run may come from cutting the scenario off, or from disturbing the child. So it is only a doubt, and no finding.
    return evidence if run.finding is None else Evidence(doubts=[set_aside(run.finding, FAILED_REASON)])


def _disturb_and_restart(reference: Reference, run: Run, fault: Injection, child: Object) -> Evidence:
    """Delete or edit the child. If it is not repaired within an hour, restart the controller, and see whether that repairs it."""
    if not _disturb(run, fault, child):
        return Evidence()
    if _damage(run, fault, child):
        run.run_extra_hour()
    if not (damage := _damage(run, fault, child)):
        return Evidence(is_reached=True, is_compared=True, checked=[child_key(fault)])
    run.trace.on_fault(f"restart of {fault.user}")
    run.converge(partial(run.injector.restart, fault.user))
    if _damage(run, fault, child) >= damage:  # the restart has repaired nothing, so the controller does not mean to
        return Evidence(is_reached=True, is_compared=True)
    change = "deleted" if fault.kind == DELETE_CHILD else "edited"
    summary = f"{fault.user} repairs {display_name(child)} only after a restart: it does not watch for that object to be {change}"
    name = symptoms.object_of(reference.name_of(run.state(), child))
    return Evidence(run.violation(Finding(MISSING_WATCH, summary, places=[(name, "")])))


def child_key(fault: Injection) -> str:
    """Return a name for the child that a fault hits."""
    return f"{fault.user}/{fault.resource}/{fault.child}"


def repaired_uids(trace: Trace, checked: set[str]) -> set[str]:
    """Return the uids of the children whose ``child_key`` is in ``checked``."""
    return {creation.uid for fault, creation in _children(trace) if child_key(fault) in checked}


def _children(trace: Trace) -> Iterator[tuple[Injection, Write]]:
    """Yield for each child a fault that hits it, still without a kind and a step, and the write that created it.

    The fault identifies the child by its position among the controller's creations, since the child's name may be random.
    """
    counts: Counter[tuple[str, str]] = Counter()
    for each in trace.controller_creations:
        if meta.controller_of(each.obj):
            yield Injection("", each.user, resource=each.resource, child=counts[each.user, each.resource]), each
            counts[each.user, each.resource] += 1


def _edit_of(obj: Object) -> Object:
    """Return a merge patch of the fields that controllers usually keep as they want them; empty if the object has none."""
    spec = obj["spec"] if isinstance(obj.get("spec"), dict) else {}
    if obj["kind"] in ("ConfigMap", "Secret") and obj.get("data") and not obj.get("immutable"):
        return {"data": dict.fromkeys(obj["data"], EDITED)}
    if obj["kind"] == "Service" and spec.get("selector"):
        return {"spec": {"selector": dict.fromkeys(spec["selector"], EDITED)}}
    return {"spec": {"replicas": spec["replicas"] + 1}} if isinstance(spec.get("replicas"), int) else {}


def _disturb(run: Run, fault: Injection, child: Object) -> bool:
    """Delete or edit a child, and converge. Return False if the apiserver refuses."""
    request = Request("delete", fault.resource, meta.namespace_of(child), meta.name_of(child), user="fault")
    if fault.kind == EDIT_CHILD:
        request.verb = "patch"
        request.obj = _edit_of(child)
        request.options = {"patchType": "merge"}
    run.trace.on_fault(f"{request.verb} {display_name(child)}")
    try:
        run.cluster.apiserver.call(request)
    except ApiError:
        return False
    run.converge()
    return True


def _damage(run: Run, fault: Injection, child: Object) -> int:
    """Count what has not been repaired: after an edit, the fields that are still edited; after a deletion, 1 until it is recreated."""
    objects = [each for each in run.cluster.apiserver.peek_all(fault.resource, meta.namespace_of(child)) if not meta.is_terminating(each)]
    if fault.kind == EDIT_CHILD:
        edits = {*fields.flatten(_edit_of(child))}
        current_fields = (field for each in objects if meta.uid_of(each) == meta.uid_of(child) for field in fields.flatten(each))
        return sum(field in edits for field in current_fields)
    # The child counts as recreated if any object of its resource and namespace was created after the deletion, under whatever name.
    creations = run.trace.creations
    deletion = run.trace.deletions[meta.uid_of(child)]
    is_recreated = any(creations[uid].revision > deletion.revision for uid in map(meta.uid_of, objects) if uid in creations)
    return 0 if is_recreated else 1
