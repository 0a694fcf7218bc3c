# Find the start of one kept reservation: its first, or an earlier one than it has. conservative.pyx explains the terms.
# A unit is a gang, or one Pod of any other job.

cdef enum:
    GAINS_PER_NODE_MAX = 8  # with more gains to read, a search of all nodes costs less


@cython.final
cdef class Rebooking:
    """``may_move`` narrows the search for a reservation's start, and ``book`` then makes it."""

    cdef KeptReservations kept
    cdef Forecast forecast
    cdef GainLog gains
    cdef StartBounds bounds
    cdef bint has_refused            # whether a job waits that a filter has refused
    # After ``may_move``:
    cdef int64_t from_ns, before_ns  # the new start is in this range
    cdef bint uses_gains             # it has a Pod on one of ``gains.nodes``

    def __init__(self, KeptReservations kept not None):
        self.kept = kept
        self.forecast = kept.forecast
        self.gains = kept.gains
        self.bounds = StartBounds(kept.gains)

    cdef inline bint may_move(self, Reservation *reservation) except -1:
        """Return whether a reservation needs a search now. If not, it has had its turn in this round."""
        self.uses_gains = False
        self.from_ns = self.forecast.timeline.now_ns
        self.before_ns = ENDLESS if reservation.start_ns == UNBOOKED else reservation.start_ns
        if reservation.start_ns != UNBOOKED and reservation.round == self.kept.round:
            return False
        self.skip_to_bound(reservation)
        if reservation.start_ns == UNBOOKED or self.has_chance(reservation):
            return True
        self.forecast.resources.shortcuts.unmoved_reservations += 1
        self.note_search(reservation)
        return False

    cdef inline int skip_to_bound(self, const Reservation *reservation) except -1:
        """Raise ``from_ns`` to what the searches for similar units have shown in this pass."""
        cdef Py_ssize_t unit = reservation.unit
        self.bounds.replaced = NULL
        if not self.takes_bound(unit):
            if self.forecast.quotas is not None:  # its move may free quota
                self.bounds.clear()
            return 0
        cdef int64_t length_ns = length_of(self.forecast, unit)
        cdef int64_t job = -1 if self.forecast.quotas is None else self.kept.jobs.job_P[unit]
        cdef int64_t bound_ns = self.bounds.look_up(reservation.shape, length_ns, job)
        if reservation.booking_count:  # its own room is a gain too
            bound_ns = min(bound_ns, reservation.start_ns - length_ns + 1)
        if bound_ns > self.from_ns + 1:
            self.from_ns = bound_ns
        return 0

    cdef inline bint takes_bound(self, Py_ssize_t unit) except -1:
        """Return whether only the amounts decide where a unit fits, and no index of the nodes finds its start faster."""
        if self.forecast.quotas is not None and unit_count(self.kept.jobs, self.kept.jobs.job_P[unit]) == 1:  # no other unit shares it
            return False
        if self.kept.resources.is_indexed and size_of(self.kept.jobs, unit) == 1:
            return False
        if self.has_refused or self.forecast.search is None or self.kept.jobs.state_P[unit] != WAITING:
            return False
        cdef UnitRequest request = self.kept.resources.request_like(unit, unit)
        return not is_unequal(self.kept.resources, unit, &request)

    cdef inline bint has_chance(self, Reservation *reservation) except -1:
        """Return whether what has been gained since a reservation's last search may give it an earlier start."""
        cdef NodeResources resources = self.forecast.resources
        cdef Py_ssize_t job = resources.jobs.job_P[reservation.unit]
        if self.depends_on_trial(reservation) or not self.gains.has_all_since(reservation.seen_gains):
            return True
        if self.forecast.quotas is not None and reservation.seen_quota_gains != account_of(self.forecast.quotas, job).gain_count:
            return True
        if reservation.admitted_ns >= reservation.start_ns:
            return False
        if self.gains.count - reservation.seen_gains > <int> GAINS_PER_NODE_MAX * resources.row_count:
            return True
        # Where unequal Pods or single GPUs fit depends on more than the amounts that are free.
        cdef UnitRequest pod = resources.request_like(reservation.unit, reservation.unit)
        if pod.gpu_milli or is_unequal(resources, reservation.unit, &pod):
            return True
        if not resources.has_one_node:
            pod.count = 1
        cdef int64_t from_ns = max(self.from_ns, reservation.admitted_ns)
        cdef Mover mover = Mover(&pod, reservation.shape, reservation.length_ns, from_ns, reservation.start_ns, reservation.rows)
        if not self.gains.offers_start(&mover, reservation.seen_gains):
            return False
        self.uses_gains = True
        self.from_ns = self.gains.from_ns
        self.before_ns = self.gains.before_ns
        return True

    cdef inline bint depends_on_trial(self, const Reservation *reservation) noexcept:
        """Return whether a reservation may be the first that gets a trial, or a trial may have kept its unit from starting."""
        if not self.has_refused:
            return False
        return self.forecast.trial_start_ns == ENDLESS or reservation.start_ns in (ENDLESS, self.forecast.timeline.now_ns + 1)

    cdef inline void note_search(self, Reservation *reservation) noexcept:
        reservation.round = self.kept.round
        reservation.seen_gains = self.gains.read_count = self.gains.count
        self.bounds.record(reservation.start_ns)

    cdef int book(self, Reservation *reservation, Py_ssize_t position) except -1:
        """Give a reservation that is not held the first start after now, and hold it. It keeps its nodes unless that is earlier."""
        cdef Forecast forecast = self.forecast
        cdef Py_ssize_t unit = reservation.unit, job = forecast.jobs.job_P[reservation.unit]
        cdef UnitRequest lower = forecast.resources.minimum_request(unit)
        cdef int64_t start_ns, from_ns = max(self.from_ns, forecast.timeline.now_ns + 1)
        if forecast.quotas is not None and not self.uses_gains:
            reservation.admitted_ns = forecast.quotas.earliest(job, forecast.timeline.now_ns, length_of(forecast, unit))
            from_ns = max(from_ns, reservation.admitted_ns)
        if self.uses_gains and lower.count == 1 and not has_topology(&lower):  # the choice of a domain reads all nodes
            lower.partition = &self.gains.nodes
        if is_refused(forecast.fit, unit):
            start_ns = self.book_with_trials(reservation, position, &lower, from_ns)
        else:
            start_ns = forecast.book_earliest(unit, &lower, from_ns, self.before_ns)
        if start_ns != ENDLESS or reservation.start_ns == UNBOOKED:
            self.kept.replace(reservation, start_ns)
        else:
            self.kept.hold(reservation, sign=1)
        if forecast.quotas is not None:
            reservation.seen_quota_gains = account_of(forecast.quotas, job).gain_count
        self.note_search(reservation)
        if forecast.trial_start_ns == ENDLESS and is_refused(forecast.fit, unit):
            self.protect_by_trials(reservation)
        return 0

    cdef int64_t book_with_trials(self, Reservation *reservation, Py_ssize_t position, UnitRequest *lower, int64_t from_ns) except -1:
        """Do ``Forecast.book_earliest`` for a refused job. The first such reservation also has to pass a trial."""
        cdef Forecast forecast = self.forecast
        cdef Py_ssize_t unit = reservation.unit
        cdef int64_t trial_ns
        if forecast.trial_start_ns != ENDLESS:
            return forecast.book_earliest(unit, lower, from_ns, self.before_ns)
        trial_ns, rows = forecast.first_trial(unit, lower)
        if trial_ns > reservation.start_ns != UNBOOKED:  # the amounts alone have promised too much
            self.kept.give_up(reservation)
            self.before_ns = ENDLESS
            if trial_ns != ENDLESS:
                self.kept.drop_from(position)
        if trial_ns < self.before_ns and forecast.has_room_on(unit, rows, trial_ns):
            forecast.book_rows(unit, rows, trial_ns)
            return trial_ns
        return forecast.book_earliest(unit, lower, max(from_ns, trial_ns), self.before_ns)

    cdef int protect_by_trials(self, Reservation *reservation) except -1:
        """Make a reservation the one that the later units of this pass must leave room for in a joint trial, unless it has no start."""
        reservation.seen_gains = -1  # the amounts alone may allow an earlier start than the trial did
        self.forecast.trial_unit = reservation.unit
        self.forecast.trial_start_ns = reservation.start_ns
        self.forecast.trial_rows = self.kept.rows_of(reservation)
        return 0
