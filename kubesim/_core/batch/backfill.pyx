"""Backfilling for the batch queue of a trace replay: let later jobs start early if they do not delay the jobs that wait before them.

A *unit* is what starts at once: a gang, or one Pod of any other job. A unit that does not fit now is *blocked*, and gets a *reservation*:
the resources that it needs, from the earliest time at which they will be free. Reservations last for one *decision*, which is one pass over
the queue.

A later unit starts only if it delays no reservation. For example, with 2 CPUs free and the whole node reserved in an hour, a job of 2 CPUs
may start if it takes 30 minutes, but not if it takes two hours. *EASY* backfilling gives a reservation only to the first blocked unit, and
*conservative* backfilling to each. A reservation is computed (*booked*) only when a later unit would otherwise start, and
the two compete for nodes: their *partitions*, the nodes that they may use, overlap directly or through others.

The Pods of a gang may differ in size. A ``lower`` request treats them all as its smallest Pod, and an ``upper`` one as its largest. Where
amounts alone cannot tell whether a unit fits, a *trial* (a dry run of the scheduler) decides.

The suffix of an array's name gives its length: J jobs, P Pods, N nodes. ENDLESS is the time "never".
"""

cimport cython

from kubesim._core.batch.jobs cimport size_of, unit_of
from kubesim._core.batch.node_resources cimport ANYWHERE, NOWHERE, partition_of
from kubesim._core.batch.strategy cimport TRIAL_ALWAYS
from kubesim._core.replay.position cimport ENDLESS

import numpy as np


@cython.final
cdef class Reservations:
    """The reservations of one decision. They are booked in ``timeline``, which also has the expected ends of the running Pods.

    ``units`` are the blocked units that get a reservation, and ``booked_count`` of them are booked. Some reservations can be
    checked only by a trial, as with Pod affinity. ``trial_start_ns`` is the start of such a reservation, or ENDLESS. A unit that would
    still run then needs a *joint trial*, a dry run that places both units.
    """

    def __init__(self, FitTest fit not None, Timeline timeline not None, bint is_conservative):
        self.fit = fit
        self.resources = fit.resources
        self.jobs = fit.resources.jobs
        self.timeline = timeline
        if self.resources.takes_shortcuts:
            self.search = TimelineSearch(timeline)
            if self.jobs.progress.varies:
                self.jobs.progress.retimed_units = set()
        self.is_conservative = is_conservative
        self.units = []
        self.next_positions = np.zeros(self.resources.partitions.count, np.int64)

    cdef int clear(self, int64_t now_ns) except -1:
        """Begin a decision without reservations. ``now_ns`` is on the trace's clock, which ``origin_ns`` relates to the kernel's."""
        self.origin_ns = self.jobs.progress.kernel.now_ns - now_ns
        self.units.clear()
        self.booked_count = 0
        self.next_positions[:] = 0
        self.trial_start_ns = ENDLESS
        return self.timeline.clear(now_ns)

    cdef int add_pod(self, Py_ssize_t pod, int64_t now_ns) except -1:
        """Expect the end of a Pod that has just got its node."""
        cdef int64_t end_ns = now_ns + self.jobs.estimate_ns_P[unit_of(self.jobs, pod)]
        return self.timeline.add_pod(pod, min(end_ns, ENDLESS))

    cdef int follow_speeds(self) except -1:
        """Update the expected ends of the running Pods, since their speeds may have changed."""
        if not self.jobs.progress.varies:  # every job ends when it was expected to
            return 0
        cdef Py_ssize_t position, pod, unit
        cdef set retimed_units = self.jobs.progress.retimed_units
        if retimed_units is None:  # without shortcuts
            for position in range(self.resources.placed_count):
                follow_speed(self, self.resources.placed[position])
        elif retimed_units:
            for unit in retimed_units:
                for pod in range(unit, unit + size_of(self.jobs, unit)):
                    if self.resources.row_P[pod] >= 0:
                        follow_speed(self, pod)
            retimed_units.clear()
        return 0

    cdef bint add(self, Py_ssize_t unit) except -1:
        """Note a blocked unit, and return whether any unit has a reservation.

        A unit that would not fit even on empty nodes never gets the first reservation. That is the only one with EASY, and the only one
        that may use a trial.
        """
        cdef bint gets_reservation = self.is_conservative if self.units else self.resources.fits_empty(unit)
        if gets_reservation:
            self.units.append(unit)
        return len(self.units) > 0

    cdef int fits_around(self, Py_ssize_t unit, const UnitRequest *lower, int64_t *limit_N) except -1:
        """Return where a unit that fits now can run without delaying a reservation: NOWHERE, ANYWHERE, or WITHIN_LIMITS of ``limit_N``."""
        if not self.units:
            return ANYWHERE
        cdef UnitRequest upper = self.resources.request_like(unit, pod=unit)
        cdef int64_t estimate_ns = self.jobs.estimate_ns_P[unit]
        cdef int verdict = verdict_so_far(self, lower, &upper, estimate_ns, limit_N) if self.booked_count else ANYWHERE
        # Book the outstanding reservations one by one. Each can only take room away, so the rest can wait once the unit is ruled out.
        cdef Py_ssize_t blocked, component = component_of(self, unit)
        while verdict != NOWHERE and self.next_positions[component] < len(self.units):
            blocked = self.units[self.next_positions[component]]
            self.next_positions[component] += 1
            if component_of(self, blocked) == component:
                reserve(self, blocked)
                self.booked_count += 1
                verdict = verdict_so_far(self, lower, &upper, estimate_ns, limit_N)
        if verdict == NOWHERE or self.search is None or not self.booked_count:
            return verdict
        if self.needs_joint_trial(unit):  # that trial reads the limits whatever the verdict
            return self.timeline.fits_around(lower, &upper, estimate_ns, limit_N)
        return self.search.set_limits(lower, &upper, estimate_ns, limit_N)

    cdef bint needs_joint_trial(self, Py_ssize_t unit) noexcept:
        """Return whether a unit would still run at the start of a reservation that only a trial can check."""
        return self.trial_start_ns != ENDLESS and self.timeline.now_ns + self.jobs.estimate_ns_P[unit] > self.trial_start_ns

    cdef bint passes_joint_trial(self, Py_ssize_t unit, limit_N) except -1:
        """Return whether the scheduler can place a unit now, and the first blocked one later. Set ``limit_N`` to the nodes that it used."""
        ended_pods = [pod for end_ns, pod in self.timeline.ends() if end_ns <= self.trial_start_ns]
        return self.fit.trials.fits_without_delaying(unit, limit_N, self.units[0], ended_pods)


cdef inline int follow_speed(Reservations self, Py_ssize_t pod) except -1:
    """Update the expected end of a Pod that has a node, if it works and has no time limit."""
    cdef Py_ssize_t unit = unit_of(self.jobs, pod)
    cdef int64_t now_ns = self.jobs.progress.kernel.now_ns - self.origin_ns
    if self.jobs.limit_ns_J[self.jobs.job_P[pod]] < 0 and self.jobs.progress.is_working(unit):
        self.timeline.move_end(pod, min(now_ns + self.jobs.progress.time_left_ns(unit), ENDLESS))
    return 0


cdef inline int verdict_so_far(
    Reservations self, const UnitRequest *lower, const UnitRequest *upper, int64_t length_ns, int64_t *limit_N
) noexcept:
    """Return the verdict of the bookings so far. With shortcuts it is never WITHIN_LIMITS, since the limits can wait for the last one."""
    if self.search is None:
        return self.timeline.fits_around(lower, upper, length_ns, limit_N)
    return ANYWHERE if self.search.has_room(lower, upper, length_ns) else NOWHERE


cdef inline Py_ssize_t component_of(Reservations self, Py_ssize_t unit) except -1:
    """Return a number that is equal for two units if the start of one can change the reservation of the other."""
    cdef Py_ssize_t first_blocked = self.units[0]
    # A trial sees the Pods on all nodes, and so may a function that sets the speeds.
    if self.fit.needs_trial_J[self.jobs.job_P[first_blocked]] or self.jobs.progress.varies:
        return 0
    return self.resources.partitions.items[partition_of(self.resources, self.jobs.job_P[unit])].component


cdef int reserve(Reservations self, Py_ssize_t unit) except -1:
    """Book a reservation for a blocked unit, unless it will never fit."""
    cdef int64_t length_ns = self.jobs.estimate_ns_P[unit]
    cdef UnitRequest upper = self.resources.upper_request(unit)
    # A trial knows the running Pods, but not the earlier reservations. So only the first blocked unit may use one.
    if self.fit.needs_trial_J[self.jobs.job_P[unit]] and unit == self.units[0]:
        return reserve_uncertain(self, unit, &upper, length_ns)
    if self.search is not None and (upper.count == 1 or self.resources.row_count == 1):
        return self.search.reserve(&upper, length_ns)
    cdef int64_t start_ns = self.timeline.earliest(&upper, length_ns)
    return 0 if start_ns == ENDLESS else self.timeline.reserve(&upper, start_ns, length_ns)


cdef int reserve_uncertain(Reservations self, Py_ssize_t unit, const UnitRequest *upper, int64_t length_ns) except -1:
    """Book a unit for which amounts may not be conclusive: a gang of unequal Pods, or a job for which more than amounts can matter."""
    cdef UnitRequest lower = self.resources.minimum_request(unit)
    cdef int64_t lower_bound_ns = self.timeline.earliest(&lower, length_ns)  # the unit cannot start before this
    if lower_bound_ns == ENDLESS:
        return 0
    if self.fit.needs_trial_J[self.jobs.job_P[unit]] == TRIAL_ALWAYS:
        self.trial_start_ns = reserve_by_trial(self, unit, lower_bound_ns, length_ns)
        return 0
    # A gang of unequal Pods needs no trial if its upper request fits just as early. That proves nothing if ``upper_request`` has fallen
    # back to the lower request, in which case both point to the same amounts.
    if upper.amounts != lower.amounts and self.timeline.earliest(upper, length_ns) == lower_bound_ns:
        return self.timeline.reserve(upper, lower_bound_ns, length_ns)
    reserve_by_trial(self, unit, lower_bound_ns, length_ns)
    return 0


cdef int64_t reserve_by_trial(Reservations self, Py_ssize_t unit, int64_t lower_bound_ns, int64_t length_ns) except -1:
    """Let a trial find a unit's start and the node of each of its Pods, and book exactly those. Return the start."""
    cdef Py_ssize_t pod
    cdef int64_t start_ns
    cdef UnitRequest request
    start_ns, rows = self.fit.trials.earliest(unit, lower_bound_ns, self.timeline.ends())
    for pod, row in enumerate(rows, unit):  # a unit's Pods are consecutive; ``rows`` is empty if it never fits
        request = self.resources.request_like(unit, pod)
        if row < self.resources.row_count:  # the scheduler may know a node that the queue has yet to read
            self.timeline.book(row, &request, pod_count=1, start_ns=start_ns, length_ns=length_ns)
    return start_ns
