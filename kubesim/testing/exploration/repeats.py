"""Leave out the runs of ``explore`` that would test the same code as another run.

Many plans are equivalent. For example, a timer that lists thirty resources in a loop handles an error of each list with the same code, so
one run is enough. The user can still replay a plan that is left out.
"""

from collections.abc import Hashable, Sequence

from kubesim.api import meta
from kubesim.faults import api
from kubesim.testing.exploration import frameworks
from kubesim.testing.exploration.state import State
from kubesim.testing.exploration.trace import Trace
from kubesim.testing.search.plan import Injection, Plan


def without_repeats(plans: Sequence[Plan], state: State) -> list[Plan]:
    """Return the first of each group of equivalent plans. ``state`` has the final objects and the trace of the run without faults.

    Plans are compared by their first fault and their length. That is enough, since ``candidates.py`` makes only one sort of longer plan:
    a write loses its response, and the next watch event of that resource is delayed.
    """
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
    # A crash is short if ``through`` is 0. Otherwise the controller stays down until that step, while the test goes on.
    if point is None or fault.kind != api.CRASH_AFTER or fault.through:
        return False
    write = trace.write_of(point)
    if write is None or write.previous is None or not write.is_bookkeeping:  # bookkeeping changes only kopf's own fields
        return False
    if meta.annotations_of(write.obj) != meta.annotations_of(write.previous):  # a handler has run, and the finalizer is its own
        return False
    return len(meta.finalizers_of(write.obj)) > len(meta.finalizers_of(write.previous))


def _group_of(plan: Plan, state: State) -> Hashable:
    """Return a key that is equal for equivalent plans of one length.

    The key omits whatever makes no difference. If it is the whole fault, no fault at another request is equivalent.
    """
    fault = plan[0]
    trace = state.trace
    point = trace.point_of(fault)
    # A fault that hits a whole step has no point. One "by another actor" is a lasting change from outside, such as a deleted object.
    # Neither is grouped with other faults.
    if point is None or fault.is_by_other_actor:
        return fault
    effect = trace.effects.get(point.number)  # names the write that was stored, or the command that was run in a Pod
    if fault.kind == api.CRASH_AFTER and effect is None:  # the request stores nothing, so a crash before it is the same
        fault = fault._replace(kind=api.CRASH_BEFORE)
    request = point.request
    # ``in_step`` is only a key, and is never injected. The step overwrites the count of requests, so that the same fault at the first and
    # at the third create of a Secret in one step gives the same key.
    in_step = fault._replace(after=point.step)
    if frameworks.is_kopf(request):  # kopf itself has sent it, and not the API client of a handler
        # kopf retries each failed request in the same way, so one run stands for those of all steps.
        if fault.kind in (api.INTERNAL, api.LOST_ANSWER) and len(plan) == 1:
            return fault.kind, fault.target, request.subresource
        # Each crash is kept, since the restart depends on what has been stored so far. Any other fault is tried once in each step, since
        # kopf queues each watch event in the same way.
        return fault if fault.kind.startswith("crash") else (in_step, request.subresource)
    # Without a call site, as for a watch event, nothing shows that the same code handles two faults.
    if request.verb == "event" or not point.call_site:
        return fault
    # Neither the test nor its controllers write this resource, as with the thirty lists. All such resources count as one.
    if all(each.resource != request.resource for each in trace.writes):
        return in_step._replace(resource=""), point.call_site
    # One line of a controller may write "Pending" and later "Ready". Those are different cases, so the stored values count too.
    write = trace.write_of(point)
    stored = write and state.normalize(str([*state.ignore.fields(write.obj)]))
    return in_step, point.call_site, request.name, effect, stored
