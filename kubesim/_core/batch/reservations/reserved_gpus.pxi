# The single GPUs of kept reservations, once Pods share GPUs. reservations.pyx explains the terms.
#
# The scheduler gives a Pod the fullest GPU on which it fits, and knows nothing of reservations. So when a reservation is due, the later
# ones on its nodes make way: they get other GPUs there, at the same times. Only if that fails is the scheduler told which GPUs to use.
#
# For example, a GPU has 0.25 taken until t=200, and is reserved whole from then. A share of 0.5 is due at t=100 for an hour, on a second
# GPU. The scheduler would put it on the first. If the second is empty, the whole reservation moves there. If it is not, the share must.

cdef bint makes_way_for_scheduler(KeptReservations self, Reservation *due) except -1:
    """Let the other reservations avoid the GPUs that the scheduler will give a unit that starts now. Return False if they cannot."""
    cdef Reservation chosen = due[0]
    cdef bytearray bookings = copy_bookings(self, due)
    chosen.bookings = <int64_t *> <char *> bookings
    choose_as_scheduler(self, &chosen)
    if self.has_room_now(&chosen):
        return True
    hold_nodes(self, &chosen, sign=1)
    cdef bint has_made_way = reassign_gpus(self, due)
    hold_nodes(self, &chosen, sign=-1)
    return has_made_way


cdef bytearray copy_bookings(KeptReservations self, const Reservation *reservation):
    cdef Py_ssize_t size = reservation.booking_count * self.timeline.booked.shape[1] * sizeof(int64_t)
    return bytearray((<char *> reservation.bookings)[:size])


cdef void choose_as_scheduler(KeptReservations self, Reservation *reservation) noexcept:
    """Set the bookings of a reservation to what its Pods would take of their nodes now."""
    cdef NodeResources resources = self.resources
    cdef Py_ssize_t index, pod = reservation.unit
    cdef size_t row_bytes = resources.width * sizeof(int64_t)
    cdef int64_t pod_count
    cdef int64_t *free_C
    cdef Booking *booking
    cdef UnitRequest request
    for index in range(reservation.booking_count):
        booking = booking_at(self, reservation, index)
        memcpy(&resources.scratch_NC[booking.row, 0], &resources.free_NC[booking.row, 0], row_bytes)
    for index in range(reservation.booking_count):
        booking = booking_at(self, reservation, index)
        free_C = &resources.scratch_NC[booking.row, 0]
        request = resources.request_like(reservation.unit, pod)
        pod_count = pod_count_of(self, booking)
        memcpy(booked_amounts(booking), free_C, row_bytes)  # the amounts are what was free before, minus what is left then
        for _ in range(pod_count):
            resources.subtract_pod(free_C, &request, free_C, starts_later=False)
        add_scaled(booked_amounts(booking), free_C, -1, resources.width)
        pod += pod_count


cdef bint reassign_gpus(KeptReservations self, const Reservation *due) except -1:
    """Give the other reservations on a reservation's nodes new GPUs, in order of their starts. If any finds none, change nothing."""
    cdef Py_ssize_t position
    cdef Reservation *other
    cdef list saved = []
    for position in range(self.count):
        other = &self.items[position]
        if other != due and other.booking_count and other.rows & due.rows:
            saved.append((other.start_ns, position, copy_bookings(self, other)))
            hold_nodes(self, other, sign=-1)
    saved.sort()
    if all([book_on_same_nodes(self, &self.items[position]) for _, position, _ in saved]):
        return True
    for _, position, bookings in saved:
        other = &self.items[position]
        hold_nodes(self, other, sign=-1)
        memcpy(other.bookings, <char *> bookings, len(bookings))
        hold_nodes(self, other, sign=1)
    return False


cdef bint book_on_same_nodes(KeptReservations self, Reservation *reservation) except -1:
    """Book the nodes of a reservation that are not held, with the best GPUs there. Return whether each Pod has found GPUs."""
    cdef Py_ssize_t index, column, pod = reservation.unit
    cdef int64_t missing_milli = 0
    cdef Booking *booking
    cdef UnitRequest request
    for index in range(reservation.booking_count):
        booking = booking_at(self, reservation, index)
        request = self.resources.request_like(reservation.unit, pod)
        self.timeline.book(booking.row, &request, pod_count_of(self, booking), reservation.start_ns, reservation.length_ns)
        missing_milli += pod_count_of(self, booking) * request.gpu_milli
        pod += pod_count_of(self, booking)
    adopt_bookings(self, reservation)
    for index in range(reservation.booking_count):
        for column in range(self.resources.resource_count, self.resources.width):
            missing_milli -= booked_amounts(booking_at(self, reservation, index))[column]
    return not missing_milli


cdef dict reserved_gpus(KeptReservations self, Reservation *reservation):
    """Return the indices of the reserved GPUs on each row."""
    cdef Py_ssize_t index, column, first_column = self.resources.resource_count
    cdef Booking *booking
    cdef dict gpus = {}
    for index in range(reservation.booking_count):
        booking = booking_at(self, reservation, index)
        for column in range(first_column, self.resources.width):
            if booked_amounts(booking)[column]:
                gpus.setdefault(booking.row, set()).add(column - first_column)
    return gpus
