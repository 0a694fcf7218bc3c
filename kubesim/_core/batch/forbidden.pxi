# Track the units that the queue has given up, and that the scheduler must not place. dispatcher.pyx includes this file.
#
# A queue that suspends forbids the scheduler to place such a unit, or to preempt for it. Otherwise each would undo what the other has done.
# So does a queue with quotas, which the scheduler does not know. The queue starts such a unit itself, once there is room.
#
# A *change* is an event that the queue has not caused: a job arrives, a Pod ends other than by suspension, or the nodes change.


@cython.final
cdef class ForbiddenUnits:
    cdef JobFeed player
    cdef Strategy strategy
    cdef dict units            # each forbidden unit -> ``change_count`` when it was given up
    cdef int64_t change_count
    cdef int64_t end_seen_ns   # when the scheduler sees the last end of a Pod that was a change

    def __init__(self, JobFeed player not None, Strategy strategy not None):
        self.player = player
        self.strategy = strategy
        self.units = {}

    cdef inline bint has(self, Py_ssize_t unit) except -1:
        return len(self.units) > 0 and unit in self.units

    cdef int forbid(self, Py_ssize_t unit, int64_t now_ns) except -1:
        # A plugin's trial asks the scheduler, so an end that the scheduler has yet to see counts as a later change.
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
        """Return the units that fit now, if there was a change since they were given up.

        Giving a unit up leads to another decision. Without that condition, ranks that depend on what runs could make these go on for ever.
        """
        cdef list units = []
        for unit, change_count in self.units.items():
            if change_count != self.change_count and self.strategy.fit.fits_now(unit):
                units.append(unit)
        return units
