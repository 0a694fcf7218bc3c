"""Explain the starts of one instant by the rules of a queue that does not suspend jobs.

The rules go through the waiting units in order. A unit starts if and only if its quota admits it and it fits without delaying a
reservation. But a queue may reserve any nodes, so this searches for *some* reservations with which all starts and waits are right.

A *booking* is a time in which a unit has its nodes and its quota: a run until its estimated end, or a reservation.
"""

from typing import NamedTuple

from tests.property.queues.history import NEVER, Unit, Violation
from tests.property.queues.rooms import is_within, minus

STEPS_MAX = 2000
OWN, BORROWED = "own", "borrowed"  # the claim on its quota that a job keeps once it has been overtaken


class SearchTooLong(Exception):
    pass


class Booking(NamedTuple):
    unit: Unit
    start: int
    end: int
    uses: list  # the (row, use) of each Pod


class Scan(NamedTuple):
    """How far a pass over the queue has come."""

    bookings: tuple
    starts: tuple  # the runs that have yet to be explained, in the order in which they started
    claims: dict  # by job
    order: tuple  # the units that waited when the pass began
    passed: frozenset = frozenset()  # the units that have had their turn
    reserved: tuple = ()  # those of them with a reservation
    may_borrow: bool = False  # with borrowing, a second traversal follows the one for the jobs within their own quota


class Decision:
    """``rules`` is a ``Rules`` of checker.py. ``order(units, started)`` sorts units, given the runs that have started at this instant."""

    def __init__(self, history, rules, now, order):
        self._history = history
        self._rules = rules
        self._now = now
        self._order = order
        self._steps_left = STEPS_MAX
        self._furthest = (NEVER, None)  # the violation at which the fewest starts and waits were left to explain

    def explain(self, running, waiting, starts, claims):
        """Return the claims after this instant. ``waiting`` includes the units of ``starts``. Raises Violation or SearchTooLong."""
        self._all_starts = tuple(starts)
        bookings = tuple(Booking(run.unit, self._now, run.start + run.unit.job.estimate, run.uses) for run in running)
        end = self._go_on(Scan(bookings, tuple(starts), claims, self._order(waiting, ())))
        if end is None:
            raise self._furthest[1]
        return end.claims

    def _fail(self, scan, claim, problem):
        left = len(scan.starts) + len(scan.order) - len(scan.passed)
        if left < self._furthest[0]:
            self._furthest = (left, Violation(claim, self._now, problem))

    # Each of these methods returns the end of a scan that explains everything, or None.

    def _go_on(self, scan):
        self._steps_left -= 1
        if self._steps_left < 0:
            raise SearchTooLong
        unit = self._next_unit(scan)
        if unit is None:
            if self._history.borrowing and not scan.may_borrow:
                return self._go_on(scan._replace(may_borrow=True))
            return self._finish(scan)
        scan = scan._replace(passed=scan.passed | {unit})
        if scan.starts and scan.starts[0].unit is unit:
            return self._start(scan, scan.starts[0])
        return self._wait(scan, unit)

    def _finish(self, scan):
        return self._fail(scan, "order", f"{scan.starts[0].unit} starts out of turn") if scan.starts else scan

    def _start(self, scan, run):
        unit = run.unit
        end = self._now + unit.job.estimate
        rooms = self._rooms_during(scan.bookings, self._now, end)
        for row, use in run.uses:
            if not is_within(use, rooms[row]):
                return self._fail(scan, "delays", f"{unit} takes a node that is reserved for an earlier job")
            rooms[row] = minus(rooms[row], use)
        if not self._has_quota(scan.bookings, unit, self._now, end):
            return self._fail(scan, "delays", f"{unit} takes quota that is reserved for an earlier job")
        claims = scan.claims | {each.job: self._claim_of(scan, each.job) for each in scan.reserved}
        scan = scan._replace(bookings=(*scan.bookings, Booking(unit, self._now, end, run.uses)), starts=scan.starts[1:], claims=claims)
        return self._go_on(self._ranked_again(scan, unit))

    def _wait(self, scan, unit):
        history = self._history
        if self._has_quota(scan.bookings, unit, self._now, self._now + unit.job.estimate) and self._fits_now(scan.bookings, unit):
            return self._fail(scan, "idle", f"{unit} fits and would delay no reservation, but waits")
        will_fit = history.fits(unit, self._rooms_during([each for each in scan.bookings if each.unit not in scan.reserved], NEVER, NEVER))
        if self._rules.blocks:
            # A unit that jobs without an end keep out blocks the queue only until no other job runs.
            return self._finish(scan) or (None if will_fit else self._go_on(scan))
        has_right = self._rules.reservations > len(scan.reserved) and will_fit
        return self._reserve(scan, unit) if has_right else self._go_on(scan)

    def _reserve(self, scan, unit):
        """Try each placement at the first time at which a unit has both nodes and quota."""
        length = unit.job.estimate
        for start in sorted({self._now + 1, *(booking.end for booking in scan.bookings)} - {NEVER}):
            if not self._has_quota(scan.bookings, unit, start, start + length):
                continue
            rooms = self._rooms_during(scan.bookings, start, start + length)
            choices = {tuple(sorted(uses)) for uses in self._history.placements(unit, rooms)}
            for uses in sorted(choices):
                bookings = (*scan.bookings, Booking(unit, start, start + length, list(uses)))
                if end := self._go_on(scan._replace(bookings=bookings, reserved=(*scan.reserved, unit))):
                    return end
            if choices:
                return None
        return self._go_on(scan)

    # ---- the order -----------------------------------------------------------------------------------------------------------

    def _next_unit(self, scan):
        """Return the first unit that has not had its turn, and that its quota admits or that has a claim on it."""
        charged = self._charged_at(scan.bookings, self._now)
        held_owners = set()
        for unit in scan.order:
            job = unit.job
            if unit in scan.passed or job.owner in held_owners:
                continue
            has_claim = scan.claims.get(job) == OWN or (scan.may_borrow and job in scan.claims)
            if has_claim or self._history.admits(job, charged, scan.may_borrow):
                return unit
            if self._rules.blocks:
                held_owners.add(job.owner)
        return None

    def _claim_of(self, scan, job):
        is_own = scan.claims.get(job) == OWN or self._history.admits(job, self._charged_at(scan.bookings, self._now), may_borrow=False)
        return OWN if is_own else BORROWED

    def _ranked_again(self, scan, started_unit):
        """A start may change the order of a fair-share queue. The pass then begins anew, without reservations."""
        waiting = tuple(unit for unit in scan.order if unit is not started_unit)
        order = self._order(waiting, self._all_starts[: len(self._all_starts) - len(scan.starts)])
        if order == waiting:
            return scan._replace(order=order, passed=scan.passed - {started_unit})
        runs = tuple(booking for booking in scan.bookings if booking.start == self._now)
        return Scan(runs, scan.starts, scan.claims, order)

    # ---- what is free --------------------------------------------------------------------------------------------------------

    def _rooms_at(self, bookings, time):
        rooms = list(self._history.sizes)
        for booking in bookings:
            if booking.start <= time and (time < booking.end or booking.end == NEVER):
                for row, use in booking.uses:
                    rooms[row] = minus(rooms[row], use)
        return rooms

    def _rooms_during(self, bookings, start, end):
        """Return what each node has free throughout a time."""
        snapshots = [self._rooms_at(bookings, time) for time in _tight_times(bookings, start, end)]
        return [tuple(map(min, zip(*rooms))) for rooms in zip(*snapshots)]

    def _fits_now(self, bookings, unit):
        rooms = self._rooms_during(bookings, self._now, self._now + unit.job.estimate)
        if self._history.has_shares and unit.needs[0][2]:
            # The scheduler assigns GPUs by what is free now. So no unit can count on a node of which any GPU is reserved.
            rooms = [room if room[2:] == free[2:] else (0,) * len(room) for room, free in zip(rooms, self._rooms_at(bookings, self._now))]
        return self._history.fits(unit, rooms)

    def _charged_at(self, bookings, time):
        return {booking.unit.job for booking in bookings if booking.start <= time < booking.end}

    def _has_quota(self, bookings, unit, start, end):
        history = self._history
        own_ends = {each.end for each in bookings if each.unit.job is unit.job and start < each.end < end}  # until then it has its quota
        times = _tight_times(bookings, start, end) | own_ends
        return all(history.admits(unit.job, self._charged_at(bookings, time), history.borrowing) for time in times)


def _tight_times(bookings, start, end):
    """Return the times of an interval at which the least may be free."""
    return {start, *(booking.start for booking in bookings if start < booking.start < end)}
