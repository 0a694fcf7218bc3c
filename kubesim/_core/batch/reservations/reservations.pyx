"""``KeptReservations``: the reservation of each waiting unit, which conservative backfilling keeps from decision to decision.

forecast.pyx explains the terms, and conservative.pyx has the rules. A reservation has a start, a *booking* on each of its nodes, and its
owner's quota. ``hold`` puts those into the timelines, or takes them out while another start is searched for. ``drop_from`` cancels them,
and the reservation is then UNBOOKED until its turn comes.

A *gain* is room that a node gets sooner than was planned (gains.pyx). Array suffixes: J jobs, P Pods, C columns of a node.
A unit is a gang, or one Pod of any other job.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.stdlib cimport qsort
from libc.string cimport memcpy, memmove, memset

from kubesim._core.batch.jobs cimport ABSENT, SUBMITTED, WAITING
from kubesim._core.batch.memory cimport reallocate
from kubesim._core.batch.nodes.final_room cimport keeps_out
from kubesim._core.batch.nodes.node_model cimport NODES, SINGLE_GPUS, SLOTS
from kubesim._core.batch.nodes.node_resources cimport add_scaled, are_alike, is_unequal
from kubesim._core.batch.reservations.forecast cimport length_of
from kubesim._core.batch.reservations.gains cimport Gain, row_bit
from kubesim._core.batch.reservations.quota_timeline cimport account_of
from kubesim._core.batch.reservations.timeline cimport booked_amounts, booked_rows
from kubesim._core.replay.position cimport ENDLESS
from kubesim._core.replay.steps cimport is_empty, pop, push

import numpy as np

cdef enum:  # whether a unit has a reservation
    UNLISTED
    LISTED
    LEFT  # it has one, but has left the queue since, and may have come back

include "reserved_gpus.pxi"


@cython.final
cdef class KeptReservations:
    """The reservations, in the queue's order.

    Args:
        forecast: The timelines in which they are booked.
        position_J: Each job's position in the order, or None if each ranking may change that.
        shape_J: A number that is equal for jobs that fit in the same places.
    """

    def __init__(self, Forecast forecast not None, position_J, shape_J):
        self.forecast = forecast
        self.jobs = forecast.jobs
        self.resources = forecast.resources
        self.timeline = forecast.timeline
        self.gains = GainLog(forecast.search)
        self.shape_J = shape_J
        self.listing_P = np.zeros(self.jobs.state_P.shape[0], np.uint8)
        self.newcomers = Fifo()
        self.has_fixed_positions = position_J is not None
        self.position_J = position_J if self.has_fixed_positions else np.zeros(len(shape_J), np.int64)
        note_layout(self)

    def __dealloc__(self):
        cdef Py_ssize_t position
        for position in range(self.count):
            PyMem_Free(self.items[position].bookings)
        PyMem_Free(self.block)

    # ---- the list ------------------------------------------------------------------------------------------------------------

    cdef int unit_changed(self, Py_ssize_t unit) except -1:
        """Note that a unit has a new state. ``follow_queue`` acts on that."""
        if is_queued(self, unit):
            if self.listing_P[unit] != LISTED:
                push(self.newcomers, unit)
        elif self.listing_P[unit] == LISTED:
            self.listing_P[unit] = LEFT
            self.has_leavers = True
        return 0

    cdef bint follow_queue(self, Order order) except -1:
        """List the queued units in the order of the last ranking. Return whether a unit has left without starting as reserved."""
        cdef bint had_leavers = self.has_leavers
        if had_leavers:
            remove_leavers(self)
        cdef Py_ssize_t sorted_count = self.count if self.has_fixed_positions and self.is_sorted else 0
        while not is_empty(self.newcomers):
            append(self, pop(self.newcomers))
        if not self.has_fixed_positions:
            read_positions(self, order)
        cdef Py_ssize_t first = first_overtaken(self, sorted_count, skips_kept_out=False)
        if first < self.count:
            self.drop_from(first_overtaken(self, sorted_count, skips_kept_out=True))  # a unit that can never start upsets no other
            qsort(self.items + first, self.count - first, sizeof(Reservation), compare_positions)
        self.is_sorted = True
        return had_leavers

    cdef int follow_nodes(self) except -1:
        """Book again if the timeline has been rebuilt: at any time for other nodes, and otherwise at the same times."""
        if self.layout_version == self.resources.layout_version:
            return 0
        cdef Py_ssize_t position
        if self.nodes_version != self.resources.nodes_version:
            for position in range(self.count):
                self.items[position].booking_count = 0
            self.drop_from(0)
        else:
            book_again(self)
        for position in range(self.count):
            self.items[position].shape = shape_of(self, self.items[position].unit)
        note_layout(self)
        return 0

    cdef int put_first(self, Py_ssize_t job) except -1:
        """Let a job get ahead of all others, until the next ``follow_queue``."""
        cdef Py_ssize_t position, moved_count = 0
        cdef Reservation moved
        self.drop_from(0)
        for position in range(self.count):
            moved = self.items[position]
            if self.jobs.job_P[moved.unit] == job:
                memmove(self.items + moved_count + 1, self.items + moved_count, (position - moved_count) * sizeof(Reservation))
                self.items[moved_count] = moved
                moved_count += 1
        self.is_sorted = False
        return 0

    cdef int remove(self, Py_ssize_t position) except -1:
        """Remove a reservation that is not held. The shorter side closes the gap, so that a burst of starts takes linear time."""
        cdef Reservation *reservation = &self.items[position]
        self.listing_P[reservation.unit] = UNLISTED
        PyMem_Free(reservation.bookings)
        self.count -= 1
        if position < self.count - position:
            memmove(self.items + 1, self.items, position * sizeof(Reservation))
            self.items += 1
            self.capacity -= 1
        else:
            memmove(reservation, reservation + 1, (self.count - position) * sizeof(Reservation))
        return 0

    cdef int drop_from(self, Py_ssize_t first) except -1:
        """Drop the reservations from a position on. They must be held."""
        cdef Py_ssize_t position
        cdef bint has_dropped = False
        for position in range(first, self.count):
            if self.items[position].start_ns != UNBOOKED:
                has_dropped = True
                self.hold(&self.items[position], sign=-1)
                self.items[position].start_ns = UNBOOKED
                self.items[position].booking_count = 0
        for position in range(first if has_dropped else 0):  # that is cheaper than to log so many gains
            self.items[position].seen_gains = -1
        return 0

    cdef int hold_from(self, Py_ssize_t first, int64_t sign) except -1:
        """Do ``hold`` for the reservations from a position on."""
        cdef Py_ssize_t position
        for position in range(first, self.count):
            self.hold(&self.items[position], sign)
        return 0

    cdef int64_t priority_at(self, Py_ssize_t position) noexcept:
        return self.jobs.priority_J[self.jobs.job_P[self.items[position].unit]]

    cdef Reservation *first_booked(self) noexcept:
        """Return the first reservation that has a start, or NULL."""
        cdef Py_ssize_t position
        for position in range(self.count):
            if self.items[position].booking_count and not is_cancelled(self, &self.items[position]):
                return &self.items[position]
        return NULL

    # ---- one reservation -----------------------------------------------------------------------------------------------------

    cdef int hold(self, Reservation *reservation, int64_t sign) except -1:
        """Put a reservation into the timelines, or with a ``sign`` of -1 take it out."""
        hold_nodes(self, reservation, sign)
        return hold_quota(self, reservation, sign)

    cdef int replace(self, Reservation *reservation, int64_t start_ns) except -1:
        """Give a reservation that is not held what the timeline has just booked, and hold its quota from that start."""
        self.give_up(reservation)
        reservation.start_ns = start_ns
        reservation.length_ns = length_of(self.forecast, reservation.unit)
        adopt_bookings(self, reservation)
        return hold_quota(self, reservation, sign=1)

    cdef void give_up(self, Reservation *reservation) noexcept:
        """Make a reservation that is not held UNBOOKED, and log its room as gains, except what the timeline has just booked again."""
        cdef Py_ssize_t index
        cdef Booking *booking
        for index in range(reservation.booking_count):
            booking = booking_at(self, reservation, index)
            self.gains.add(Gain(booking.row, max(booking.start_ns, rebooked_until(self, reservation, booking)), booking.end_ns))
        if self.forecast.quotas is not None and UNBOOKED < reservation.start_ns < ENDLESS:
            account_of(self.forecast.quotas, self.jobs.job_P[reservation.unit]).gain_count += 1
        reservation.start_ns = UNBOOKED
        reservation.booking_count = 0

    cdef list rows_of(self, Reservation *reservation):
        """Return the reserved node of each Pod."""
        return booked_rows(self.timeline, reservation.bookings, reservation.booking_count)

    cdef bint has_room_now(self, Reservation *reservation) noexcept:
        """Return whether the nodes of a reservation that is not held have its amounts from now on, beside all others."""
        cdef Py_ssize_t index, column, width = self.resources.width
        cdef int64_t until_ns = self.timeline.now_ns + reservation.length_ns
        cdef int64_t *room_C
        cdef Booking *booking
        for index in range(reservation.booking_count):
            booking = booking_at(self, reservation, index)
            memcpy(&self.resources.scratch_NC[booking.row, 0], self.timeline.min_free_until(booking.row, until_ns), width * sizeof(int64_t))
        for index in range(reservation.booking_count):
            booking = booking_at(self, reservation, index)
            room_C = &self.resources.scratch_NC[booking.row, 0]
            add_scaled(room_C, booked_amounts(booking), -1, width)
            for column in range(width):
                if room_C[column] < 0 and booked_amounts(booking)[column]:
                    return False
        return reservation.booking_count > 0

    cdef dict settle_gpus(self, Reservation *reservation):
        """Prepare the start of a reservation that ``has_room_now``. Return its GPUs by row, or None if the scheduler may choose."""
        if not self.resources.request_like(reservation.unit, reservation.unit).gpu_milli:
            return None
        return None if makes_way_for_scheduler(self, reservation) else reserved_gpus(self, reservation)


cdef inline bint is_queued(KeptReservations self, Py_ssize_t unit) noexcept:
    return self.jobs.state_P[unit] == WAITING or self.jobs.state_P[unit] == SUBMITTED


cdef inline bint is_cancelled(KeptReservations self, const Reservation *reservation) noexcept:
    """Return whether the unit of a reservation has ended. ``follow_queue`` will remove that."""
    return self.jobs.state_P[reservation.unit] == ABSENT


cdef int append(KeptReservations self, Py_ssize_t unit) except -1:
    if self.listing_P[unit] != UNLISTED or not is_queued(self, unit):
        return 0
    if self.count == self.capacity:
        move_to_new_block(self, capacity=2 * self.count + 4)
    cdef Reservation *reservation = &self.items[self.count]
    memset(reservation, 0, sizeof(Reservation))
    reservation.unit = unit
    reservation.position = self.position_J[self.jobs.job_P[unit]]
    reservation.shape = shape_of(self, unit)
    reservation.start_ns = UNBOOKED
    self.listing_P[unit] = LISTED
    self.count += 1
    return 0


cdef inline int64_t shape_of(KeptReservations self, Py_ssize_t unit) noexcept:
    """Return the shape of a unit's job, which stands for the job's last Pod. An independent Pod that differs from that has its own."""
    cdef Py_ssize_t job = self.jobs.job_P[unit]
    cdef Py_ssize_t last_pod = self.jobs.first_pod_J[job] + self.jobs.size_J[job] - 1
    if unit != last_pod and not self.jobs.gang_J[job] and not are_alike(self.resources, unit, last_pod):
        return self.jobs.size_J.shape[0] + unit
    return self.shape_J[job]


cdef int move_to_new_block(KeptReservations self, Py_ssize_t capacity) except -1:
    cdef Reservation *block = <Reservation *> reallocate(NULL, capacity * sizeof(Reservation))
    if self.count:
        memcpy(block, self.items, self.count * sizeof(Reservation))
    PyMem_Free(self.block)
    self.block = self.items = block
    self.capacity = capacity
    return 0


cdef int remove_leavers(KeptReservations self) except -1:
    cdef Py_ssize_t position
    self.has_leavers = False
    for position in reversed(range(self.count)):
        if self.listing_P[self.items[position].unit] == LEFT:
            self.hold(&self.items[position], sign=-1)
            self.give_up(&self.items[position])
            self.remove(position)
    return 0


cdef int read_positions(KeptReservations self, Order order) except -1:
    cdef const int64_t[::1] job_Q = order.members_Q()
    cdef Py_ssize_t position
    for position in range(job_Q.shape[0]):
        self.position_J[job_Q[position]] = position
    for position in range(self.count):
        self.items[position].position = self.position_J[self.jobs.job_P[self.items[position].unit]]
    return 0


cdef Py_ssize_t first_overtaken(KeptReservations self, Py_ssize_t sorted_count, bint skips_kept_out) except -1:
    """Return the first position whose unit a later one precedes in the order, or ``count``. The first ``sorted_count`` are in order."""
    cdef Py_ssize_t position, first = self.count
    cdef const Reservation *foremost = NULL  # of those behind the position
    for position in reversed(range(self.count)):
        if skips_kept_out and is_kept_out(self, &self.items[position]):
            continue
        if foremost != NULL and compare_positions(foremost, &self.items[position]) < 0:
            first = position
        elif position < sorted_count:
            break
        else:
            foremost = &self.items[position]
    return first


cdef inline bint is_kept_out(KeptReservations self, const Reservation *reservation) except -1:
    cdef bint has_start = UNBOOKED < reservation.start_ns < ENDLESS
    return not has_start and keeps_out(self.timeline.final, reservation.unit)


cdef int compare_positions(const void *first, const void *second) noexcept nogil:
    cdef const Reservation *one = <const Reservation *> first
    cdef const Reservation *other = <const Reservation *> second
    return -1 if one.position < other.position or (one.position == other.position and one.unit < other.unit) else 1


cdef inline int64_t pod_count_of(KeptReservations self, Booking *booking) noexcept:
    return booked_amounts(booking)[self.resources.resource_count - 1]  # the last resource is the number of Pods


cdef inline int hold_nodes(KeptReservations self, Reservation *reservation, int64_t sign) except -1:
    cdef Py_ssize_t index
    for index in range(reservation.booking_count):
        self.timeline.hold(booking_at(self, reservation, index), sign)
    self.timeline.kept_count += sign * reservation.booking_count
    return 0


cdef inline int hold_quota(KeptReservations self, Reservation *reservation, int64_t sign) except -1:
    if self.forecast.quotas is not None and UNBOOKED < reservation.start_ns < ENDLESS:
        self.forecast.quotas.book(self.jobs.job_P[reservation.unit], reservation.start_ns, reservation.length_ns, sign)
    return 0


cdef int adopt_bookings(KeptReservations self, Reservation *reservation) except -1:
    """Move what the timeline has just booked to a reservation, so that it outlasts the pass."""
    cdef Timeline timeline = self.timeline
    cdef Py_ssize_t index
    cdef size_t size = timeline.booked_count * timeline.booked.shape[1] * sizeof(int64_t)
    reservation.bookings = <int64_t *> reallocate(reservation.bookings, size)
    memcpy(reservation.bookings, &timeline.booked[0, 0], size)
    reservation.booking_count = timeline.booked_count
    reservation.rows = 0
    for index in range(reservation.booking_count):
        reservation.rows |= row_bit(booking_at(self, reservation, index).row)
    timeline.keep_booked()
    return 0


cdef inline int64_t rebooked_until(KeptReservations self, const Reservation *reservation, Booking *old) noexcept:
    """Return the end of a new booking that starts no later than an old one, and takes as much of its node; or 0."""
    cdef Py_ssize_t index
    cdef Booking *new
    cdef UnitRequest request = self.resources.request_like(reservation.unit, reservation.unit)
    if request.gpu_milli or is_unequal(self.resources, reservation.unit, &request):
        return 0
    for index in range(self.timeline.booked_count):
        new = <Booking *> &self.timeline.booked[index, 0]
        if new.row == old.row and new.start_ns <= old.start_ns and pod_count_of(self, new) >= pod_count_of(self, old):
            return new.end_ns
    return 0


cdef inline Detail detail_of(NodeResources resources) noexcept:
    if resources.is_pooled:
        return SLOTS
    return NODES if resources.hides_gpus or resources.width == resources.resource_count else SINGLE_GPUS


cdef void note_layout(KeptReservations self) noexcept:
    self.layout_version = self.resources.layout_version
    self.nodes_version = self.resources.nodes_version
    self.detail = detail_of(self.resources)


cdef int book_again(KeptReservations self) except -1:
    """Book the nodes of all reservations in the same model as they were made in, or in a finer one.

    A coarser model had only slots, or only whole GPUs. Those are all alike, so each finds room if they go in order of their starts.
    """
    cdef Py_ssize_t position
    cdef Reservation *reservation
    cdef UnitRequest lower
    for _, position in sorted([(self.items[position].start_ns, position) for position in range(self.count)]):
        reservation = &self.items[position]
        reservation.seen_gains = -1
        if is_cancelled(self, reservation):  # the new model need not allow for its job
            reservation.booking_count = 0
        if not reservation.booking_count:
            continue
        if self.detail == detail_of(self.resources):
            hold_nodes(self, reservation, sign=1)
        elif self.detail == SLOTS:
            lower = self.resources.minimum_request(reservation.unit)
            hold_quota(self, reservation, sign=-1)
            self.forecast.book_earliest(reservation.unit, &lower, reservation.start_ns, before_ns=reservation.start_ns + 1)
            hold_quota(self, reservation, sign=1)
            adopt_bookings(self, reservation)
        else:
            book_on_same_nodes(self, reservation)
    return 0
