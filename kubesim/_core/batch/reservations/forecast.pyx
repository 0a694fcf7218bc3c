"""``Forecast``: what backfilling expects to be free on the nodes and in the quotas, and when a waiting unit can therefore start.

A reservation sets the resources of a unit aside from a future start, and is recorded in the timelines of the nodes and quotas. A later unit
starts only if it delays no reservation. For example, with 2 CPUs free and the whole node reserved in an hour, a job of 2 CPUs may start if
it takes 30 minutes, but not if it takes two hours.

backfill.pyx books one reservation in each pass over the queue (EASY), and reservations.pyx keeps one for each unit (conservative).

The Pods of a gang may differ in size. A ``lower`` request treats them all as its smallest Pod, and an ``upper`` one as its largest. The
reservation of such a gang is packed Pod by Pod. For a job that a filter has refused, a *trial* (a dry run of the scheduler) decides. A
trial knows the running Pods but no reservation, so only the first such reservation can use one. A unit that would still run at its start
then needs a *joint trial*, which places both units.

The suffix of an array's name gives its length: J jobs, P Pods, N nodes. ENDLESS is the time "never".
A unit is a gang, or one Pod of any other job. A row is a node's index.
"""

cimport cython

from kubesim._core.batch.jobs cimport size_of, unit_count, unit_of
from kubesim._core.batch.nodes.node_resources cimport (
    ANYWHERE, NOWHERE, WITHIN_LIMITS, added_to_total, begin_total, has_cached_rooms, has_topology, is_unequal,
)
from kubesim._core.batch.quota cimport Quota
from kubesim._core.batch.strategy cimport is_refused


@cython.final
cdef class Forecast:
    """The expected ends of the running Pods, and the reservations that are booked.

    Args:
        fit: Tells whether a unit fits now.
        timeline: The future of the nodes.
        quota: The quotas of the owners, or None.
        origin_ns: The kernel's time at which the trace begins.
        interval_ns: Unless 0, only multiples of this are foreseen as starts.
    """

    def __init__(self, FitTest fit not None, Timeline timeline not None, Quota quota, int64_t origin_ns, int64_t interval_ns):
        self.fit = fit
        self.resources = fit.resources
        self.jobs = fit.resources.jobs
        self.timeline = timeline
        self.origin_ns = origin_ns
        self.interval_ns = interval_ns
        if quota is not None:
            self.quotas = QuotaTimeline(quota, self.jobs)
        if self.resources.takes_shortcuts:
            self.search = TimelineSearch(timeline)
            if self.resources.rooms is not None:
                self.domain_search = DomainSearch(timeline)
            if self.jobs.progress.varies:
                self.jobs.progress.retimed_units = set()

    cdef int begin(self, int64_t now_ns) except -1:
        """Begin a pass over the queue. Only the bookings that were taken out of ``Timeline.booked`` stay."""
        self.trial_start_ns = ENDLESS
        return self.timeline.clear(now_ns)

    cdef int add_pod(self, Py_ssize_t pod, int64_t now_ns) except -1:
        """Expect the end of a Pod that has just got its node."""
        cdef int64_t end_ns = rounded_up(self, now_ns + self.jobs.estimate_ns_P[unit_of(self.jobs, pod)])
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

    cdef bint will_fit(self, Py_ssize_t unit) except -1:
        """Return whether a unit fits once every Pod with an expected end has reached it, unless the filters rule it out."""
        if is_refused(self.fit, unit) and self.fit.trials.never_fits(unit):
            return False
        return self.timeline.final.will_fit(unit)

    # ---- starting now --------------------------------------------------------------------------------------------------------

    cdef int fits_around(self, Py_ssize_t unit, const UnitRequest *lower, int64_t *limit_N) except -1:
        """Return where a unit that fits now can run without delaying a reservation: NOWHERE, ANYWHERE, or WITHIN_LIMITS of ``limit_N``.

        This is about the nodes. The verdict holds only if the unit also ``leaves_quota``.
        """
        cdef Timeline timeline = self.timeline
        if not timeline.booked_count and not timeline.kept_count and self.trial_start_ns == ENDLESS:
            return ANYWHERE
        cdef UnitRequest upper = self.resources.request_like(unit, pod=unit)
        cdef int64_t length_ns = length_of(self, unit)
        cdef int verdict
        if has_cached_rooms(self.resources, lower):
            if not self.domain_search.has_room(lower, length_ns):
                return NOWHERE
        elif self.search is not None and not self.search.has_room(lower, &upper, length_ns):
            return NOWHERE
        if self.search is None or timeline.kept_count or self.needs_joint_trial(unit):  # that trial reads the limits whatever the verdict
            verdict = timeline.fits_around(lower, &upper, length_ns, limit_N)
        else:
            verdict = self.search.set_limits(lower, &upper, length_ns, limit_N)
        if verdict == WITHIN_LIMITS and self.search is None and has_topology(lower) and not limits_hold_segments(self, lower, limit_N):
            return NOWHERE
        return verdict

    cdef list pack_from(self, Py_ssize_t unit, const UnitRequest *lower, int64_t start_ns):
        """Return a row for each Pod of a gang that runs from this time without delaying a reservation, or []."""
        cdef const int64_t *room_NC = self.timeline.room_during(lower, start_ns, length_of(self, unit))
        return self.resources.pack(room_NC, unit, lower, prefers_full=True)

    cdef bint leaves_quota(self, Py_ssize_t unit) except -1:
        """Return whether a unit that starts now leaves the reservations their quota."""
        if self.quotas is None:
            return True
        return self.quotas.leaves_bookings(self.jobs.job_P[unit], self.timeline.now_ns, length_of(self, unit))

    cdef bint needs_joint_trial(self, Py_ssize_t unit) noexcept:
        """Return whether a unit would still run at the start of another's reservation that only a trial can check."""
        if self.trial_start_ns == ENDLESS or unit == self.trial_unit:
            return False
        return self.timeline.now_ns + length_of(self, unit) > self.trial_start_ns

    cdef bint passes_joint_trial(self, Py_ssize_t unit, limits) except -1:
        """Return whether the scheduler can place a unit now, and ``trial_unit`` later. Narrow ``limits`` to the nodes that it used."""
        ended_pods = self.pods_ending_by(self.trial_start_ns)
        return self.fit.trials.fits_without_delaying(unit, limits, self.trial_unit, self.trial_rows, ended_pods)

    cdef list pods_ending_by(self, int64_t time_ns):
        return [pod for end_ns, pod in self.timeline.ends() if end_ns <= time_ns]

    # ---- booking nodes; the caller books the quota -----------------------------------------------------------------------------

    cdef int64_t book_earliest(self, Py_ssize_t unit, const UnitRequest *lower, int64_t from_ns, int64_t before_ns) except -1:
        """Book the first start in [from_ns, before_ns) at which the amounts and the quota have room, and return it; or ENDLESS."""
        cdef int64_t start_ns
        if is_unequal(self.resources, unit, lower):
            start_ns, rows = first_packing(self, unit, lower, from_ns, before_ns)
            self.book_rows(unit, rows, start_ns)
            return start_ns
        start_ns = first_start(self, unit, lower, from_ns, before_ns)
        if start_ns == ENDLESS:
            return ENDLESS
        if uses_search(self, lower):
            self.timeline.book(self.search.best_row, lower, lower.count, start_ns, length_of(self, unit))
        elif uses_domain_search(self, lower):
            self.domain_search.reserve(lower)
        else:
            self.timeline.reserve(lower, start_ns, length_of(self, unit))
        return start_ns

    cdef tuple first_trial(self, Py_ssize_t unit, const UnitRequest *lower):
        """Return the first start that the amounts and a trial allow, and the trial's rows; or ENDLESS and []. Set ``trial_rows``."""
        cdef int64_t start_ns
        start_ns, self.trial_rows = first_packing(self, unit, lower, self.timeline.now_ns + 1, ENDLESS)
        if start_ns == ENDLESS:
            return ENDLESS, []
        self.trial_unit = unit
        return self.fit.trials.earliest(unit, self.trial_rows, start_ns, self.timeline.ends())

    cdef bint has_room_on(self, Py_ssize_t unit, list rows, int64_t start_ns) except -1:
        """Return whether the reservations leave a unit its quota from a start, and each of its Pods room on its row."""
        cdef UnitRequest request = self.resources.minimum_request(unit)
        cdef Py_ssize_t pod, row
        cdef int64_t *room_NC = <int64_t *> self.timeline.room_during(&request, start_ns, length_of(self, unit))
        for pod, row in enumerate(rows, unit):
            request = self.resources.request_like(unit, pod)
            if row >= self.resources.row_count or not request.allowed_N[row]:
                return False
            if not self.resources.count_on_node(room_NC + row * self.resources.width, &request):
                return False
            self.resources.subtract_pod(room_NC + row * self.resources.width, &request, &self.resources.free_NC[row, 0], starts_later=True)
        return first_admission(self, unit, start_ns) == start_ns

    cdef int book_rows(self, Py_ssize_t unit, list rows, int64_t start_ns) except -1:
        """Book each Pod of a unit on its row. ``rows`` is empty if the unit never fits."""
        cdef Py_ssize_t pod
        cdef UnitRequest request
        for pod, row in enumerate(rows, unit):  # a unit's Pods are consecutive
            request = self.resources.request_like(unit, pod)
            if row < self.resources.row_count:  # the scheduler may know a node that the queue has yet to read
                self.timeline.book(row, &request, pod_count=1, start_ns=start_ns, length_ns=length_of(self, unit))
        return 0


cdef bint limits_hold_segments(Forecast self, const UnitRequest *request, const int64_t *limit_N) noexcept:
    cdef Py_ssize_t row
    cdef int64_t total = 0
    begin_total(self.resources, request)
    for row in request.partition.rows[: request.partition.row_count]:
        total += added_to_total(self.resources, request, row, limit_N[row])
    return total >= request.count


cdef int expect_release(Forecast self, Py_ssize_t pod, int64_t end_ns) except -1:
    """Expect a job to return its quota when this Pod ends, unless it has another unit that ends later."""
    cdef Py_ssize_t job = self.jobs.job_P[pod]
    if unit_count(self.jobs, job) > 1:
        end_ns = max(end_ns, self.quotas.release_ns_J[job])
    return self.quotas.expect_release(job, end_ns, trace_time(self))


cdef inline int follow_speed(Forecast self, Py_ssize_t pod) except -1:
    """Update the expected end of a Pod that has a node, if it works. A time limit also counts from the beginning of the work."""
    cdef Py_ssize_t unit = unit_of(self.jobs, pod)
    if not self.jobs.progress.is_working(unit):
        return 0
    cdef int64_t counted_ns = self.jobs.progress.running_ns(unit) - self.jobs.progress.unit_P[unit].lost_ns
    cdef int64_t limit_left_ns = self.jobs.limit_ns_J[self.jobs.job_P[pod]] - counted_ns
    cdef int64_t end_ns = rounded_up(self, trace_time(self) + max(self.jobs.progress.time_left_ns(unit), limit_left_ns))
    cdef int64_t old_ns = self.timeline.end_ns_P[pod]
    if end_ns == old_ns:
        return 0
    if self.moved_ends is not None:
        self.moved_ends.append((pod, old_ns))
    self.timeline.move_end(pod, end_ns)
    if self.quotas is None:
        return 0
    cdef Py_ssize_t job = self.jobs.job_P[pod]
    if end_ns < old_ns and unit_count(self.jobs, job) > 1:
        return self.quotas.expect_release(job, last_end(self, job), trace_time(self))
    return expect_release(self, pod, end_ns)


cdef int64_t last_end(Forecast self, Py_ssize_t job) noexcept:
    """Return the latest expected end of a job's Pods that have a node."""
    cdef Py_ssize_t pod
    cdef int64_t end_ns = 0
    for pod in range(self.jobs.first_pod_J[job], self.jobs.first_pod_J[job] + self.jobs.size_J[job]):
        if self.resources.row_P[pod] >= 0:
            end_ns = max(end_ns, self.timeline.end_ns_P[pod])
    return end_ns


cdef tuple first_packing(Forecast self, Py_ssize_t unit, const UnitRequest *lower, int64_t from_ns, int64_t before_ns):
    """Return the first start of a unit and a row for each Pod, or ENDLESS and []."""
    cdef int64_t start_ns
    if self.will_fit(unit):  # otherwise the loop would try every change and find no start
        while (start_ns := first_start(self, unit, lower, from_ns, before_ns)) != ENDLESS:
            if rows := self.pack_from(unit, lower, start_ns):
                return start_ns, rows
            from_ns = self.timeline.next_change(lower, after_ns=start_ns)
    return ENDLESS, []


cdef inline int64_t first_start(Forecast self, Py_ssize_t unit, const UnitRequest *request, int64_t from_ns, int64_t before_ns) except -1:
    """Return the first time in [from_ns, before_ns) at which both the nodes and the quota have room for a request, or ENDLESS."""
    cdef int64_t length_ns = length_of(self, unit)
    cdef int64_t start_ns
    from_ns = first_admission(self, unit, from_ns)
    while from_ns < before_ns:
        if uses_search(self, request):
            start_ns = self.search.earliest(request, from_ns, length_ns, before_ns)
        elif uses_domain_search(self, request):
            start_ns = self.domain_search.earliest(request, from_ns, length_ns, before_ns)
        else:
            start_ns = self.timeline.earliest(request, from_ns, length_ns, before_ns)
        if start_ns == from_ns:
            return start_ns
        from_ns = first_admission(self, unit, start_ns)
        if from_ns == start_ns:
            return start_ns
    return ENDLESS


cdef inline bint uses_search(Forecast self, const UnitRequest *request) noexcept:
    """Return whether ``search`` stands in for the timeline, as it can for a unit that takes a single node."""
    return self.search is not None and (request.count == 1 or self.resources.has_one_node) and not has_topology(request)


cdef inline bint uses_domain_search(Forecast self, const UnitRequest *request) noexcept:
    return has_cached_rooms(self.resources, request) and not self.timeline.booked_count


cdef inline int64_t first_admission(Forecast self, Py_ssize_t unit, int64_t from_ns) except -1:
    """Return the first time from ``from_ns`` on at which the quota has room for a unit, or ENDLESS."""
    if self.quotas is None or from_ns == ENDLESS:
        return from_ns
    return self.quotas.earliest(self.jobs.job_P[unit], from_ns, length_of(self, unit))
