"""List the plans that ``explore`` tries, from the ``Trace`` of an earlier run. A real cluster can have each of their faults.

A fault is placed either at a point or at a step. ``writes_by_step`` has the scenario's own writes that precede each step.

A fault at a watch event always lasts for its ``seconds``. There, ``through`` means that the steps before that one do not wait for the
stalled watch, so that the scenario goes on while the cache is stale.

There are two groups of plans. The first has a simple fault at each point: a request fails or loses its answer, the controller crashes just
before or after a write, or a watch event is delayed or *coalesced* (merged with later events of its object). The second group has faults
that reach across steps, such as a controller that is down while the scenario edits an object twice. Each ``_plans_...`` function builds one
pattern.
"""

from collections.abc import Iterator, Mapping
from itertools import groupby, pairwise, product

from kubesim.api import meta
from kubesim.faults import api
from kubesim.faults.kinds.workloads import STUCK_TERMINATION
from kubesim.hosting.contract import Capability, Program
from kubesim.kernel.time import SECOND
from kubesim.testing.exploration import frameworks
from kubesim.testing.exploration.points import FaultPoint
from kubesim.testing.exploration.trace import Trace, Write
from kubesim.testing.search.plan import Injection, Plan

WritesByStep = dict[int, list[Write]]
SHORT_FAULT_SECONDS = 2
LONG_FAULT_SECONDS = 60  # outlasts the start of a Pod, a short Job and the default grace period
STUCK_SECONDS = 15 * 60  # outlasts the usual timeouts of an operator
STUCK_PODS_MAX = 3  # in each step


def candidates(trace: Trace, controllers: Mapping[str, Program]) -> list[Plan]:
    """Return the fault plans for the part of a run after its last fault."""
    write_points = _points(trace, *api.WRITES)
    plans = [plan for point in write_points + _points(trace, api.EXEC) for plan in _plans_at_write(trace, point)]
    plans += [(point.fault(api.INTERNAL),) for point in _points(trace, *api.READS)]
    plans += [plan for point in _points(trace, "event") for plan in _plans_at_event(point)]
    plans += [plan for point in write_points for plan in _plans_with_stale_own_write(trace, point)]
    for name, controller in controllers.items():
        plans += _plans_across_steps(trace, name, controller)
    plans += _plans_with_lost_lease(trace, controllers)
    if not trace.fault_count:
        plans += _plans_with_stuck_pod(trace)
    return list(dict.fromkeys(plans))


def _plans_across_steps(trace: Trace, name: str, controller: Program) -> Iterator[Plan]:
    """Yield the plans for one controller that depend on the steps of the scenario."""
    writes_by_step: WritesByStep = {}
    for write in trace.scenario_writes:
        writes_by_step.setdefault(write.step, []).append(write)
    write_points = [point for point in _points(trace, *api.WRITES) if point.request.user == name]
    # Use the steps in which something has changed, once the last fault has hit and the controller has started.
    first_step = max(trace.last_fault_step + 1, trace.first_steps.get(name, trace.step))
    steps = [step for step in writes_by_step if step >= first_step]
    waiting_steps = [step for step in trace.waiting_steps if step >= first_step]
    yield from _plans_with_restart(name, steps)
    yield from _plans_with_restart(name, waiting_steps[::-1])  # the last wait first, since it has the changes of all before it
    if name in trace.stale_readers:  # it lists or watches with resourceVersion=0, and so accepts stale data
        for step in steps:
            yield from _plans_with_stale_restart(trace, write_points, step)
    # A level-triggered controller works from the current state, so it must cope with missing any event. These faults are tried only as the
    # first fault of a run.
    if Capability.LEVEL_TRIGGERED in controller.capabilities and not trace.fault_count:
        yield from _plans_with_missed_step(name, steps, writes_by_step)
        yield from _plans_until_deletion(trace, write_points)
        yield from _plans_with_unseen_edit(trace, name, writes_by_step)
        yield from _plans_with_unseen_create(trace, name)


def _plans_with_restart(name: str, steps: list[int]) -> Iterator[Plan]:
    yield from ((Injection("crash", name, after=step, seconds=LONG_FAULT_SECONDS),) for step in steps)
    yield from ((Injection("restart", name, after=step),) for step in steps)


def _points(trace: Trace, *verbs: str) -> list[FaultPoint]:
    return [point for point in trace.points if point.request.verb in verbs]


def _plans_with_lost_lease(trace: Trace, controllers: Mapping[str, Program]) -> Iterator[Plan]:
    """Yield plans in which a leader cannot renew its Lease. A process without a rival would only exit, as in a crash."""
    for renewal in trace.renewals.values():
        is_lone_process = len(controllers) == 1 and Capability.OS_PROCESS in controllers[renewal.user].capabilities
        if not trace.fault_count and not is_lone_process:
            yield (renewal._replace(seconds=LONG_FAULT_SECONDS),)


def _plans_with_stuck_pod(trace: Trace) -> Iterator[Plan]:
    """Yield plans in which a Pod stays terminating that a controller has stopped, by deleting it or by changing its workload."""
    changes = [each for each in trace.controller_writes if _may_stop_pods(each)]
    for step, stops in groupby(trace.stopped_pods, key=lambda each: each.step):
        plans = []
        for index, stop in enumerate(stops):
            if causes := [each for each in changes if each.step == step and each.revision <= stop.revision]:
                plans.append((Injection(STUCK_TERMINATION, causes[-1].user, "", "pods", step, STUCK_SECONDS, child=index),))
        yield from plans[:STUCK_PODS_MAX]


def _may_stop_pods(write: Write) -> bool:
    if write.resource == "pods":
        return meta.is_terminating(write.obj)
    return write.resource.endswith(".apps") and write.verb != "create" and not write.verb.endswith("status")


def _plans_at_write(trace: Trace, point: FaultPoint) -> Iterator[Plan]:
    yield (point.fault(api.INTERNAL),)
    yield (point.fault(api.LOST_ANSWER),)
    for kind, last_handled_request in ((api.CRASH_BEFORE, point.number - 1), (api.CRASH_AFTER, point.number)):
        # Do not crash kopf between its patch of an object and that of the status. It would lose the status, which the user cannot fix.
        if not trace.kopf.is_between_patches(last_handled_request):
            yield (point.fault(kind, SHORT_FAULT_SECONDS),)
    if _can_conflict(trace, point):  # cause the 409 with a concurrent write, since a real conflict also produces a watch event
        yield (point.fault(api.CONCURRENT),)
    if _can_be_overtaken(trace, point):
        yield (point.fault(api.SLOW, SHORT_FAULT_SECONDS),)


def _can_be_overtaken(trace: Trace, point: FaultPoint) -> bool:
    """Whether a kopf handler has sent this write, and another handler would run while a ``slow`` fault holds it back.

    Requests take no virtual time, so without that fault nothing comes between a synchronous handler's read and its write.
    """
    if frameworks.is_kopf(point.request) or point.number not in trace.effects:
        return False
    return trace.handler_calls.could_overlap(point.time_ns, point.time_ns + SHORT_FAULT_SECONDS * SECOND)


def _can_conflict(trace: Trace, point: FaultPoint) -> bool:
    if point.request.verb != "patch":
        return point.request.verb == "update"
    write = trace.write_of(point)
    return write is not None and write.has_precondition and not write.is_bookkeeping


def _plans_at_event(point: FaultPoint) -> Iterator[Plan]:
    yield (point.fault(api.DELAY_EVENT, SHORT_FAULT_SECONDS),)
    yield (point.fault(api.COALESCE, LONG_FAULT_SECONDS),)


def _plans_with_stale_own_write(trace: Trace, point: FaultPoint) -> Iterator[Plan]:
    """Yield plans in which the controller retries or restarts with a cache that does not show its own write yet."""
    user = point.request.user
    resource = point.request.resource
    if trace.counts[user, "event", resource] > point.events:  # the controller got an event of this resource after the write
        # Two faults: the answer is lost, and the next event is late. ``point.events`` counts the events before the write.
        yield point.fault(api.LOST_ANSWER), Injection(api.DELAY_EVENT, user, "watch", resource, point.events, SHORT_FAULT_SECONDS)
    if user in trace.stale_readers:
        yield (point.fault(api.CRASH_AFTER)._replace(lag=1),)  # the restarted controller lists from before its write


def _plans_with_stale_restart(trace: Trace, writes: list[FaultPoint], step: int) -> Iterator[Plan]:
    """Yield plans that restart the controller after a step on a stale apiserver, one for each earlier state in which it wrote.

    States before a finalized deletion are skipped: any controller would then provision again for the deleted object.
    """
    # Find the latest deletion, up to this step, after which the controller has written the deleted object (to remove its finalizer).
    oldest_revision = 0
    for write in trace.controller_writes:
        deletion = trace.deletions.get(write.uid)
        if deletion is not None and write.verb != "delete" and deletion.revision <= min(write.revision, trace.step_revisions[step]):
            oldest_revision = max(oldest_revision, deletion.revision)
    for point in writes:
        lag = trace.lag(point, step)
        if point.revision >= oldest_revision and lag > 0:
            yield (Injection("stale-restart", point.request.user, after=step, lag=lag),)


def _plans_with_missed_step(name: str, steps: list[int], writes_by_step: WritesByStep) -> Iterator[Plan]:
    """Yield plans in which the controller misses a step, so that two changes of an object coalesce."""
    for step, next_step in pairwise(steps):
        if {each.object_key for each in writes_by_step[step]} & {each.object_key for each in writes_by_step[next_step]}:
            yield (Injection("pause", name, after=step, through=next_step),)


def _plans_until_deletion(trace: Trace, writes: list[FaultPoint]) -> Iterator[Plan]:
    """Yield plans in which the controller crashes at a write that stores something, and stays down until a later deletion.

    Only the scenario's deletions of objects that no controller has created count. ``trace.effects`` has the requests that stored something.
    """
    made_by_controllers = {each.uid for each in trace.controller_creations}
    deleting_steps = {each.step for each in trace.scenario_writes if each.verb == "delete" and each.uid not in made_by_controllers}
    for step, point, kind in product(sorted(deleting_steps), writes, (api.CRASH_AFTER, api.CRASH_BEFORE)):
        if point.step < step and point.number in trace.effects:
            yield (point.fault(kind)._replace(through=step),)


def _plans_with_unseen_edit(trace: Trace, name: str, writes_by_step: WritesByStep) -> Iterator[Plan]:
    """Yield plans in which the cache still lacks the scenario's edit when the next step makes the controller write that object.

    For example, the scenario edits a ConfigMap before step 2, and changes a custom resource before step 3, in which the controller updates
    that ConfigMap. The plan stalls the controller's watch of ConfigMaps from its first event in step 2 into step 3.
    """
    controller_writes = {(each.step, each.object_key) for each in trace.controller_writes if each.user == name}
    for step, writes in writes_by_step.items():
        if step + 1 not in writes_by_step:
            continue
        edited = {each.resource for each in writes if each.verb != "create" and (step + 1, each.object_key) in controller_writes}
        written_again = {each.resource for each in writes_by_step[step + 1]}
        for resource in sorted(edited - written_again):
            events = [each for each in _events(trace, name, resource) if each.step == step]
            yield from _plans_with_stalled_watch(events, step + 1)


def _plans_with_unseen_create(trace: Trace, name: str) -> Iterator[Plan]:
    """Yield plans in which the cache still lacks the controller's own create when the scenario next deletes something."""
    deleting_steps = [each.step for each in trace.scenario_writes if each.verb == "delete"]
    for write in trace.controller_writes:
        later_steps = [step for step in deleting_steps if step > write.step]
        if later_steps and write.user == name and write.verb == "create":
            later_events = (each for each in _events(trace, name, write.resource) if each.revision >= write.revision)
            events = [each for each in later_events if meta.key(each.request.namespace, each.request.name) == meta.key_of(write.obj)]
            yield from _plans_with_stalled_watch(events, later_steps[0])


def _events(trace: Trace, user: str, resource: str) -> list[FaultPoint]:
    return [point for point in _points(trace, "event") if (point.request.user, point.request.resource) == (user, resource)]


def _plans_with_stalled_watch(events: list[FaultPoint], step: int) -> Iterator[Plan]:
    """Yield the plan that stalls a watch from the first of ``events``, if there is one, until ``step``."""
    if events:
        yield (events[0].fault(api.COALESCE, LONG_FAULT_SECONDS)._replace(through=step),)
