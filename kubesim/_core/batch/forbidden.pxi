# Track the units that the queue has given up, and that the scheduler must not place. dispatcher.pyx includes this file.
#
# Such a unit has pending Pods. The scheduler knows neither the queue's order nor the quotas, and would keep undoing the work of a queue
# that suspends. So it may neither place those Pods nor preempt for them, and the queue takes the unit back once it has a chance.
#
# ``change_count`` counts the events that the queue has not caused: a job arrives, a Pod ends other than by suspension, or the nodes change.
# A unit is a gang, or one Pod of any other job.


@cython.final
cdef class ForbiddenUnits:
    cdef JobFeed player
    cdef Strategy strategy
    cdef FinalRoom final       # None for an allocator
    cdef dict units            # each forbidden unit -> ``change_count`` when it was given up
    cdef set kept_out          # those to which endless Pods leave no chance
    cdef int64_t gain_version  # that of ``final`` when they were last tested
    cdef int64_t change_count
    cdef int64_t end_seen_ns   # when the scheduler sees the latest end of a Pod, not counting suspensions

    def __init__(self, JobFeed player not None, Strategy strategy not None):
        self.player = player
        self.strategy = strategy
        self.final = strategy.fit.final
        self.units = {}
        self.kept_out = set()

    cdef inline bint has(self, Py_ssize_t unit) except -1:
        return len(self.units) > 0 and unit in self.units

    cdef int forbid(self, Py_ssize_t unit, int64_t now_ns) except -1:
        # Whether a unit fits may depend on a dry run of the scheduler. So an end that the scheduler has not seen yet must count as a change
        # after this call, for which the unit records a lower count.
        cdef bint has_unseen_end = now_ns < self.end_seen_ns
        self.units[unit] = self.change_count - has_unseen_end
        if self.strategy.suspends:
            self.strategy.keep_in_order(unit)
        elif self.is_present(unit) and not self.final.leaves_chance(unit):
            self.kept_out.add(unit)
        self.player.forbid_placement(unit)
        return 0

    cdef int allow(self, Py_ssize_t unit) except -1:
        self.forget(unit)
        self.player.allow_placement(unit)
        return 0

    cdef int forget(self, Py_ssize_t unit) except -1:
        del self.units[unit]
        self.kept_out.discard(unit)
        return 0

    cdef list fitting(self):
        """Return the units that were kept out and now have a chance, and the others that fit now.

        Those that were given up since the last change are left out. Giving a unit up leads to another decision. If that could take the unit
        back, and the ranks depend on which jobs run, the decisions might never end.
        """
        cdef Py_ssize_t unit
        cdef list units = []
        if len(self.units) > len(self.kept_out):
            for unit, change_count in self.units.items():
                if change_count == self.change_count or unit in self.kept_out or self.strategy.jobs.state_P[unit] == WAITING:
                    continue
                if self.is_present(unit) and self.strategy.fit.fits_now(unit):
                    units.append(unit)
        if self.kept_out and self.gain_version != gain_version(self.final):
            self.gain_version = gain_version(self.final)
            returning = [unit for unit in sorted(self.kept_out) if not self.final.is_hopeless(unit)]
            self.kept_out.difference_update(returning)
            units += returning
        return units

    cdef inline bint is_present(self, Py_ssize_t unit) noexcept:
        """Return whether the model of the nodes allows for a unit. It does not for one that the filters leave too few nodes."""
        return self.strategy.fit.model is None or is_present(self.strategy.fit.model, self.strategy.jobs.job_P[unit])
