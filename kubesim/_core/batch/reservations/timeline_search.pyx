"""Answer the questions that backfilling asks of a ``Timeline``, without visiting every node.

The references are the timeline's own ``earliest``, ``reserve`` and ``fits_around``, and timeline.pyx explains the terms.

The first time at which a node has the room free, however briefly, is a lower bound of the start there. For example, a Pod needs 4 cores for
100 s. Node 0 has them from t=20, but a reservation takes them from t=50 to t=300. Node 1 has them from t=70, and node 2 from t=90. The
search visits node 0 first, for its bound of 20, and finds the start t=300. Node 1 then gives t=70. Node 2 is free only from t=90, so the
search skips it. A unit is a gang, or one Pod of any other job.
"""

cimport cython
from libc.stdint cimport INT64_MAX, uint8_t
from libc.string cimport memcpy

from kubesim._core.batch.heap cimport Item, precedes
from kubesim._core.batch.nodes.node_index cimport ANY_BOUND, FREE_NOW
from kubesim._core.batch.nodes.node_resources cimport ANYWHERE, WITHIN_LIMITS, NodeResources, add_scaled, added_to_total, begin_total
from kubesim._core.batch.reservations.timeline cimport Booking, emptiness_of
from kubesim._core.batch.reservations.track cimport Track, change_amounts, change_time
from kubesim._core.replay.position cimport ENDLESS

cdef enum:
    # While reservations move, each search changes nodes that the index must then read again.
    INDEXED_MOVE_NODES_MIN = 256  # shrinks to 1
    SOUGHT_CHANGES_MIN = 32  # shrinks to 1

include "track_cursor.pxi"


@cython.final
cdef class TimelineSearch(NodeIndex):
    """An index of the nodes by the time at which they have room."""

    def __init__(self, Timeline timeline not None):
        NodeIndex.__init__(self, timeline.resources)
        self.timeline = timeline

    cdef int64_t earliest(self, const UnitRequest *request, int64_t from_ns, int64_t length_ns, int64_t before_ns) except -1:
        """As ``Timeline.earliest``, for a unit that takes a single node. Set ``best_row`` to the node to book."""
        cdef Py_ssize_t row
        self.from_ns = from_ns
        self.length_ns = length_ns
        self.best_ns = before_ns - 1
        self.best_row = -1
        if prefers_index(self, request, before_ns):
            self.resources.shortcuts.indexed_reservations += 1
            while (row := self.timeline.take_changed_row()) >= 0:
                self.note_change(row)
            self.search(request, bound_min=FREE_NOW, bound_max=ANY_BOUND)
        else:
            self.resources.shortcuts.scanned_reservations += 1
            self.request = request
            visit_all(self)
        return self.best_ns if self.best_row >= 0 else ENDLESS

    cdef int64_t first_on(self, Py_ssize_t row, const UnitRequest *request, int64_t from_ns, int64_t length_ns, int64_t before_ns) noexcept:
        """As ``earliest``, on one node."""
        self.request = request
        self.from_ns = from_ns
        self.length_ns = length_ns
        self.best_ns = before_ns - 1
        return first_start(self, row)

    cdef int read_node(self, Py_ssize_t row) except -1:
        cdef const Track *track = &self.timeline.tracks[row]
        cdef Py_ssize_t index, width = self.timeline.width
        cdef int64_t *free_C = &self.timeline.running_free_C[0]
        memcpy(free_C, &self.resources.free_NC[row, 0], width * sizeof(int64_t))
        self.offer(free_C, FREE_NOW)
        for index in range(track.count):
            add_scaled(free_C, change_amounts(track, index, width), 1, width)
            if self.offer(free_C, change_time(track, index, width)):
                break
        return 0

    cdef int visit(self, Py_ssize_t row) except -1:
        cdef int64_t start_ns = first_start(self, row)
        if start_ns == ENDLESS:
            return 0
        if start_ns < self.best_ns or self.best_row < 0 or precedes(tie_breaker(self, row), tie_breaker(self, self.best_row)):
            self.best_ns = start_ns
            self.best_row = row
            self.bound_max = start_ns
        return 0

    cdef bint has_room(self, const UnitRequest *lower, const UnitRequest *upper, int64_t length_ns) noexcept:
        """Return whether a unit can run from now for ``length_ns`` without delaying a reservation."""
        cdef int64_t total = 0
        cdef int64_t until_ns = self.timeline.now_ns + length_ns
        # This is asked again after each booking, and few bookings touch the node that had room before.
        if self.roomy_row < self.timeline.row_count and self.timeline.count_around(self.roomy_row, lower, upper, until_ns) >= lower.count:
            return True
        cdef Py_ssize_t position = -1
        cdef int64_t count
        begin_total(self.resources, lower)
        while (position := self.resources.next_with_room(lower, position + 1)) >= 0:
            self.roomy_row = lower.partition.rows[position]
            count = self.timeline.count_around(self.roomy_row, lower, upper, until_ns)
            total += added_to_total(self.resources, lower, self.roomy_row, count)
            if total >= lower.count:
                return True
        return False

    cdef int set_limits(self, const UnitRequest *lower, const UnitRequest *upper, int64_t length_ns, int64_t *limit_N) noexcept:
        """As ``Timeline.fits_around`` for a unit that has room, but ``limit_N`` is not set for the verdict ANYWHERE.

        Only a booked node can take fewer Pods than fit on it now. For example, 2, 1 and 3 Pods fit on three nodes, and a booking leaves
        room for one on the last. The limits are then [2, 1, 1]. If it left room for all three, no other node would be read.
        """
        cdef Timeline timeline = self.timeline
        cdef Py_ssize_t index, row
        cdef int64_t count, fitting_count, until_ns = timeline.now_ns + length_ns
        cdef int verdict = ANYWHERE
        # There may be fewer nodes than bookings. And for a unit that never ends, the timeline counts with ``upper`` on every node.
        if timeline.booked_count > lower.partition.row_count or until_ns > ENDLESS:
            return timeline.fits_around(lower, upper, length_ns, limit_N)
        for index in range(timeline.booked_count):
            row = (<Booking *> &timeline.booked[index, 0]).row
            fitting_count = self.resources.count_on_node(&self.resources.free_NC[row, 0], lower) if lower.allowed_N[row] else 0
            count = timeline.count_around(row, lower, upper, until_ns) if fitting_count else 0
            if count == fitting_count:
                continue
            if verdict == ANYWHERE:
                verdict = WITHIN_LIMITS
                self.resources.shortcuts.limits_from_bookings += 1
                count_fitting(self.resources, lower, limit_N)
            limit_N[row] = count
        return verdict


cdef inline bint prefers_index(TimelineSearch self, const UnitRequest *request, int64_t before_ns) noexcept:
    # By a later time, most nodes have had room. A list of nodes that is no partition has no leaves in the index.
    if not self.resources.is_indexed or self.from_ns != self.timeline.now_ns + 1 or request.partition.first_entry < 0:
        return False
    return before_ns == ENDLESS or self.resources.row_count >= INDEXED_MOVE_NODES_MIN


cdef void visit_all(TimelineSearch self) noexcept:
    """Find the best start and row for the request without the index."""
    cdef const UnitRequest *request = self.request
    cdef Py_ssize_t row
    cdef int64_t start_ns
    cdef Item tie, best_tie = Item(INT64_MAX, -1)
    for row in request.partition.rows[: request.partition.row_count]:
        if not request.allowed_N[row]:
            continue
        tie = tie_breaker(self, row)
        if self.best_ns == self.from_ns and not precedes(tie, best_tie):  # no start is earlier, so the node's changes need not be read
            continue
        start_ns = first_start(self, row)
        if start_ns < self.best_ns or (start_ns != ENDLESS and precedes(tie, best_tie)):
            self.best_ns = start_ns
            self.best_row = row
            best_tie = tie


cdef void count_fitting(NodeResources resources, const UnitRequest *request, int64_t *count_N) noexcept:
    """Write how many of the requested Pods fit on each node now."""
    cdef Py_ssize_t row, column, width = resources.width, row_count = resources.row_count
    cdef const int64_t *free_NC = &resources.free_NC[0, 0]
    cdef const uint8_t *allowed_N = request.allowed_N
    cdef int64_t amount
    # These loops have no branch, since the processor cannot predict which nodes have room.
    for row in range(row_count):
        count_N[row] = allowed_N[row]
    for column in range(resources.resource_count):
        amount = request.amounts[column]
        for row in range(row_count if amount else 0):
            count_N[row] &= free_NC[row * width + column] >= amount
    if request.count > 1 or request.gpu_milli:
        for row in range(row_count):
            if count_N[row]:
                count_N[row] = resources.count_on_node(free_NC + row * width, request)


cdef inline Item tie_breaker(TimelineSearch self, Py_ssize_t row) noexcept:
    return Item(emptiness_of(self.timeline, row), row)


cdef inline int64_t first_start(TimelineSearch self, Py_ssize_t row) noexcept:
    """Return the first start from ``from_ns`` on at which the request fits on a node, or ENDLESS if that is later than ``best_ns``."""
    cdef int64_t spare_R[4]
    cdef Py_ssize_t resource_count = self.resources.resource_count
    if self.request.gpu_milli:
        return self.timeline.earliest_on(row, self.request, self.from_ns, self.length_ns, self.best_ns)
    # With a constant count, the compiler keeps ``spare_R`` in registers.
    if resource_count == 1:
        return scan_track(self, row, spare_R, 1)
    if resource_count == 3:
        return scan_track(self, row, spare_R, 3)
    if resource_count == 4:
        return scan_track(self, row, spare_R, 4)
    return scan_track(self, row, &self.timeline.running_free_C[0], resource_count)


cdef inline int64_t scan_track(TimelineSearch self, Py_ssize_t row, int64_t *spare_R, Py_ssize_t resource_count) noexcept:
    """Do ``first_start`` in one pass over a node's changes. ``spare_R`` is scratch space for what is free beyond the request."""
    cdef const Track *track = &self.timeline.tracks[row]
    cdef Py_ssize_t index, resource, width = self.timeline.width
    cdef int64_t needed, time_ns
    cdef int64_t start_ns = self.from_ns
    cdef int64_t sign_bits = 0  # negative while any resource is short
    cdef const int64_t *free_C = &self.resources.free_NC[row, 0]
    cdef Py_ssize_t first = 0
    if track.count >= SOUGHT_CHANGES_MIN and start_ns <= self.best_ns:
        free_C = &self.timeline.min_free_C[0]
        seek(self.timeline, row, start_ns, &self.timeline.min_free_C[0])
        first = track.cursor
    for resource in range(resource_count):
        needed = self.request.count * self.request.amounts[resource]
        spare_R[resource] = free_C[resource] - needed if needed else ENDLESS
        sign_bits |= spare_R[resource]
    for index in range(first, track.count):
        time_ns = change_time(track, index, width)
        start_ns = max(start_ns, time_ns & (sign_bits >> 63))  # a shortage delays the start to this change; a branch would be slower
        if start_ns > self.best_ns:
            return ENDLESS
        if time_ns >= start_ns + self.length_ns:
            return start_ns
        sign_bits = 0
        for resource in range(resource_count):
            spare_R[resource] += change_amounts(track, index, width)[resource]
            sign_bits |= spare_R[resource]
    return start_ns if sign_bits >= 0 else ENDLESS
