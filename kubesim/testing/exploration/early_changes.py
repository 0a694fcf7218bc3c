"""List the plans in which the scenario's next change comes early: while the controllers are at work, or while one is down.

A real user does not wait for a controller. A *wait* is the steps between two changes of the scenario, as a range whose ``stop`` is the step
of the second change. It begins after the last ``run_until`` between them, since the second change may rely on that condition.
"""

from collections.abc import Iterator
from itertools import pairwise

from kubesim.cluster.cluster import USER
from kubesim.faults import api
from kubesim.kernel.time import MILLISECOND, MINUTE
from kubesim.testing.exploration.trace import Trace, Write
from kubesim.testing.search.plan import EARLY_CHANGE, Injection, Plan

PAUSES_MAX = 3  # of those between the controllers' writes in one step, the longest get an early change
DELAY_NS = 100 * MILLISECOND  # how far into a long pause the change comes
REACTION_NS_MAX = MINUTE  # a write that follows the scenario's change by more is taken for the work of a timer


def early_change_plans(trace: Trace) -> Iterator[Plan]:
    """Yield the plans for the run without faults."""
    depends_on_time = _waits_for_timers(trace)
    change_steps = sorted({each.step for each in trace.scenario_writes})
    for step, next_step in pairwise(change_steps):
        conditions = trace.condition_steps.intersection(range(step, next_step))
        wait = range(max(conditions) + 1 if conditions else step, next_step)
        is_time_needed = depends_on_time and not trace.timed_steps.isdisjoint(wait)
        awaited = _awaited_creations(trace, next_step)
        if is_time_needed or awaited is None:
            continue
        yield from _plans_during_work(trace, wait, max((each.time_ns for each in awaited), default=0))
        if not awaited:  # a restarted controller rightly sets up its object again, and so undoes the edit
            yield from _plans_during_downtime(trace, wait)


def _waits_for_timers(trace: Trace) -> bool:
    """Whether the scenario lets time pass for a controller's timer. With less time, a right controller would end in another state."""
    change_ns = trace.step_starts_ns[0]
    for write in trace.writes:
        if write.user == USER:
            change_ns = write.time_ns
        elif write.step in trace.timed_steps and write.time_ns - change_ns > REACTION_NS_MAX:
            return True
    return False


def _awaited_creations(trace: Trace, step: int) -> list[Write] | None:
    """Return how the controllers have created the objects that the scenario edits in ``step``.

    Return None if it deletes such an object, sets its status, or changes one of a built-in controller. That takes the whole wait.
    """
    own_uids = {each.uid for each in trace.controller_creations}
    creations = []
    for write in trace.scenario_writes:
        creation = trace.creations.get(write.uid)
        if write.step == step and creation is not None and creation.user != USER:
            if write.uid not in own_uids or write.verb.startswith(("delete", "create")) or write.verb.endswith("status"):
                return None
            creations.append(creation)
    return creations


def _plans_during_work(trace: Trace, wait: range, earliest_ns: int) -> Iterator[Plan]:
    """Yield plans that end the wait in a pause of the controllers, as while a Job runs or a handler sleeps."""
    for step in wait:
        start_ns, end_ns = trace.step_starts_ns[step : step + 2]
        write_times_ns = sorted({each.time_ns - start_ns for each in trace.controller_writes if each.step == step})
        first_ns = max(start_ns, earliest_ns)  # a program may write while it starts, before the step does
        for time_ns in _times_in_pauses([each for each in write_times_ns if start_ns + each >= first_ns]):
            if earliest_ns <= start_ns + time_ns // MILLISECOND * MILLISECOND and start_ns + time_ns < end_ns:
                yield (Injection(EARLY_CHANGE, "scenario", after=step, through=wait.stop, wait_ms=time_ns // MILLISECOND),)


def _times_in_pauses(write_times_ns: list[int]) -> list[int]:
    """Return a time in each of the longest pauses before a write, and one after the last write. All count from the start of the step."""
    if not write_times_ns:
        return []
    pauses = [*pairwise(write_times_ns)]
    if write_times_ns[0] > DELAY_NS:  # otherwise the controller has hardly seen the change by then
        pauses.append((0, write_times_ns[0]))
    longest = sorted(pauses, key=lambda pause: pause[0] - pause[1])[:PAUSES_MAX]
    times_ns = [start_ns + min((end_ns - start_ns) // 2, DELAY_NS) for start_ns, end_ns in longest]
    return [*times_ns, write_times_ns[-1] + DELAY_NS]


def _plans_during_downtime(trace: Trace, wait: range) -> Iterator[Plan]:
    """Yield plans in which a controller crashes before it can record a piece of its work, and stays down until the next change."""
    scenario_uids = {each.uid for each in trace.scenario_writes}

    def is_work(write: Write | None) -> bool:
        return write is not None and (write.uid not in scenario_uids or write.verb == "delete")

    for point in trace.points:
        if point.step in wait and is_work(trace.write_of(point)) and not trace.kopf.is_between_patches(point.number):
            yield (point.fault(api.CRASH_AFTER)._replace(through=wait.stop),)
