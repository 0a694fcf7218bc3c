"""Order the runs of ``explore`` so that those most likely to find a bug come first.

A search of a real operator has hundreds of runs of several seconds each, so its user often sees only the first ones. Each plan gets a
*tier*, and a *family*, which is its kind of fault. The tiers are:

- ``LIKELY``: the patterns behind most published bugs of operators. They are a crash or an error at each distinct write, a restart on a
  stale apiserver, a step of the test that the controller misses, and a change that comes early.
- ``PLAUSIBLE``: mainly the other faults at those writes, and the writes of other actors.
- ``UNLIKELY``: the remaining faults.

The first plan of each kind of fault is moved forward, so that a short search tries every kind.
"""

from collections import Counter
from collections.abc import Hashable, Sequence

from kubesim.faults import api
from kubesim.faults.kinds.workloads import STUCK_TERMINATION
from kubesim.testing.exploration.points import FaultPoint
from kubesim.testing.exploration.trace import Trace
from kubesim.testing.search.plan import EARLY_CHANGE, ENDING_KINDS, Injection, Plan, first_of_each_form

LIKELY, PLAUSIBLE, UNLIKELY = range(3)
UNMIXED_COUNT = 8  # this many plans keep their places
MIXING_INTERVAL = 3  # after them, every third plan is of a new kind
PLANS_PER_TURN = {api.CRASH_AFTER: 2, "stale-restart": 2}  # there are more of these than of the other likely faults
DOWNTIME = "change-in-downtime"  # the family of the crashes that last until the next step
FIRST_TURNS = {api.INTERNAL: 2, EARLY_CHANGE: 6, DOWNTIME: 6}  # these families leave the first runs to the others


def likeliest_first(plans: Sequence[Plan], trace: Trace) -> list[Plan]:
    """Return the plans by tier. Within a tier their families take turns, so that no long family delays the others.

    A plan's rank is its tier and its turn. For example, a tier with the plans a1, a2 and a3 of one family and b1 of another is tried as a1,
    b1, a2, a3.
    """
    first_effects = _first_effects(trace)
    turns: Counter[tuple[int, str]] = Counter()  # by tier and family, the plans that have been ranked so far
    ranks = {}
    tried_topics: set[Hashable] = set()
    for plan in sorted(plans, key=lambda each: _rank_in_family(each[0], trace)):
        tier, family = _classify(plan, trace, first_effects)
        topic = _topic(plan[0], trace)
        if topic is not None and tier == PLAUSIBLE and topic not in tried_topics:
            tried_topics.add(topic)
            tier = LIKELY
        plans_per_turn = PLANS_PER_TURN.get(family, 1)
        ranks[plan] = tier, FIRST_TURNS.get(family, 0) + turns[tier, family] // plans_per_turn
        turns[tier, family] += 1
    return _with_each_form_early(sorted(ranks, key=ranks.__getitem__))


def _with_each_form_early(plans: list[Plan]) -> list[Plan]:
    late = [plan for plan in first_of_each_form(plans) if plan not in plans[:UNMIXED_COUNT]]
    # No other fault finds the bugs that other actors show. The endings come last, since they mostly give warnings.
    late.sort(key=lambda plan: (plan[0].kind in ENDING_KINDS, not plan[0].is_by_other_actor))
    positions: dict[Plan, float] = {plan: index for index, plan in enumerate(plans)}
    for index, plan in enumerate(late):
        positions[plan] = min(positions[plan], UNMIXED_COUNT + index * (MIXING_INTERVAL - 1) - 0.5)
    return sorted(plans, key=positions.__getitem__)


def _topic(fault: Injection, trace: Trace) -> Hashable:
    """Return what errors, early changes or stuck Pods have in common, of which only the first is ``LIKELY``. None for other faults."""
    if fault.kind in (EARLY_CHANGE, STUCK_TERMINATION):  # the first of a step is in its longest pause, or has the most Pods after it
        return fault.kind, fault.after
    point = trace.point_of(fault)
    if fault.kind == api.INTERNAL and point is not None:  # the same code handles the error of this write in any step
        return fault.user, trace.effects.get(point.number)
    return None


def _first_effects(trace: Trace) -> set[int]:
    """Return the numbers of the requests at which a controller makes a certain write, or runs a command, for the first time in a step."""
    first: dict[tuple[int, str, str], int] = {}
    for point in trace.points:
        if effect := trace.effects.get(point.number):
            first.setdefault((point.step, point.request.user, effect), point.number)
    return set(first.values())


def _classify(plan: Plan, trace: Trace, first_effects: set[int]) -> tuple[int, str]:
    """Return the tier and the family of a plan. A write is *distinct* if its request is among ``first_effects``."""
    fault = plan[0]
    point = trace.point_of(fault)
    family = "+".join(each.kind for each in plan)
    if fault.kind == "stale-restart":
        is_distinct = any(each.number in first_effects for each in _points_of_stale_state(fault, trace))
        return (LIKELY if is_distinct else PLAUSIBLE), family
    if fault.is_by_other_actor:
        return (UNLIKELY if fault.seconds or fault.kind in ENDING_KINDS else PLAUSIBLE), f"other actor's {family}"
    if fault.kind in (EARLY_CHANGE, STUCK_TERMINATION):
        return PLAUSIBLE, family
    if point is not None and fault.kind == api.CRASH_AFTER and fault.through == point.step + 1:
        return (LIKELY if fault.verb in ("create", "delete") else PLAUSIBLE), DOWNTIME
    if fault.is_at_step and fault.kind == "crash" and fault.after in trace.waiting_steps:  # the controller misses no edit
        return UNLIKELY, family
    if point is None or fault.through:  # it is placed at a step, or lasts until one
        return (LIKELY if fault.kind in ("pause", "crash") else PLAUSIBLE), "missed-step"
    is_distinct = point.number in first_effects
    if fault.lag:  # after a crash, the controller reads from an apiserver that lacks its last write
        return (PLAUSIBLE if is_distinct else UNLIKELY), "stale-own-write"
    if is_distinct and fault.kind != api.CRASH_BEFORE:  # a crash before a write is much like one after the last
        return (LIKELY if fault.kind == api.CRASH_AFTER else PLAUSIBLE), family
    return (PLAUSIBLE if fault.kind == api.COALESCE else UNLIKELY), family


def _rank_in_family(fault: Injection, trace: Trace) -> tuple[int, int]:
    """Return a sort key. Faults at deletions come first, since those cannot be undone, and faults at status writes last.

    Among equal ones, later steps come first, since the code for an edit is tested less than that for the first creation.
    """
    points = _points_of_stale_state(fault, trace) if fault.kind == "stale-restart" else filter(None, [trace.point_of(fault)])
    return min(map(_rank_of_point, points), default=(0, 0))


def _rank_of_point(point: FaultPoint) -> tuple[int, int]:
    """Return a sort key: 0 for a deletion, 2 for a write of a status and 1 for any other request, and then the later step first."""
    request = point.request
    if request.verb.startswith("delete"):
        return 0, -point.step
    return (2 if request.subresource == "status" else 1), -point.step


def _points_of_stale_state(fault: Injection, trace: Trace) -> list[FaultPoint]:
    """Return the writes that the controller made when the cluster was in the state to which a stale restart takes it back.

    That state is ``fault.lag`` revisions before the end of the step ``fault.after``. Seeing it again, the controller may repeat them.
    """
    writes = (each for each in trace.points if each.request.user == fault.user and each.request.verb in api.WRITES)
    return [each for each in writes if trace.lag(each, fault.after) == fault.lag]
