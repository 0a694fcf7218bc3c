"""Conservative backfilling: each waiting unit has a reservation, which no later unit may delay.

in_order.pyx and forecast.pyx explain the terms. These are the rules:

1. A unit that cannot start gets the earliest start that leaves all other reservations in place. It keeps that, with its nodes and quota.
2. Each end begins a *round*, in which each reservation in turn is taken out and booked again around all the others. So it moves only to
   an earlier time. gains.pyx rules out most of those searches.
3. When its reserved start comes, a unit starts on its reserved nodes, whatever the scores say.
4. If a unit gets ahead of others in the order, the reservations from there on are cancelled and booked again. The same happens if a unit
   misses its start. All are booked again if the nodes change, or if a Pod runs where or when it was not expected to.
5. The first unit gets ahead of those of lower priority if only their reservations keep it from starting. It does not preempt the units
   that have overtaken it if it would wait for a reservation without them.
6. What a trial says may change at any time. So while a job waits that a filter has refused, each decision is a round.

For example, a node has 4 cores. A job of 1 has a limit of t=1000, and one of 3 ends at t=200. A waits for 4 cores, and gets t=1000. B waits
for 2, for 300 s, and gets t=200. If the first job ends at t=100, A moves to t=500, and not to t=200, which would delay B.

If owners may borrow quota, a pass goes through the reservations twice: first for the jobs within their owner's quota.
A unit is a gang, or one Pod of any other job.
"""

cimport cython
from libc.stdint cimport int32_t, int64_t
from libc.string cimport memcpy

from kubesim._core.batch.in_order cimport (
    IN_CHOICE, OVER, SCANNING, TRYING_CHOICE, InOrderStrategy, can_preempt, confirms_rows, is_admitted, last_action, reset_pass, skips,
    start_action, where_to_start,
)
from kubesim._core.batch.jobs cimport WAITING, size_of, unit_count, unit_of
from kubesim._core.batch.memory cimport reallocate
from kubesim._core.batch.nodes.node_model cimport NO_DETAIL, Detail
from kubesim._core.batch.nodes.node_resources cimport (
    ANYWHERE, NOWHERE, ON_ROWS, NodeResources, UnitRequest, has_topology, holds, is_unequal,
)
from kubesim._core.batch.nodes.partitions cimport Partition
from kubesim._core.batch.orders.order cimport Order
from kubesim._core.batch.reservations.forecast cimport Forecast, length_of, trace_time
from kubesim._core.batch.reservations.gains cimport Gain, GainLog, Mover
from kubesim._core.batch.reservations.quota_timeline cimport account_of
from kubesim._core.batch.reservations.reservations cimport UNBOOKED, KeptReservations, Reservation, booking_at
from kubesim._core.batch.reservations.timeline cimport Timeline
from kubesim._core.batch.strategy cimport Action, is_refused
from kubesim._core.replay.position cimport ENDLESS

import numpy as np

include "start_bounds.pxi"
include "rebooking.pxi"
include "equal_units.pxi"
include "overtakers.pxi"


@cython.final
cdef class ConservativeStrategy(InOrderStrategy):
    """Starts the units whose reserved start has come, or that delay no reservation, and books the others.

    Args:
        kept: The reservations.
        order: The waiting jobs. Its filter has the quota, if there is one.
    """

    cdef KeptReservations kept
    cdef Timeline timeline
    cdef Rebooking rebooking
    cdef bint needs_round            # the next decision is a round
    cdef bint is_upset               # a Pod runs where or when it was not expected to, so the next decision drops all reservations
    cdef int64_t[::1] since_ns_P     # when each unit got its present state, and so began to wait or to run
    cdef Py_ssize_t started_unit     # the last that has started as planned, or -1
    cdef int64_t first_ns            # no reservation begins before this

    # The current pass:
    cdef Py_ssize_t cursor           # the position of the next reservation
    cdef bint may_borrow             # this is the second traversal
    cdef int64_t gains_before        # ``GainLog.count`` when the pass began

    def __init__(self, KeptReservations kept not None, Order order not None):
        shape_J = np.asarray(kept.shape_J)
        InOrderStrategy.__init__(self, kept.forecast.fit, order, lambda: shape_J, False, None)
        self.keeps_reservations = True
        self.kept = kept
        self.forecast = kept.forecast
        self.forecast.moved_ends = []
        self.timeline = kept.timeline
        self.rebooking = Rebooking(kept)
        self.since_ns_P = np.zeros(self.jobs.state_P.shape[0], np.int64)

    cdef int unit_changed(self, Py_ssize_t unit) except -1:
        self.since_ns_P[unit] = trace_time(self.forecast)
        self.kept.unit_changed(unit)
        return InOrderStrategy.unit_changed(self, unit)

    cdef int pod_added(self, Py_ssize_t pod, int64_t now_ns) except -1:
        self.forecast.add_pod(pod, now_ns)
        if unit_of(self.jobs, pod) != self.started_unit or now_ns != self.timeline.now_ns or self.takes_reserved_gpu(pod):
            self.is_upset = True
        return 0

    cdef int pod_leaving(self, Py_ssize_t pod) except -1:
        cdef int64_t now_ns = trace_time(self.forecast)
        self.needs_round = True
        self.started_unit = -1
        # The last pass has expected an overdue Pod to end a nanosecond later. That is still to come if the pass was in this instant.
        cdef int64_t expected_ns = max(self.timeline.end_ns_P[pod], self.timeline.now_ns + 1)
        if expected_ns > now_ns:
            self.kept.gains.add(Gain(self.resources.row_P[pod], now_ns, expected_ns))
        return self.timeline.remove_pod(pod)

    cdef int begin(self, int64_t now_ns) except -1:
        cdef Py_ssize_t job
        if self.fit.checks:
            self.rebooking.has_refused = any([self.jobs.queued_J[job] for job in self.fit.model.present.refused])
            self.needs_round |= self.rebooking.has_refused
        self.order.begin(now_ns)
        return self.begin_pass(now_ns, drops_all=self.is_upset)

    cdef Detail reserved_detail(self) noexcept:
        cdef bint will_drop_all = self.kept.nodes_version != self.resources.nodes_version
        return NO_DETAIL if will_drop_all or self.kept.first_booked() == NULL else self.kept.detail

    cdef tuple first_reservation(self):
        cdef Reservation *first = self.kept.first_booked()
        return None if first == NULL else (first.unit, first.start_ns, self.kept.rows_of(first))

    cdef int rank_again(self, int64_t now_ns) except -1:
        if not self.order.rank_again(now_ns):  # the pass continues as in a fixed order, and keeps its time
            return 0
        return self.begin_pass(now_ns, drops_all=False)  # ``is_upset`` counts from the next decision on

    cdef int begin_pass(self, int64_t now_ns, bint drops_all) except -1:
        reset_pass(self, now_ns)
        self.kept.follow_nodes()
        self.follow_speeds()
        if drops_all:
            self.is_upset = False
            self.kept.drop_from(0)
        self.needs_round |= self.kept.follow_queue(self.order)
        if self.first_ns < now_ns:
            self.drop_from_first_missed()
        return self.choose(-1)

    cdef int choose(self, Py_ssize_t job) except -1:
        InOrderStrategy.choose(self, job)
        if job >= 0:
            self.kept.put_first(job)
        self.kept.round += self.needs_round
        self.needs_round = False
        self.go_to_front()
        return 0

    cdef Action next_action(self) except *:
        cdef Reservation *reservation
        cdef Py_ssize_t unit
        cdef int verdict
        self.rebooking.bounds.clear()
        if self.follow_speeds() or (self.first_blocked >= 0 and self.must_preempt(self.first_blocked)):  # a start may have taken its room
            self.go_to_front()
        while self.phase != OVER and (reservation := self.next_reservation()) != NULL:
            unit = reservation.unit
            if self.phase != SCANNING and self.jobs.job_P[unit] != self.job:  # the chosen job has no further unit
                break
            self.job = self.jobs.job_P[unit]
            verdict = self.take_turn(reservation)
            if verdict != NOWHERE:
                self.kept.remove(self.cursor)
                if unit == self.forecast.trial_unit:  # the traversal for borrowers has started it
                    self.forecast.trial_start_ns = ENDLESS
                self.started_unit = unit if self.phase != OVER else -1
                self.phase = IN_CHOICE if self.phase == TRYING_CHOICE else self.phase
                return start_action(unit, verdict)
            self.first_ns = min(self.first_ns, reservation.start_ns)
            if self.phase == IN_CHOICE:
                break
            self.phase = SCANNING
            self.cursor += 1
        return last_action(self)

    # ---- the pass ------------------------------------------------------------------------------------------------------------

    cdef inline void go_to_front(self) noexcept:
        self.cursor = 0
        self.may_borrow = False
        self.first_blocked = -1
        self.first_skipped = -1
        self.forecast.trial_start_ns = ENDLESS
        self.gains_before = self.kept.gains.count

    cdef Reservation *next_reservation(self) noexcept:
        """Advance to the next reservation that needs its turn, and return it; or NULL."""
        cdef KeptReservations kept = self.kept
        cdef Reservation *reservation
        cdef int64_t now_ns = self.timeline.now_ns
        cdef bint borrows = self.quota is not None and self.quota.borrowing
        while True:
            while self.cursor < kept.count:
                reservation = &kept.items[self.cursor]
                if not borrows or self.may_borrow or self.phase != SCANNING or self.quota.admits(self.jobs.job_P[reservation.unit], False):
                    if self.first_blocked < 0 or reservation.start_ns <= now_ns or reservation.round != kept.round:
                        return reservation
                self.cursor += 1
            if borrows and not self.may_borrow:
                self.cursor = 0
                self.may_borrow = True
            elif self.jobs.ending_count or kept.gains.count == self.gains_before:
                return NULL
            else:  # no end will begin the round in which the earlier reservations could use the gains
                kept.round += 1
                self.go_to_front()

    cdef int take_turn(self, Reservation *reservation) except -1:
        """Return where a unit starts now; its reservation is then not held. Or return NOWHERE, and see that it has a reservation."""
        cdef Py_ssize_t unit = reservation.unit
        cdef int verdict = NOWHERE
        if reservation.start_ns == self.timeline.now_ns:
            verdict = self.start_due(reservation)
        if verdict == NOWHERE and self.first_blocked < 0:
            verdict = self.start_before_lower(reservation)
        if verdict == NOWHERE and self.rebooking.may_move(reservation):
            verdict = self.move(reservation)
        if verdict != NOWHERE or self.first_blocked >= 0:
            return verdict
        if self.must_preempt(unit):
            self.kept.drop_from(self.cursor)
            self.phase = OVER  # the next decision follows when the preempted Pods have ended
            return ANYWHERE
        cdef bint has_quota = self.quota is None or self.quota.admits(self.job, self.quota.borrowing)
        if has_quota and not (reservation.start_ns == ENDLESS and skips(self, unit)):
            self.first_blocked = unit
        return NOWHERE

    cdef inline bint must_preempt(self, Py_ssize_t unit) except -1:
        """Return whether a unit lacks room that it would get by evicting Pods of lower priority."""
        if not self.has_preemption or not can_preempt(self, self.jobs.job_P[unit], unit) or self.fit.can_place(unit):
            return False
        return not would_wait_anyway(self.kept, unit, self.since_ns_P)

    cdef int start_before_lower(self, Reservation *reservation) except -1:
        """Return where the first unit starts now, if need be in the room that is reserved for units of lower priority; or NOWHERE."""
        if self.kept.priority_at(self.kept.count - 1) >= self.kept.priority_at(self.cursor):
            return NOWHERE
        if not is_admitted(self, self.job, reservation.unit) or not self.fit.can_place(reservation.unit):
            return NOWHERE
        self.kept.hold(reservation, sign=-1)
        cdef int verdict = self.start_anywhere(reservation)
        if verdict != NOWHERE:
            return verdict
        cdef Py_ssize_t first_lower = self.kept.count - 1
        while self.kept.priority_at(first_lower - 1) < self.kept.priority_at(self.cursor):
            first_lower -= 1
        self.kept.hold_from(first_lower, sign=-1)
        verdict = self.start_anywhere(reservation)
        self.kept.hold_from(first_lower, sign=1)
        if verdict == NOWHERE:
            self.kept.hold(reservation, sign=1)
        else:
            self.kept.drop_from(first_lower)
        return verdict

    cdef int start_due(self, Reservation *reservation) except -1:
        """Return where a unit starts at its reserved time. If it cannot, drop the reservations from its own on, and return NOWHERE."""
        self.kept.hold(reservation, sign=-1)
        cdef int verdict = self.start_as_reserved(reservation)
        if verdict == NOWHERE and self.rebooking.has_refused:  # a trial may have ruled out only these nodes
            verdict = self.start_anywhere(reservation)
        if verdict == NOWHERE:
            self.kept.hold(reservation, sign=1)
            self.kept.drop_from(self.cursor)
            self.rebooking.bounds.clear()
        return verdict

    cdef int move(self, Reservation *reservation) except -1:
        """Return where a unit starts now, ahead of any reservation that it has. Or book its earliest start, and return NOWHERE."""
        cdef int verdict = NOWHERE
        self.kept.hold(reservation, sign=-1)
        if self.rebooking.from_ns <= self.timeline.now_ns:
            verdict = self.start_anywhere(reservation)
        if verdict != NOWHERE:
            return verdict
        cdef bint may_lead = self.phase == SCANNING and not self.rebooking.has_refused
        cdef Py_ssize_t follower_count = count_followers(self.kept, self.cursor) if may_lead else 0
        self.rebooking.book(reservation, self.cursor)
        if follower_count:
            move_followers(self.kept, reservation, follower_count)
        # The unit may have all it needs, except that the scheduler would choose a GPU that is reserved.
        if reservation.start_ns == self.timeline.now_ns + 1 and self.resources.request_like(reservation.unit, reservation.unit).gpu_milli:
            self.kept.hold(reservation, sign=-1)
            verdict = self.start_as_reserved(reservation)
            if verdict == NOWHERE:
                self.kept.hold(reservation, sign=1)
        return verdict

    cdef int start_anywhere(self, Reservation *reservation) except -1:
        """Return where a unit whose reservation is not held can start without delaying another."""
        self.blocked_shapes.clear()  # they hold only while less and less is free
        cdef int verdict = where_to_start(self, reservation.unit)
        if verdict != NOWHERE:
            self.kept.give_up(reservation)
        return verdict

    cdef int start_as_reserved(self, Reservation *reservation) except -1:
        """Return the verdict that starts a unit on the nodes of its reservation, which is not held; or NOWHERE if it cannot."""
        cdef Py_ssize_t unit = reservation.unit
        if not (is_admitted(self, self.job, unit) and self.kept.has_room_now(reservation) and self.forecast.leaves_quota(unit)):
            return NOWHERE
        if not self.resources.has_one_node or self.rebooking.has_refused:
            self.rows = self.kept.rows_of(reservation)
        if self.rebooking.has_refused and not confirms_rows(self, unit):
            return NOWHERE
        self.gpus = self.kept.settle_gpus(reservation)
        if reservation.start_ns != self.timeline.now_ns:
            self.kept.give_up(reservation)
        return ANYWHERE if self.resources.has_one_node else ON_ROWS

    # ---- what invalidates reservations ---------------------------------------------------------------------------------------

    cdef bint follow_speeds(self) except -1:
        """Follow the expected ends that speeds have changed. If a job now outlasts its estimate, drop all, and return True."""
        cdef bint is_any_later = False
        cdef Py_ssize_t pod
        cdef int64_t old_ns
        if not self.jobs.progress.varies:
            return False
        self.forecast.follow_speeds()
        for pod, old_ns in self.forecast.moved_ends:
            if self.timeline.end_ns_P[pod] > old_ns:
                is_any_later = True
            else:
                self.kept.gains.add(Gain(self.resources.row_P[pod], self.timeline.end_ns_P[pod], old_ns))
                self.needs_round = True
        self.forecast.moved_ends.clear()
        if is_any_later:
            self.kept.drop_from(0)
        return is_any_later

    cdef bint takes_reserved_gpu(self, Py_ssize_t pod) except -1:
        """Return whether a plugin of the user's has given a new Pod another GPU than the queue foresaw, and one that is reserved."""
        cdef Py_ssize_t device
        if self.resources.hides_gpus or pod not in self.resources.devices:
            return False
        cdef const int64_t *room_C = self.timeline.min_free_until(self.resources.row_P[pod], self.timeline.end_ns_P[pod])
        for device in self.resources.devices[pod]:
            if room_C[self.resources.resource_count + device] < 0:
                return True
        return False

    cdef int drop_from_first_missed(self) except -1:
        """Drop the reservations from the first one on whose start has passed, and bring ``first_ns`` up to date."""
        cdef Py_ssize_t position
        cdef int64_t start_ns
        self.first_ns = ENDLESS
        for position in range(self.kept.count):
            start_ns = self.kept.items[position].start_ns
            if UNBOOKED < start_ns < self.timeline.now_ns:
                return self.kept.drop_from(position)
            if start_ns != UNBOOKED:
                self.first_ns = min(self.first_ns, start_ns)
        return 0
