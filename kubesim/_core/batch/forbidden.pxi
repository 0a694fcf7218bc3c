# Track the units that the queue has given up, and that the scheduler must not place. dispatcher.pyx includes this file.
#
# Such a unit has pending Pods. Two kinds of queue forbid the scheduler to place those or to preempt for them, and start the unit themselves
# once there is room: a queue that suspends, since it and the scheduler would keep undoing each other's work, and a queue with quotas, since
# the scheduler does not know the quotas.
#
# A *change* is an event that the queue has not caused: a job arrives, a Pod ends other than by suspension, or the nodes change.


@cython.final
cdef class ForbiddenUnits:
    cdef JobFeed player
    cdef Strategy strategy
    cdef dict units            # each forbidden unit -> ``change_count`` when it was given up
    cdef int64_t change_count
    cdef int64_t end_seen_ns   # when the scheduler sees the latest end of a Pod, not counting suspensions

    def __init__(self, JobFeed player not None, Strategy strategy not None):
        self.player = player
        self.strategy = strategy
        self.units = {}

    cdef inline bint has(self, Py_ssize_t unit) except -1:
        return len(self.units) > 0 and unit in self.units

    cdef int forbid(self, Py_ssize_t unit, int64_t now_ns) except -1:
        # Whether a unit fits may depend on a dry run of the scheduler. So an end that the scheduler has not seen yet must count as a change
        # after this call, for which the unit records a lower count.
        cdef bint has_unseen_end = now_ns < self.end_seen_ns
        self.units[unit] = self.change_count - has_unseen_end
        if self.strategy.suspends:
            self.strategy.keep_in_order(unit)
        self.player.forbid_placement(unit)
        return 0

    cdef int allow(self, Py_ssize_t unit) except -1:
        del self.units[unit]
        self.player.allow_placement(unit)
        return 0

    cdef list fitting(self):
        """Return the forbidden units that fit now, except those that were given up since the last change.

        Giving a unit up leads to another decision. If that could take the unit back, and the ranks depend on which jobs run, the decisions
        might never end.
        """
        cdef list units = []
        for unit, change_count in self.units.items():
            if change_count != self.change_count and self.strategy.fit.fits_now(unit):
                units.append(unit)
        return units
