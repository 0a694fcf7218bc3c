"""Explain the starts of conservative backfilling by its rules, over a *stretch*: the instants from one empty queue to the next.

1. A unit that cannot start gets the earliest start that leaves all other reservations in place, with nodes and quota.
2. After an end, each unit in turn is taken out and booked again. It keeps its reservation unless it gets an earlier one.
3. A unit that is due starts on its reserved nodes.
4. If a unit gets ahead of others, those are booked again. All are if a run outlasts its estimate. The first unit gets ahead of those of
   lower priority if only their reservations keep it from starting. It evicts those that have overtaken it if it then delays no other.
5. If user code places the Pods, a unit that is due may take any nodes that leave the other reservations in place.

So no unit starts later than its first reservation, unless rule 4 applies. The results do not show which nodes were reserved. This searches
for *some* choices with which all starts and waits are right, and tries the nodes on which each unit did start first.
"""

from typing import NamedTuple

from tests.property.queues.bookings import (
    Booking,
    SearchTooLong,
    booking_of,
    charged_at,
    earliest_bookings,
    has_nodes,
    has_quota,
    is_sure_to_fit_now,
    rooms_at,
    rooms_during,
)
from tests.property.queues.history import NEVER, Violation

STEPS_MAX = 1500


class Instant(NamedTuple):
    now: int
    running: list  # the runs that go on from before
    order: tuple  # the units that wait or start
    starts: dict  # by unit: its run
    is_round: bool  # whether rule 2 applies


class Pass(NamedTuple):
    """How far the decision of an instant has come."""

    index: int  # of the instant
    runs: tuple  # the bookings of the running units
    reserved: dict  # by unit: its booking, or None if it fits at no time
    left: tuple  # the units that have yet to get their turn
    own_turns: tuple  # with borrowing, those of them that the first traversal has yet to reach
    is_blocked: bool = False  # whether a unit that its quota admits has had its turn, and waits


class Stretch:
    def __init__(self, history, instants, is_placed_by_user):
        self._history = history
        self._instants = instants
        self._is_placed_by_user = is_placed_by_user
        self._steps_left = STEPS_MAX
        self._furthest = ((-1, 0), None)

    def explain(self):
        """Raise Violation or SearchTooLong, unless the rules explain all instants."""
        if not self._begin(0, {}):
            raise self._furthest[1]

    def _fail(self, state, claim, problem):
        progress = (state.index, -len(state.left))
        if progress > self._furthest[0]:
            self._furthest = (progress, Violation(claim, self._instants[state.index].now, problem))
        return False

    # Each of these methods returns whether some choices explain the rest of the stretch.

    def _begin(self, index, reserved):
        if index == len(self._instants):
            return True
        instant = self._instants[index]
        unchanged_count = next((position for position, unit in enumerate(instant.order) if unit not in reserved), len(instant.order))
        kept = {unit: reserved[unit] for unit in instant.order[:unchanged_count]}
        return self._go_on(self._new_pass(index, tuple(booking_of(run, instant.now) for run in instant.running), kept, instant.order))

    def _go_on(self, state):
        self._steps_left -= 1
        if self._steps_left < 0:
            raise SearchTooLong
        instant = self._instants[state.index]
        if not state.left:
            if early := next((unit for unit in instant.starts if unit in state.reserved), None):
                return self._fail(state, "delays", f"{early} starts before its reservation")
            return self._begin(state.index + 1, state.reserved)
        state, unit = self._next_turn(state, instant)
        old = state.reserved.get(unit)
        is_due = old is not None and old.start == instant.now
        may_move = is_due or instant.is_round or unit not in state.reserved
        others = {each: booking for each, booking in state.reserved.items() if each is not unit}
        lower = set() if state.is_blocked or is_due else {each for each in instant.order if each.job.priority < unit.job.priority}
        not_lower = state._replace(reserved={each: booking for each, booking in others.items() if each not in lower})
        if run := instant.starts.get(unit):
            if (may_move or lower) and self._start(state._replace(reserved=others), run, old):
                return True
            if lower and not self._can_start(state._replace(reserved=others), unit) and self._start(not_lower, run, old):
                return True
        if is_due:
            return self._fail(state, "late", f"{unit} does not start as it was reserved")
        if lower and self._can_start(not_lower, unit):
            return self._fail(state, "order", f"{unit} waits for reservations of lower priority")
        if not state.is_blocked and self._must_evict(not_lower, unit):
            return self._fail(state, "order", f"{unit} waits for runs of lower priority that have overtaken it")
        if self._history.admits(unit.job, charged_at(state.runs, instant.now), self._history.borrowing):
            state = state._replace(is_blocked=True)
        return self._move(state, unit, others) if may_move else self._go_on(state)

    def _can_start(self, state, unit):
        now = self._instants[state.index].now
        bookings = self._bookings(state)
        has_its_quota = has_quota(self._history, bookings, unit, now, now + unit.job.estimate)
        return has_its_quota and is_sure_to_fit_now(self._history, bookings, unit, now)

    def _must_evict(self, state, unit):
        """Return whether a unit lacks room, but could run around the reservations without the units that have overtaken it."""
        history = self._history
        instant = self._instants[state.index]
        overtakers = {run.unit for run in unit.overtakers(instant.running, instant.now)}
        if not overtakers or history.quotas or history.fits(unit, rooms_at(history, state.runs, instant.now)):
            return False
        bookings = [booking for booking in self._bookings(state) if booking.unit not in overtakers]
        return history.fits_anyhow(unit, rooms_during(history, bookings, instant.now, instant.now + unit.job.estimate))

    def _next_turn(self, state, instant):
        """Return the state without the next unit, and that unit. With borrowing, the jobs within their own quota come first."""
        charged = charged_at(state.runs, instant.now)
        while state.own_turns and not self._history.admits(state.own_turns[0].job, charged, may_borrow=False):
            state = state._replace(own_turns=state.own_turns[1:])
        unit = (state.own_turns or state.left)[0]
        return state._replace(left=tuple(each for each in state.left if each is not unit), own_turns=state.own_turns[1:]), unit

    def _new_pass(self, index, runs, reserved, order):
        return Pass(index, runs, reserved, order, own_turns=order if self._history.borrowing else ())

    def _start(self, state, run, old):
        unit, now = run.unit, run.start
        end = now + unit.job.estimate
        is_due = old is not None and old.start == now
        if is_due and not self._is_placed_by_user and sorted(row for row, _ in old.uses) != sorted(run.rows):
            return self._fail(state, "delays", f"{unit} starts on other nodes than were reserved")
        if not has_quota(self._history, self._bookings(state), unit, now, end):
            return self._fail(state, "delays", f"{unit} takes quota that is reserved")
        runs = (*state.runs, booking_of(run, now))
        for reserved in self._ways_around(state, Booking(unit, now, end, run.uses)):
            if unit.job.outlasts_estimate:
                waiting = tuple(each for each in self._instants[state.index].order if each not in {booking.unit for booking in runs})
                return self._go_on(self._new_pass(state.index, runs, {}, waiting))
            if self._go_on(state._replace(runs=runs, reserved=reserved)):
                return True
        return self._fail(state, "delays", f"{unit} takes a node that is reserved")

    def _ways_around(self, state, new):
        """Yield the reservations beside a new run. If that has a reserved GPU, they may take other GPUs of their nodes."""
        if has_nodes(self._history, self._bookings(state), new.uses, new.start, new.end):
            yield state.reserved
        elif self._history.has_shares:
            yield from self._with_other_gpus([*state.runs, new], list(state.reserved.items()), {})

    def _with_other_gpus(self, bookings, items, done):
        if not items:
            yield done
            return
        (unit, old), *rest = items
        if old is None:
            yield from self._with_other_gpus(bookings, rest, done | {unit: None})
            return
        rows = sorted(row for row, _ in old.uses)
        placements = self._history.placements(unit, rooms_during(self._history, bookings, old.start, old.end))
        for uses in sorted({tuple(sorted(uses)) for uses in placements if sorted(row for row, _ in uses) == rows}):
            new = old._replace(uses=list(uses))
            yield from self._with_other_gpus([*bookings, new], rest, done | {unit: new})

    def _move(self, state, unit, others):
        """Try each earliest reservation for a unit that waits."""
        history = self._history
        now = self._instants[state.index].now
        bookings = self._bookings(state._replace(reserved=others))
        if self._can_start(state._replace(reserved=others), unit):
            return self._fail(state, "idle", f"{unit} fits and would delay no reservation, but waits")
        old = state.reserved.get(unit)
        choices = earliest_bookings(history, bookings, unit, after=now, before=NEVER if old is None else old.start)
        final_rows = sorted(unit.runs[0].rows) if unit.runs else []
        choices.sort(key=lambda booking: sorted(row for row, _ in booking.uses) != final_rows)
        return any(self._go_on(state._replace(reserved=state.reserved | {unit: choice})) for choice in choices or [old])

    def _bookings(self, state):
        return [*state.runs, *filter(None, state.reserved.values())]
