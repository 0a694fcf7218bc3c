"""Leave out the runs of ``explore`` that are equivalent to another. A replay string can still name any of them.

For example, a timer that lists thirty resources in a loop handles an error of each list with the same code. One run tests that code.
"""

from collections.abc import Hashable, Sequence

from kubesim.api import meta
from kubesim.faults import api
from kubesim.testing.exploration import frameworks
from kubesim.testing.exploration.state import State
from kubesim.testing.exploration.trace import Trace
from kubesim.testing.search.plan import Injection, Plan


def without_repeats(plans: Sequence[Plan], state: State) -> list[Plan]:
    """Return the first of each group of equivalent plans. ``state`` is the end of the run without faults."""
    firsts: dict[Hashable, Plan] = {}
    # kopf adds its finalizer before it calls the handlers of a change, so a crash before that patch tests no more than one after it.
    needless = {plan[0]._replace(kind=api.CRASH_BEFORE) for plan in plans if _is_crash_after_finalizer(plan[0], state.trace)}
    for plan in plans:
        if plan[0] not in needless:
            firsts.setdefault((_group_of(plan, state), len(plan)), plan)
    return list(firsts.values())


def _is_crash_after_finalizer(fault: Injection, trace: Trace) -> bool:
    """Whether a fault is a short crash after a patch in which kopf only adds its finalizer."""
    point = trace.point_of(fault)
    if point is None or fault.kind != api.CRASH_AFTER or fault.through:
        return False
    write = trace.write_of(point)
    if write is None or write.previous is None or not write.is_bookkeeping:
        return False
    if meta.annotations_of(write.obj) != meta.annotations_of(write.previous):  # a handler has run, and the finalizer is its own
        return False
    return len(meta.finalizers_of(write.obj)) > len(meta.finalizers_of(write.previous))


def _group_of(plan: Plan, state: State) -> Hashable:
    """Return a key that is equal for equivalent plans of one length."""
    fault, trace = plan[0], state.trace
    point = trace.point_of(fault)
    if point is None or fault.is_by_other_actor:
        return fault
    effect = trace.effects.get(point.number)
    if fault.kind == api.CRASH_AFTER and effect is None:  # the request stores nothing, so a crash before it is the same
        fault = fault._replace(kind=api.CRASH_BEFORE)
    request = point.request
    in_step = fault._replace(after=point.step)
    if frameworks.is_kopf(request):  # kopf queues each event and retries each of its patches in the same way
        if fault.kind in (api.INTERNAL, api.LOST_ANSWER) and len(plan) == 1:
            return fault.kind, fault.target, request.subresource
        return fault if fault.kind.startswith("crash") else (in_step, request.subresource)
    if request.verb == "event" or not point.call_site:
        return fault
    if all(each.resource != request.resource for each in trace.writes):
        return in_step._replace(resource=""), point.call_site
    # One line of a state machine may write each of its phases, so the stored values count too.
    write = trace.write_of(point)
    stored = write and state.normalize(str([*state.ignore.fields(write.obj)]))
    return in_step, point.call_site, request.name, effect, stored
