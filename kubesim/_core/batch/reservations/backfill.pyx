"""EASY backfilling: the first unit that does not fit gets a reservation, and later ones may start if they do not delay it.

The reservation lasts for one pass over the queue. It is computed only when a later unit would otherwise start, and the two compete for
nodes: the sets of nodes that they may use overlap, directly or through others.

If a filter has refused the unit, free resources do not show where it fits, so a dry run of the scheduler (a trial) chooses its nodes.
A ``lower`` request counts each Pod of a gang as its smallest. forecast.pyx has an example.

With quotas, the reservation also holds the unit's share of its owner's quota. owner_heads.pyx protects the quota of the other owners'
first jobs. A unit is a gang, or one Pod of any other job.
"""

cimport cython

from kubesim._core.batch.nodes.node_resources cimport NodeResources, has_cached_rooms, has_topology, partition_of
from kubesim._core.batch.reservations.forecast cimport length_of
from kubesim._core.batch.strategy cimport is_refused
from kubesim._core.replay.position cimport ENDLESS


@cython.final
cdef class EasyReservation:
    """The one reservation of a pass over the queue."""

    def __init__(self, Forecast forecast not None):
        self.forecast = forecast
        self.unit = -1
        self.start_ns = ENDLESS
        if forecast.domain_search is not None and not forecast.fit.checks:  # a dry run reads all booked nodes
            (<object> forecast.timeline).skip_full_nodes()

    cdef int clear(self) except -1:
        """Begin a pass without a reservation. ``Forecast.begin`` frees its nodes."""
        self.hold_quota(sign=-1)
        self.unit = -1
        self.is_booked = False
        self.is_previewed = False
        self.start_ns = ENDLESS
        return 0

    cdef bint offer(self, Py_ssize_t unit) except -1:
        """Note a blocked unit, and return whether any unit has the reservation.

        A unit that will never fit, because of its size, a filter, or Pods that never end, does not get it.
        """
        if self.unit < 0 and self.forecast.will_fit(unit):
            self.unit = unit
        return self.unit >= 0

    cdef bint rules_out(self, Py_ssize_t unit, const UnitRequest *lower) except -1:
        """Return True only if a later unit with a topology would delay the reservation. That is often clear without booking any node."""
        cdef Forecast forecast = self.forecast
        if self.unit < 0 or not has_cached_rooms(forecast.resources, lower):
            return False
        cdef UnitRequest reserved
        if not self.is_previewed:
            reserved = forecast.resources.minimum_request(self.unit)
            # Booking has further effects on the quotas and the dry runs, so it cannot be put off beside those.
            if self.is_booked or not has_topology(&reserved) or forecast.quotas is not None or forecast.fit.checks:
                return False
            # Find the reservation's start and its topology domains, without booking its nodes.
            forecast.domain_search.preview(&reserved, length_of(forecast, self.unit))
            self.is_previewed = True
        # A new speed may bring an end forward, and so leave more room than the preview has found.
        if self.is_booked and forecast.jobs.progress.varies:
            return False
        return forecast.domain_search.lacks_spare_room(lower, length_of(forecast, unit))

    cdef bint book_before(self, Py_ssize_t unit) except -1:
        """Book the reservation if the start of a later unit could delay it. Return whether this call has done so."""
        if self.unit < 0 or self.is_booked or not competes(self, unit):
            return False
        cdef Forecast forecast = self.forecast
        cdef UnitRequest lower = forecast.resources.minimum_request(self.unit)
        if needs_trial(self):
            self.start_ns, rows = forecast.first_trial(self.unit, &lower)
            forecast.trial_start_ns = self.start_ns
            forecast.trial_rows = rows  # later units keep clear of the booked nodes, so a trial with both units must try those
            forecast.book_rows(self.unit, rows, self.start_ns)
        else:
            self.start_ns = forecast.book_earliest(self.unit, &lower, from_ns=forecast.timeline.now_ns + 1, before_ns=ENDLESS)
        self.length_ns = length_of(forecast, self.unit)
        self.is_booked = True
        self.hold_quota(sign=1)
        return True

    cdef bint is_wasted(self) except -1:
        """Return whether booking the reservation has shown that the filters rule out its unit."""
        return self.is_booked and self.start_ns == ENDLESS and needs_trial(self) and self.forecast.fit.trials.never_fits(self.unit)

    cdef int hold_quota(self, int64_t sign) except -1:
        """Book the reservation's quota, or with a ``sign`` of -1 take that back."""
        if self.forecast.quotas is not None and self.start_ns != ENDLESS:
            self.forecast.quotas.book(self.forecast.jobs.job_P[self.unit], self.start_ns, self.length_ns, sign)
        return 0


cdef inline bint needs_trial(EasyReservation self) noexcept:
    return is_refused(self.forecast.fit, self.unit)


cdef inline bint competes(EasyReservation self, Py_ssize_t unit) noexcept:
    """Return whether the start of a unit can change the reservation."""
    # A dry run sees the Pods on all nodes, and so may a function that sets the speeds. A quota holds for all nodes too.
    if self.forecast.fit.checks or self.forecast.jobs.progress.varies or self.forecast.quotas is not None:
        return True
    return component_of(self.forecast.resources, unit) == component_of(self.forecast.resources, self.unit)


cdef inline Py_ssize_t component_of(NodeResources resources, Py_ssize_t unit) noexcept:
    return resources.partitions.items[partition_of(resources, resources.jobs.job_P[unit])].component
