# Declarations for reservations.pyx, which keeps a reservation for each waiting unit (a gang, or one Pod of any other job).
# ENDLESS is the time "never". Array suffixes: J jobs, P Pods.
cimport cython
from libc.stdint cimport int64_t, uint8_t, uint64_t

from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.nodes.node_model cimport Detail
from kubesim._core.batch.nodes.node_resources cimport NodeResources, UnitRequest
from kubesim._core.batch.orders.order cimport Order
from kubesim._core.batch.reservations.forecast cimport Forecast
from kubesim._core.batch.reservations.gains cimport GainLog
from kubesim._core.batch.reservations.timeline cimport Booking, Timeline
from kubesim._core.replay.steps cimport Fifo

cdef enum:
    UNBOOKED = -1  # as a start


cdef struct Reservation:
    Py_ssize_t unit
    int64_t position        # its job's position in the queue's order
    int64_t shape           # equal only for units that fit in the same places
    int64_t start_ns        # UNBOOKED; or ENDLESS if there is no time at which the unit fits
    int64_t length_ns
    int64_t *bookings       # laid out as the rows of ``Timeline.booked``, in the order of the unit's Pods
    Py_ssize_t booking_count
    uint64_t rows           # ``row_bit`` of each booking
    # As of the last search for its start:
    int64_t round           # ``KeptReservations.round``
    int64_t seen_gains      # ``GainLog.count``, or -1 if gains have passed that are not in the log
    int64_t seen_quota_gains
    int64_t admitted_ns     # the first start that its quota alone allowed


@cython.final
cdef class KeptReservations:
    cdef Forecast forecast
    cdef Jobs jobs
    cdef NodeResources resources
    cdef Timeline timeline
    cdef GainLog gains
    cdef const int64_t[::1] shape_J

    cdef Reservation *block            # the memory that ``items`` points into
    cdef Reservation *items            # in the queue's order
    cdef Py_ssize_t count, capacity    # both from ``items`` on
    cdef uint8_t[::1] listing_P        # by unit: UNLISTED, LISTED or LEFT
    cdef Fifo newcomers                # the units that may have joined the queue since ``follow_queue``
    cdef bint has_leavers              # whether any unit is LEFT
    cdef int64_t[::1] position_J
    cdef bint has_fixed_positions
    cdef bint is_sorted                # false after ``put_first``

    cdef int64_t round                 # each reservation may move once in a round
    cdef int64_t layout_version, nodes_version  # those of ``resources`` for which the bookings hold
    cdef Detail detail                 # that of the model then

    cdef int unit_changed(self, Py_ssize_t unit) except -1
    cdef bint follow_queue(self, Order order) except -1
    cdef int follow_nodes(self) except -1
    cdef int put_first(self, Py_ssize_t job) except -1
    cdef int remove(self, Py_ssize_t position) except -1
    cdef int drop_from(self, Py_ssize_t first) except -1
    cdef int hold_from(self, Py_ssize_t first, int64_t sign) except -1
    cdef int64_t priority_at(self, Py_ssize_t position) noexcept
    cdef Reservation *first_booked(self) noexcept

    cdef int hold(self, Reservation *reservation, int64_t sign) except -1
    cdef int replace(self, Reservation *reservation, int64_t start_ns) except -1
    cdef void give_up(self, Reservation *reservation) noexcept
    cdef list rows_of(self, Reservation *reservation)
    cdef bint has_room_now(self, Reservation *reservation) noexcept
    cdef dict settle_gpus(self, Reservation *reservation)


cdef inline Booking *booking_at(KeptReservations self, const Reservation *reservation, Py_ssize_t index) noexcept:
    return <Booking *> (reservation.bookings + index * self.timeline.booked.shape[1])
