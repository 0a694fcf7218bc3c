"""Derive the faults to try from the trace of a run. Each of them can occur in a real cluster."""

from collections.abc import Iterator, Mapping
from itertools import pairwise

from kubesim.api import meta
from kubesim.cluster.custom.contract import Controller
from kubesim.cluster.custom.external import ExternalProgram
from kubesim.cluster.custom.reconciler import Reconciler
from kubesim.cluster.custom.spawned import SpawnedFunction
from kubesim.faults import api
from kubesim.testing.exploration.plan import Injection, Plan
from kubesim.testing.exploration.trace import Point, Trace, Write

SHORT_SECONDS = 2
LONG_SECONDS = 60  # outlasts the start of a Pod, a short Job and the default grace period


def candidates(trace: Trace, controllers: Mapping[str, Controller]) -> list[Plan]:
    """Return the fault plans for the part of a run after its last fault, the simplest first."""
    writes = [point for point in trace.points if point.attempt.verb in api.WRITES]
    steps: dict[int, list[Write]] = {}
    for action in trace.actions:
        steps.setdefault(action.step, []).append(action)
    plans = [plan for point in writes for plan in _at_write(trace, point)]
    plans += [(_at(point, api.INTERNAL),) for point in trace.points if point.attempt.verb in api.READS]
    plans += [plan for point in trace.points if point.attempt.verb == "event" for plan in _at_event(point)]
    plans += [plan for point in writes for plan in _behind_own_write(trace, point)]
    for name, controller in controllers.items():
        own = [point for point in writes if point.attempt.user == name]
        later = [step for step in steps if step > trace.hit_step and step >= trace.first_steps.get(name, trace.step)]
        plans += [(Injection("crash", name, after=step, seconds=LONG_SECONDS),) for step in later]
        if name in trace.stale_readers:
            plans += [plan for step in later for plan in _time_travel(trace, own, step, isinstance(controller, ExternalProgram))]
        if isinstance(controller, Reconciler | SpawnedFunction | ExternalProgram) and not trace.hit_count:
            plans += _across_steps(name, own, {step: steps[step] for step in later})
            plans += _hidden_edits(trace, name, steps)
            plans += _hidden_creates(trace, name, steps)
    return list(dict.fromkeys(plans))


def _at(point: Point, kind: str, seconds: int = 0) -> Injection:
    attempt = point.attempt
    return Injection(kind, attempt.user, "watch" if attempt.verb == "event" else attempt.verb, attempt.resource, point.after, seconds)


def _at_write(trace: Trace, point: Point) -> Iterator[Plan]:
    yield (_at(point, api.INTERNAL),)
    yield (_at(point, api.LOST_ANSWER),)
    for kind, last in ((api.CRASH_BEFORE, point.number - 1), (api.CRASH_AFTER, point.number)):
        if not any(last in span for span in trace.split_patches.spans):  # see frameworks.SPLIT_STATUS
            yield (_at(point, kind, SHORT_SECONDS),)
    if point.attempt.verb == "update":  # not ``conflict``: a real 409 comes with a change, and so with a watch event
        yield (_at(point, api.CONCURRENT),)


def _at_event(point: Point) -> Iterator[Plan]:
    yield (_at(point, api.DELAY_EVENT, SHORT_SECONDS),)
    yield (_at(point, api.COALESCE, LONG_SECONDS),)


def _behind_own_write(trace: Trace, point: Point) -> Iterator[Plan]:
    """Yield plans in which the controller retries or restarts with a cache that does not show its own write yet."""
    user, resource = point.attempt.user, point.attempt.resource
    if trace.counts[user, "event", resource] > point.events:
        yield _at(point, api.LOST_ANSWER), Injection(api.DELAY_EVENT, user, "watch", resource, point.events, SHORT_SECONDS)
    if user in trace.stale_readers:
        yield (_at(point, api.CRASH_AFTER)._replace(lag=1),)


def _time_travel(trace: Trace, writes: list[Point], step: int, is_program: bool) -> Iterator[Plan]:
    """Yield plans that restart the controller after a step on a stale apiserver, one for each earlier state in which it wrote.

    States before a finalized deletion are skipped: any controller would then provision again for the deleted object.
    """
    finalized = [
        deletion.revision
        for each in trace.reactions
        if each.verb != "delete" and (deletion := trace.deletions.get(each.uid))
        if deletion.revision <= min(each.revision, trace.step_revisions[step])
    ]
    for point in writes:
        if max(finalized, default=0) <= point.revision < trace.step_revisions[step]:
            unseen = range(point.revision + 1, trace.step_revisions[step] + 1)
            if lag := sum(revision in unseen for revision in trace.revisions) if is_program else len(unseen):
                yield (Injection("stale-restart", point.attempt.user, after=step, lag=lag),)


def _across_steps(name: str, writes: list[Point], steps: dict[int, list[Write]]) -> Iterator[Plan]:
    """Yield plans in which the controller misses a step: two changes of an object coalesce, or a deletion interrupts its work."""
    for step, following in pairwise(steps):
        if {each.place for each in steps[step]} & {each.place for each in steps[following]}:
            yield (Injection("pause", name, after=step, through=following),)
        if all(each.verb == "delete" for each in steps[following]):
            creates = (point for point in writes if step <= point.step < following and point.attempt.verb == "create")
            yield from ((_at(point, api.CRASH_AFTER)._replace(through=following),) for point in creates)


def _hidden_edits(trace: Trace, name: str, steps: dict[int, list[Write]]) -> Iterator[Plan]:
    """Yield plans in which the cache still lacks the scenario's edit when the next step makes the controller write that object."""
    written = {(each.step, each.place) for each in trace.reactions if each.user == name}
    for step, actions in steps.items():
        edited = {each.resource for each in actions if each.verb != "create" and (step + 1, each.place) in written}
        for resource in sorted(edited - {each.resource for each in steps.get(step + 1, actions)}):
            events = (each for each in trace.points if each.step == step and each.attempt[:2] == ("event", resource))
            if first := next((each for each in events if each.attempt.user == name), None):
                yield (_at(first, api.COALESCE, LONG_SECONDS)._replace(through=step + 1),)


def _hidden_creates(trace: Trace, name: str, steps: dict[int, list[Write]]) -> Iterator[Plan]:
    """Yield plans in which the cache still lacks the controller's own create when the scenario next deletes something."""
    deletions = [step for step, actions in steps.items() if any(each.verb == "delete" for each in actions)]
    for birth in trace.reactions:
        through = next((step for step in deletions if step > birth.step), 0)
        if through and birth.user == name and birth.verb == "create":
            event = "event", birth.resource, meta.namespace_of(birth.obj), meta.name_of(birth.obj), name
            if first := next((each for each in trace.points if each.attempt[:5] == event and each.revision >= birth.revision), None):
                yield (_at(first, api.COALESCE, LONG_SECONDS)._replace(through=through),)
