"""Backfilling for the batch queue of a trace replay: let later jobs start early if they do not delay the jobs that wait before them.

A *unit* is what starts at once: a gang, or one Pod of any other job. A unit that does not fit now is *blocked*, and gets a *reservation*:
the resources that it needs, from the earliest time at which they will be free. Reservations last for one *decision*, which is one pass over
the queue.

A later unit starts only if it delays no reservation. For example, with 2 CPUs free and the whole node reserved in an hour, a job of 2 CPUs
may start if it takes 30 minutes, but not if it takes two hours. *EASY* backfilling gives a reservation only to the first blocked unit, and
*conservative* backfilling to each. A reservation is computed (*booked*) only when a later unit would otherwise start, and
the two compete for nodes: their *partitions*, the nodes that they may use, overlap directly or through others.

With quotas, a reservation also holds the unit's share of its owner's quota (quota_timeline.pyx).

The Pods of a gang may differ in size. A ``lower`` request treats them all as its smallest Pod, and an ``upper`` one as its largest. The
reservation of such a gang is packed Pod by Pod. Where more than amounts can matter, a *trial* (a dry run of the scheduler) decides.

The suffix of an array's name gives its length: J jobs, P Pods, N nodes. ENDLESS is the time "never".
"""

cimport cython

from kubesim._core.batch.jobs cimport size_of, unit_count, unit_of
from kubesim._core.batch.node_resources cimport ANYWHERE, NOWHERE, holds, is_unequal, partition_of
from kubesim._core.batch.quota cimport Quota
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

    def __init__(self, FitTest fit not None, Timeline timeline not None, Quota quota, bint is_conservative):
        self.fit = fit
        self.resources = fit.resources
        self.jobs = fit.resources.jobs
        self.timeline = timeline
        if quota is not None:
            self.quotas = QuotaTimeline(quota)
        if self.resources.takes_shortcuts:
            self.search = TimelineSearch(timeline)
            if self.jobs.progress.varies:
                self.jobs.progress.retimed_units = set()
        self.is_conservative = is_conservative
        self.units = []
        self.promised = []
        self.next_positions = np.zeros(self.resources.partitions.count, np.int64)

    cdef int clear(self, int64_t now_ns) except -1:
        """Begin a decision without reservations. ``now_ns`` is on the trace's clock, which ``origin_ns`` relates to the kernel's."""
        self.origin_ns = self.jobs.progress.kernel.now_ns - now_ns
        self.units.clear()
        self.booked_count = 0
        self.next_positions[:] = 0
        self.trial_start_ns = ENDLESS
        if self.quotas is not None:
            self.quotas.clear()
            self.promised.clear()
        return self.timeline.clear(now_ns)

    cdef int add_pod(self, Py_ssize_t pod, int64_t now_ns) except -1:
        """Expect the end of a Pod that has just got its node."""
        cdef int64_t end_ns = min(now_ns + self.jobs.estimate_ns_P[unit_of(self.jobs, pod)], ENDLESS)
        if self.quotas is not None:
            expect_release(self, pod, end_ns)
        return self.timeline.add_pod(pod, end_ns)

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

        A unit that will never fit, be it too large, refused by a filter or kept out by Pods without an end, does not get the first
        reservation. That is the only one with EASY, and the only one that may use a trial.
        """
        cdef bint gets_reservation = self.is_conservative if self.units else will_fit(self, unit)
        if gets_reservation:
            self.units.append(unit)
        return len(self.units) > 0

    cdef int fits_around(self, Py_ssize_t unit, const UnitRequest *lower, int64_t *limit_N) except -1:
        """Return where a unit that fits now can run without delaying a reservation: NOWHERE, ANYWHERE, or WITHIN_LIMITS of ``limit_N``.

        This is about the nodes. The verdict holds only if the unit afterwards ``leaves_quota``.
        """
        if not self.units:
            return ANYWHERE
        cdef UnitRequest upper = self.resources.request_like(unit, pod=unit)
        cdef int64_t estimate_ns = self.jobs.estimate_ns_P[unit]
        cdef int verdict = verdict_so_far(self, lower, &upper, estimate_ns, limit_N) if self.booked_count else ANYWHERE
        # Book the outstanding reservations one by one. Each can only take room away, so the rest can wait once the unit is ruled out.
        cdef Py_ssize_t component = component_of(self, unit)
        while verdict != NOWHERE and self.leaves_quota(unit) and book_next(self, component):
            verdict = verdict_so_far(self, lower, &upper, estimate_ns, limit_N)
        if verdict == NOWHERE or self.search is None or not self.booked_count:
            return verdict
        if self.needs_joint_trial(unit):  # that trial reads the limits whatever the verdict
            return self.timeline.fits_around(lower, &upper, estimate_ns, limit_N)
        return self.search.set_limits(lower, &upper, estimate_ns, limit_N)

    cdef list pack_around(self, Py_ssize_t unit, const UnitRequest *lower):
        """Return a row for each Pod of a gang of unequal Pods, on which it can start now without delaying a reservation; or []."""
        cdef list rows = pack_from(self, unit, lower, self.timeline.now_ns)
        while rows and self.units and book_next(self, component_of(self, unit)):
            rows = pack_from(self, unit, lower, self.timeline.now_ns)
        return rows

    cdef bint leaves_quota(self, Py_ssize_t unit) noexcept:
        """Return whether a unit that starts now leaves the booked reservations their quota."""
        if self.quotas is None:
            return True
        return self.quotas.leaves_bookings(self.jobs.job_P[unit], self.timeline.now_ns, self.jobs.estimate_ns_P[unit])

    cdef bint needs_joint_trial(self, Py_ssize_t unit) noexcept:
        """Return whether a unit would still run at the start of a reservation that only a trial can check."""
        return self.trial_start_ns != ENDLESS and self.timeline.now_ns + self.jobs.estimate_ns_P[unit] > self.trial_start_ns

    cdef bint passes_joint_trial(self, Py_ssize_t unit, limits) except -1:
        """Return whether the scheduler can place a unit now, and the first blocked one later. Narrow ``limits`` to the nodes it used."""
        ended_pods = [pod for end_ns, pod in self.timeline.ends() if end_ns <= self.trial_start_ns]
        return self.fit.trials.fits_without_delaying(unit, limits, self.units[0], self.trial_rows, ended_pods)


cdef inline bint will_fit(Reservations self, Py_ssize_t unit) except -1:
    """Return whether a unit's amounts are free once every Pod with an expected end has reached it, unless it is known to be refused."""
    if self.fit.needs_trial_J[self.jobs.job_P[unit]] == TRIAL_ALWAYS and self.fit.trials.is_refused(unit):
        return False
    cdef UnitRequest lower = self.resources.minimum_request(unit)
    return holds(self.resources, &self.timeline.final_free_NC[0, 0], unit, &lower)


cdef int expect_release(Reservations self, Py_ssize_t pod, int64_t end_ns) except -1:
    """Expect a job to return its quota when this Pod ends, unless it has another unit that ends later."""
    cdef Py_ssize_t job = self.jobs.job_P[pod]
    if unit_count(self.jobs, job) > 1:
        end_ns = max(end_ns, self.quotas.release_ns_J[job])
    return self.quotas.expect_release(job, end_ns)


cdef inline int follow_speed(Reservations self, Py_ssize_t pod) except -1:
    """Update the expected end of a Pod that has a node, if it works and has no time limit."""
    cdef Py_ssize_t unit = unit_of(self.jobs, pod)
    cdef int64_t now_ns = self.jobs.progress.kernel.now_ns - self.origin_ns
    if self.jobs.limit_ns_J[self.jobs.job_P[pod]] < 0 and self.jobs.progress.is_working(unit):
        self.timeline.move_end(pod, min(now_ns + self.jobs.progress.time_left_ns(unit), ENDLESS))
        if self.quotas is not None:
            expect_release(self, pod, self.timeline.end_ns_P[pod])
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
    # A trial sees the Pods on all nodes, and so may a function that sets the speeds. A quota holds for all nodes too.
    if self.fit.needs_trial_J[self.jobs.job_P[first_blocked]] == TRIAL_ALWAYS or self.jobs.progress.varies or self.quotas is not None:
        return 0
    return self.resources.partitions.items[partition_of(self.resources, self.jobs.job_P[unit])].component


# ---- booking ---------------------------------------------------------------------------------------------------------------------
# Each ``reserve_`` function books the nodes of a blocked unit, and returns its start. That is ENDLESS if the unit will never fit.

cdef inline bint book_next(Reservations self, Py_ssize_t component) except -1:
    """Book the first outstanding reservation of a component. Return False if there is none."""
    cdef Py_ssize_t blocked
    while self.next_positions[component] < len(self.units):
        blocked = self.units[self.next_positions[component]]
        self.next_positions[component] += 1
        if component_of(self, blocked) == component:
            reserve(self, blocked)
            self.booked_count += 1
            return True
    return False


cdef int reserve(Reservations self, Py_ssize_t unit) except -1:
    """Book the nodes and the quota for a blocked unit, unless it will never fit."""
    cdef Py_ssize_t job = self.jobs.job_P[unit]
    cdef UnitRequest lower = self.resources.minimum_request(unit)
    cdef int64_t start_ns
    # A trial knows the running Pods, but not the earlier reservations. So only the first blocked unit may use one.
    if self.fit.needs_trial_J[job] == TRIAL_ALWAYS and unit == self.units[0]:
        start_ns = self.trial_start_ns = reserve_by_trial(self, unit, &lower)
    elif is_unequal(self.resources, unit, &lower):
        start_ns = reserve_by_packing(self, unit, &lower)
    else:
        start_ns = reserve_by_counting(self, unit, &lower)
    if self.quotas is not None and start_ns != ENDLESS:
        self.quotas.book(job, start_ns, self.jobs.estimate_ns_P[unit])
        self.promised.append(job)
    return 0


cdef inline int64_t reserve_by_counting(Reservations self, Py_ssize_t unit, const UnitRequest *request) except -1:
    cdef int64_t length_ns = self.jobs.estimate_ns_P[unit]
    cdef int64_t start_ns = first_start(self, unit, request, from_ns=self.timeline.now_ns + 1)
    if start_ns == ENDLESS:
        return ENDLESS
    if uses_search(self, request):
        self.timeline.book(self.search.best_row, request, request.count, start_ns, length_ns)
    else:
        self.timeline.reserve(request, start_ns, length_ns)
    return start_ns


cdef int64_t reserve_by_packing(Reservations self, Py_ssize_t unit, const UnitRequest *lower) except -1:
    start_ns, rows = first_packing(self, unit, lower)
    book_rows(self, unit, rows, start_ns)
    return start_ns


cdef int64_t reserve_by_trial(Reservations self, Py_ssize_t unit, const UnitRequest *lower) except -1:
    cdef int64_t start_ns  # at first what the amounts allow; the unit cannot start before that
    if is_unequal(self.resources, unit, lower):
        start_ns, self.trial_rows = first_packing(self, unit, lower)
    else:
        start_ns = first_start(self, unit, lower, from_ns=self.timeline.now_ns + 1)
        self.trial_rows = None
    if start_ns != ENDLESS:
        start_ns, rows = self.fit.trials.earliest(unit, self.trial_rows, start_ns, self.timeline.ends())
        book_rows(self, unit, rows, start_ns)
    return start_ns


cdef tuple first_packing(Reservations self, Py_ssize_t unit, const UnitRequest *lower):
    """Return the first start of a gang of unequal Pods and a row for each Pod, or ENDLESS and []."""
    cdef int64_t from_ns = self.timeline.now_ns + 1
    cdef int64_t start_ns
    if will_fit(self, unit):  # otherwise each change would be tried in vain
        while (start_ns := first_start(self, unit, lower, from_ns)) != ENDLESS:
            if rows := pack_from(self, unit, lower, start_ns):
                return start_ns, rows
            from_ns = self.timeline.next_change(lower, after_ns=start_ns)
    return ENDLESS, []


cdef inline int64_t first_start(Reservations self, Py_ssize_t unit, const UnitRequest *request, int64_t from_ns) except -1:
    """Return the first time from ``from_ns`` on at which both the nodes and the quota have room for a request of a unit, or ENDLESS."""
    cdef int64_t length_ns = self.jobs.estimate_ns_P[unit]
    cdef int64_t start_ns
    from_ns = first_admission(self, unit, from_ns)
    while from_ns != ENDLESS:
        if uses_search(self, request):
            start_ns = self.search.earliest(request, from_ns, length_ns)
        else:
            start_ns = self.timeline.earliest(request, from_ns, length_ns)
        from_ns = first_admission(self, unit, start_ns)
        if from_ns == start_ns:
            break
    return from_ns


cdef inline bint uses_search(Reservations self, const UnitRequest *request) noexcept:
    """Return whether ``search`` stands in for the timeline, as it can for a unit that takes a single node."""
    return self.search is not None and (request.count == 1 or self.resources.row_count == 1)


cdef inline int64_t first_admission(Reservations self, Py_ssize_t unit, int64_t from_ns) except -1:
    """Return the first time from ``from_ns`` on at which the quota has room for a unit, or ENDLESS."""
    if self.quotas is None or from_ns == ENDLESS:
        return from_ns
    return self.quotas.earliest(self.jobs.job_P[unit], from_ns, self.jobs.estimate_ns_P[unit])


cdef list pack_from(Reservations self, Py_ssize_t unit, const UnitRequest *lower, int64_t start_ns):
    """Return a row for each Pod of a gang that runs from this time without delaying a booked reservation, or []."""
    cdef const int64_t *room_NC = self.timeline.room_during(lower, start_ns, self.jobs.estimate_ns_P[unit])
    return self.resources.pack(room_NC, unit, lower, prefers_full=True)


cdef int book_rows(Reservations self, Py_ssize_t unit, list rows, int64_t start_ns) except -1:
    """Book each Pod of a unit on its row. ``rows`` is empty if the unit never fits."""
    cdef Py_ssize_t pod
    cdef UnitRequest request
    for pod, row in enumerate(rows, unit):  # a unit's Pods are consecutive
        request = self.resources.request_like(unit, pod)
        if row < self.resources.row_count:  # the scheduler may know a node that the queue has yet to read
            self.timeline.book(row, &request, pod_count=1, start_ns=start_ns, length_ns=self.jobs.estimate_ns_P[unit])
    return 0
