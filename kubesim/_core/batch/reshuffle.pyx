"""One decision of a queue that suspends: running and waiting units share one order, and each gets room unless earlier ones need it.

The whole decision is planned before anything is suspended. A running unit stays if the earlier units have left it its nodes. A waiting
unit takes free room, and else that of the last running units. If the scheduler then does otherwise than planned, the rest is planned again.

Dimension key: N nodes, C columns of a level, P Pods.
"""

cimport cython
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.jobs cimport RUNNING, SUBMITTED, WAITING
from kubesim._core.batch.order cimport Order
from kubesim._core.batch.quota cimport Quota
from kubesim._core.batch.room cimport Need, Room
from kubesim._core.batch.strategy cimport FINISHED, SUSPEND, TRIAL_ALWAYS, Strategy

import numpy as np


@cython.final
cdef class Reshuffle(Strategy):
    """The order has the running jobs too. ``quota`` is charged anew in each plan, and may be None."""

    cdef Quota quota
    cdef int64_t[::1] ranked           # the units of this decision, in order
    cdef Py_ssize_t ranked_count
    cdef int64_t[::1] decided_P        # ``room.round`` for a unit that the plan has dealt with
    cdef int64_t[:, ::1] unclaimed_NC  # what the units that were dealt with have left
    cdef int64_t[:, ::1] free_NC       # the same, less the other running units; negative where one of them will lose its room
    cdef list starts                   # (unit, a row for each Pod), last first
    cdef set refused                   # units that the scheduler has refused in this decision
    cdef bint needs_plan, has_started

    def __init__(self, Room room, Order order, trials, needs_trial_J, bint blocking, Quota quota):
        Strategy.__init__(self, room, order, trials, needs_trial_J, blocking)
        self.quota = quota
        self.ranked, self.decided_P = np.zeros((2, room.row_P.shape[0]), np.int64)
        self.unclaimed_NC = self.free_NC = np.zeros((0, 0), np.int64)
        self.starts = []
        self.refused = set()

    cdef int begin(self, int64_t now_ns) except -1:
        cdef Py_ssize_t job, unit, first
        self.order.begin(now_ns)
        self.ranked_count = 0
        while (job := self.order.take()) >= 0:
            first = self.jobs.first_pod_J[job]
            for unit in range(first, first + (1 if self.jobs.gang_J[job] else self.jobs.size_J[job])):
                self.ranked[self.ranked_count] = unit
                self.ranked_count += 1
        self.refused.clear()
        self.needs_plan = True
        return 0

    cdef Py_ssize_t next_start(self) except -3:
        cdef Py_ssize_t unit
        while True:
            if self.needs_plan:
                self.plan()
                if self.victims:
                    return SUSPEND
            if not self.starts:
                return FINISHED
            unit, rows = self.starts.pop()
            if self.jobs.state_P[unit] == WAITING and self.fits_now(unit):
                self.has_started = True
                self.set_limits(rows)
                return unit
            if not self.has_started:
                self.refused.add(unit)
            self.needs_plan = True

    cdef int set_limits(self, list rows) except -1:
        """The scheduler chooses the nodes, unless the plan has suspended others to make room on certain ones."""
        cdef Py_ssize_t row
        self.is_limited = len(self.victims) > 0 and self.room.row_count > 1
        if self.is_limited:
            self.room.limits[:] = 0
            for row in rows:
                self.room.limits[row] += 1
        return 0

    # ---- the plan ------------------------------------------------------------------------------------------------------------

    cdef int plan(self) except -1:
        cdef Py_ssize_t place, unit
        self.reset()
        self.deal(False)
        if self.quota is not None and self.quota.borrowing:
            self.deal(True)
        for place in range(self.ranked_count if self.quota is not None else 0):
            unit = self.ranked[place]
            if self.is_open(unit) and self.jobs.state_P[unit] == RUNNING:  # earlier jobs have taken its quota
                self.victims.append(unit)
        self.starts.reverse()
        return 0

    cdef int reset(self) except -1:
        cdef Room room = self.room
        if self.free_NC.shape[0] != room.row_count or self.free_NC.shape[1] != room.width:
            self.unclaimed_NC, self.free_NC = np.empty((2, room.row_count, room.width), np.int64)
        self.unclaimed_NC[:, :] = room.size_NC
        self.free_NC[:, :] = room.free_NC
        room.round += 1
        if self.quota is not None:
            self.quota.reset()
        self.victims.clear()
        self.starts.clear()
        self.first_held = -1
        self.needs_plan = self.has_started = False
        return 0

    cdef bint is_open(self, Py_ssize_t unit) noexcept:
        cdef int state = self.jobs.state_P[unit]
        return self.decided_P[unit] != self.room.round and (state == WAITING or state == RUNNING or state == SUBMITTED)

    cdef int deal(self, bint may_borrow) except -1:
        cdef Py_ssize_t place, unit, job
        for place in range(self.ranked_count):
            unit = self.ranked[place]
            job = self.jobs.job_P[unit]
            if not self.is_open(unit) or (self.quota is not None and not self.quota.admits(job, may_borrow)):
                continue
            self.decided_P[unit] = self.room.round
            if (self.jobs.state_P[unit] == RUNNING and self.keep(unit)) or self.place(unit):
                if self.quota is not None:
                    self.quota.set_charged(job, True)
            elif self.first_held < 0:
                self.first_held = unit
        return 0

    cdef bint keep(self, Py_ssize_t unit) except -1:
        """Let a running unit claim its room, or else make it a victim."""
        if self.move(unit, self.unclaimed_NC, -1):
            return True
        self.move(unit, self.unclaimed_NC, 1)
        self.move(unit, self.free_NC, 1)
        self.victims.append(unit)
        return False

    cdef bint move(self, Py_ssize_t unit, int64_t[:, ::1] level_NC, int sign) except -1:
        """Add a running unit to some levels, or subtract it. Returns whether all that it uses is still 0 or more."""
        cdef Py_ssize_t pod, column
        cdef const int64_t *used
        cdef int64_t *level
        cdef bint is_enough = True
        for pod in range(unit, unit + self.jobs.unit_size(self.jobs.job_P[unit])):
            if self.room.row_P[pod] >= 0:
                used, level = self.room.footprint(pod), &level_NC[self.room.row_P[pod], 0]
                for column in range(self.room.width):
                    level[column] += sign * used[column]
                    is_enough &= level[column] >= 0 or not used[column]
        return is_enough

    cdef bint place(self, Py_ssize_t unit) except -1:
        """Plan the start of a unit that waits, or that has just lost its nodes."""
        cdef Room room = self.room
        cdef Py_ssize_t job = self.jobs.job_P[unit]
        cdef const uint8_t[::1] allowed_N
        if self.jobs.state_P[unit] == SUBMITTED or (self.blocking and self.first_held >= 0) or room.was_refused(job):
            return False
        cdef Need need = room.ample(unit)
        if room.count(self.unclaimed_NC, &need) < need.count:
            room.refuse(job, 0)
            return False
        if self.needs_trial_J[job] == TRIAL_ALWAYS:
            allowed_N = self.trials.possible_rows(unit, room.row_count).view(np.uint8)
            need.allowed_N = &allowed_N[0]
        if unit in self.refused or room.count(self.unclaimed_NC, &need) < need.count:
            return False
        displaced = self.displace(&need)
        self.starts.append((unit, self.claim(&need)))
        for other in displaced:  # each learns at its own turn whether it has to go
            self.move(other, self.free_NC, -1)
        return True

    cdef list displace(self, const Need *need):
        """Free the room of the last running units until a need fits, and return them."""
        cdef Py_ssize_t unit, place = self.ranked_count
        cdef list displaced = []
        cdef bint fits = self.room.count(self.free_NC, need) >= need.count
        while not fits and place:
            place -= 1
            unit = self.ranked[place]
            if self.is_open(unit) and self.jobs.state_P[unit] == RUNNING:
                self.move(unit, self.free_NC, 1)
                displaced.append(unit)
                fits = self.has_opened(unit, need) and self.room.count(self.free_NC, need) >= need.count
        return displaced

    cdef bint has_opened(self, Py_ssize_t unit, const Need *need) noexcept:
        """Whether a node of a displaced unit can take a Pod; if none can, counting all nodes again is futile."""
        cdef Py_ssize_t pod, row
        for pod in range(unit, unit + self.jobs.unit_size(self.jobs.job_P[unit])):
            row = self.room.row_P[pod]
            if row >= 0 and self.room.copies(&self.free_NC[row, 0], need):
                return True
        return False

    cdef list claim(self, const Need *need):
        """Take room for the Pods on the first nodes that have it. Returns the row of each."""
        cdef Room room = self.room
        cdef Py_ssize_t row
        cdef list rows = []
        for row in range(room.row_count):
            while len(rows) < need.count and need.allowed_N[row] and room.copies(&self.free_NC[row, 0], need):
                room.take(&self.unclaimed_NC[row, 0], need, &self.free_NC[row, 0], False)
                room.take(&self.free_NC[row, 0], need, &self.free_NC[row, 0], False)
                rows.append(row)
        return rows
