"""Lists the fault plans that ``explore`` tries, given the trace of an earlier run. Each plan describes faults that a real cluster can have.

A plan is the tuple of faults for one run, and a step is one ``run_*`` call of the user's scenario.
"""

from collections.abc import Iterator, Mapping
from itertools import pairwise

from kubesim.api import meta
from kubesim.cluster.custom.contract import Controller
from kubesim.cluster.custom.external import ExternalProgram
from kubesim.cluster.custom.reconciler import Reconciler
from kubesim.cluster.custom.spawned import SpawnedFunction
from kubesim.faults import api
from kubesim.testing.exploration.plan import Injection, Plan
from kubesim.testing.exploration.trace import FaultPoint, Trace, Write

SHORT_SECONDS = 2
LONG_SECONDS = 60  # outlasts the start of a Pod, a short Job and the default grace period


def candidates(trace: Trace, controllers: Mapping[str, Controller]) -> list[Plan]:
    """Return the fault plans for the part of a run after its last fault, the simplest first."""
    writes = [point for point in trace.points if point.attempt.verb in api.WRITES]
    steps: dict[int, list[Write]] = {}
    for action in trace.scenario_writes:
        steps.setdefault(action.step, []).append(action)
    plans = [plan for point in writes for plan in _plans_at_write(trace, point)]
    plans += [(_injection_at(point, api.INTERNAL),) for point in trace.points if point.attempt.verb in api.READS]
    plans += [plan for point in trace.points if point.attempt.verb == "event" for plan in _plans_at_event(point)]
    plans += [plan for point in writes for plan in _plans_with_stale_own_write(trace, point)]
    for name, controller in controllers.items():
        own = [point for point in writes if point.attempt.user == name]
        later = [step for step in steps if step > trace.hit_step and step >= trace.first_steps.get(name, trace.step)]
        plans += [(Injection("crash", name, after=step, seconds=LONG_SECONDS),) for step in later]
        if name in trace.stale_readers:
            plans += [
                plan for step in later for plan in _plans_with_stale_restart(trace, own, step, isinstance(controller, ExternalProgram))
            ]
        if isinstance(controller, Reconciler | SpawnedFunction | ExternalProgram) and not trace.hit_count:
            plans += _plans_across_steps(name, own, {step: steps[step] for step in later})
            plans += _plans_with_unseen_edit(trace, name, steps)
            plans += _plans_with_unseen_create(trace, name, steps)
    return list(dict.fromkeys(plans))


def _injection_at(point: FaultPoint, kind: str, seconds: int = 0) -> Injection:
    """Return a fault that is injected at the request or watch event of ``point``."""
    attempt = point.attempt
    return Injection(kind, attempt.user, "watch" if attempt.verb == "event" else attempt.verb, attempt.resource, point.after, seconds)


def _plans_at_write(trace: Trace, point: FaultPoint) -> Iterator[Plan]:
    yield (_injection_at(point, api.INTERNAL),)
    yield (_injection_at(point, api.LOST_ANSWER),)
    for kind, last in ((api.CRASH_BEFORE, point.number - 1), (api.CRASH_AFTER, point.number)):
        if not any(last in span for span in trace.split_patches.spans):  # see frameworks.SPLIT_STATUS
            yield (_injection_at(point, kind, SHORT_SECONDS),)
    if point.attempt.verb == "update":  # not ``conflict``: a real 409 comes with a change, and so with a watch event
        yield (_injection_at(point, api.CONCURRENT),)


def _plans_at_event(point: FaultPoint) -> Iterator[Plan]:
    yield (_injection_at(point, api.DELAY_EVENT, SHORT_SECONDS),)
    yield (_injection_at(point, api.COALESCE, LONG_SECONDS),)


def _plans_with_stale_own_write(trace: Trace, point: FaultPoint) -> Iterator[Plan]:
    """Yield plans in which the controller retries or restarts with a cache that does not show its own write yet."""
    user, resource = point.attempt.user, point.attempt.resource
    if trace.counts[user, "event", resource] > point.events:
        yield _injection_at(point, api.LOST_ANSWER), Injection(api.DELAY_EVENT, user, "watch", resource, point.events, SHORT_SECONDS)
    if user in trace.stale_readers:
        yield (_injection_at(point, api.CRASH_AFTER)._replace(lag=1),)


def _plans_with_stale_restart(trace: Trace, writes: list[FaultPoint], step: int, is_program: bool) -> Iterator[Plan]:
    """Yield plans that restart the controller after a step on a stale apiserver, one for each earlier state in which it wrote.

    States before a finalized deletion are skipped: any controller would then provision again for the deleted object.
    """
    finalized = [
        deletion.revision
        for each in trace.controller_writes
        if each.verb != "delete" and (deletion := trace.deletions.get(each.uid))
        if deletion.revision <= min(each.revision, trace.step_revisions[step])
    ]
    for point in writes:
        if max(finalized, default=0) <= point.revision < trace.step_revisions[step]:
            unseen = range(point.revision + 1, trace.step_revisions[step] + 1)
            if lag := sum(revision in unseen for revision in trace.revisions) if is_program else len(unseen):
                yield (Injection("stale-restart", point.attempt.user, after=step, lag=lag),)


def _plans_across_steps(name: str, writes: list[FaultPoint], steps: dict[int, list[Write]]) -> Iterator[Plan]:
    """Yield plans in which the controller misses a step: two changes of an object coalesce, or a deletion interrupts its work."""
    for step, following in pairwise(steps):
        if {each.object_key for each in steps[step]} & {each.object_key for each in steps[following]}:
            yield (Injection("pause", name, after=step, through=following),)
        if all(each.verb == "delete" for each in steps[following]):
            creates = (point for point in writes if step <= point.step < following and point.attempt.verb == "create")
            yield from ((_injection_at(point, api.CRASH_AFTER)._replace(through=following),) for point in creates)


def _plans_with_unseen_edit(trace: Trace, name: str, steps: dict[int, list[Write]]) -> Iterator[Plan]:
    """Yield plans in which the cache still lacks the scenario's edit when the next step makes the controller write that object."""
    written = {(each.step, each.object_key) for each in trace.controller_writes if each.user == name}
    for step, actions in steps.items():
        edited = {each.resource for each in actions if each.verb != "create" and (step + 1, each.object_key) in written}
        for resource in sorted(edited - {each.resource for each in steps.get(step + 1, actions)}):
            events = (each for each in trace.points if each.step == step and each.attempt[:2] == ("event", resource))
            if first := next((each for each in events if each.attempt.user == name), None):
                yield (_injection_at(first, api.COALESCE, LONG_SECONDS)._replace(through=step + 1),)


def _plans_with_unseen_create(trace: Trace, name: str, steps: dict[int, list[Write]]) -> Iterator[Plan]:
    """Yield plans in which the cache still lacks the controller's own create when the scenario next deletes something."""
    deletions = [step for step, actions in steps.items() if any(each.verb == "delete" for each in actions)]
    for birth in trace.controller_writes:
        through = next((step for step in deletions if step > birth.step), 0)
        if through and birth.user == name and birth.verb == "create":
            event = "event", birth.resource, meta.namespace_of(birth.obj), meta.name_of(birth.obj), name
            if first := next((each for each in trace.points if each.attempt[:5] == event and each.revision >= birth.revision), None):
                yield (_injection_at(first, api.COALESCE, LONG_SECONDS)._replace(through=through),)
