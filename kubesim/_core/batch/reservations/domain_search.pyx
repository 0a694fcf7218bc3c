"""The searches that backfilling makes in a ``Timeline``, for a job with a topology. They go domain by domain instead of node by node.

The references are the timeline's own ``earliest``, ``reserve`` and ``fits_around``. timeline.pyx and domains.pyx explain the terms.

For each domain, the track ``future`` has how many Pods of one kind fit there at each time. It is read from the nodes only after one of them
has changed. Its minimum over a job's run time is only an upper bound of the room, since each Pod must stay on one node. For example, one
node of a rack is free until t=50 and another from t=50. The track is then 1 throughout, but no Pod can run from t=0 to t=100. So if a
reservation begins in a domain after the start that is being tried, the search counts again on each node. EASY never needs that, since it
has no other reservation.

In that track, ``last_ns`` is the start of the domain's last reservation, and ``pod_count`` is the bound. The array suffix D is for domains.
A unit is a gang, or one Pod of any other job.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.stdint cimport INT64_MAX, INT64_MIN

from kubesim._core.batch.heap cimport Item, heapify, sift_down
from kubesim._core.batch.memory cimport reallocate
from kubesim._core.batch.nodes.domains cimport RowList, clear_room, in_segments, rows_in
from kubesim._core.batch.nodes.fronts cimport is_within
from kubesim._core.batch.nodes.node_resources cimport add_scaled, cached_rooms, free_room, without_count
from kubesim._core.batch.reservations.track cimport Track, add_change, change_amounts, change_time
from kubesim._core.replay.position cimport ENDLESS


@cython.final
cdef class DomainSearch:
    """Serves the requests for which ``has_cached_rooms`` is true."""

    def __init__(self, Timeline timeline not None):
        self.timeline = timeline
        self.resources = timeline.resources
        self.domains = timeline.resources.domains

    def __dealloc__(self):
        PyMem_Free(self.spare_D)

    cdef int64_t earliest(self, const UnitRequest *request, int64_t from_ns, int64_t length_ns, int64_t before_ns) except -1:
        """As ``Timeline.earliest``, but the heap holds domains instead of nodes. The timeline's ``booked`` must be empty."""
        cdef Item *heap = self.timeline.heap
        cdef Py_ssize_t domain, domain_count = self.domains.count_L[request.topology.label]
        self.resources.shortcuts.searched_domains += 1
        self.unbounded = without_count(request)
        self.room_D = cached_rooms(self.resources, request)
        self.start_ns = from_ns
        self.length_ns = length_ns
        self.total = 0
        for domain in range(domain_count):
            update_future(self, domain)
            self.room_D[domain].future.pod_count = 0
            heap[domain] = Item(update_bound(self, domain), domain)
        heapify(heap, domain_count)
        while self.total < request.count or not confirms_total(self, domain_count, request.count):
            self.start_ns = heap[0].key
            if self.start_ns >= before_ns:
                return ENDLESS
            while heap[0].key == self.start_ns:
                heap[0].key = update_bound(self, heap[0].value)
                sift_down(heap, domain_count, 0)
        return self.start_ns

    cdef int reserve(self, const UnitRequest *request) except -1:
        """Reserve what ``earliest`` has just found."""
        cdef Py_ssize_t domain
        for domain in self.domains.chosen[: choose_domains(self, request)]:
            count_on_nodes(self, domain)
            self.timeline.reserve_in(domain, request, self.start_ns, self.length_ns)
        return 0

    cdef int preview(self, const UnitRequest *request, int64_t length_ns) except -1:
        """Find the start and the domains of the only reservation of a pass, without booking its nodes."""
        cdef Py_ssize_t domain
        cdef int64_t change_count = 0
        for domain in range(self.domains.count):
            change_count += self.domains.version_LD[request.topology.label, domain]
        if length_ns and change_count == self.preview_change_count and is_previewed(self, request):  # as after most arrivals
            return 0
        self.preview_change_count = change_count
        self.previewed = request[0]
        self.preview_version = self.domains.layout_version
        self.reserved_ns = self.earliest(request, self.timeline.now_ns + 1, length_ns, ENDLESS) if length_ns else ENDLESS
        if self.reserved_ns == ENDLESS:
            return 0
        self.spare_D = <int64_t *> reallocate(self.spare_D, self.domains.count * sizeof(int64_t))
        for domain in range(self.domains.count):
            self.spare_D[domain] = INT64_MAX
        for domain in self.domains.chosen[: choose_domains(self, request)]:
            self.spare_D[domain] = self.domains.items[domain].room - self.domains.items[domain].pod_count
        return 0

    cdef bint lacks_spare_room(self, const UnitRequest *request, int64_t length_ns) except -1:
        """Return True only if a unit that starts now would delay the reservation of ``preview``, whichever nodes it is given.

        For example, a rack will have room for 18 of the reserved Pods, and 16 take it. If 8 of its nodes are free now, only 2 equal or
        larger Pods can stay there beyond that start.
        """
        if self.timeline.now_ns + length_ns <= self.reserved_ns or self.reserved_ns == ENDLESS or not is_no_smaller(self, request):
            return False
        cdef DomainRoom *room_D = cached_rooms(self.resources, request)
        cdef Py_ssize_t domain
        cdef int64_t total = 0
        for domain in range(self.domains.count_L[request.topology.label]):
            total += in_segments(&request.topology, min(free_room(self.resources, request, room_D, domain), self.spare_D[domain]))
            if total >= request.count:
                return False
        self.resources.shortcuts.refused_by_preview += 1
        return True

    cdef bint has_room(self, const UnitRequest *request, int64_t length_ns) except -1:
        """Return whether a unit can run from now for ``length_ns`` without delaying a reservation."""
        cdef DomainRoom *room_D = cached_rooms(self.resources, request)
        cdef int64_t until_ns = self.timeline.now_ns + length_ns
        cdef int64_t room, total = 0
        cdef Py_ssize_t domain, row
        cdef RowList nodes
        for domain in range(self.domains.count_L[request.topology.label]):
            if free_room(self.resources, request, room_D, domain) < request.topology.segment_size:
                continue
            room = 0
            nodes = rows_in(self.domains, &request.topology, domain)
            for row in nodes.rows[: nodes.count]:
                room += self.timeline.count_around(row, request, request, until_ns)
            total += in_segments(&request.topology, room)
            if total >= request.count:
                return True
        return False


cdef inline bint is_previewed(DomainSearch self, const UnitRequest *request) noexcept:
    """Return whether the last preview has found a start for the same unit, and that is still to come."""
    if self.preview_version != self.domains.layout_version or not self.timeline.now_ns < self.reserved_ns < ENDLESS:
        return False
    return request.amounts == self.previewed.amounts and request.count == self.previewed.count


cdef inline bint is_no_smaller(DomainSearch self, const UnitRequest *request) noexcept:
    """Return whether a request has the same domains and allowed nodes as the previewed one, and its Pods are at least as large."""
    cdef const UnitRequest *previewed = &self.previewed
    if self.preview_version != self.domains.layout_version or request.topology.label != previewed.topology.label:
        return False
    if request.allowed_N != previewed.allowed_N or previewed.gpu_milli:
        return False
    return is_within(previewed.amounts, request.amounts, self.resources.resource_count)


cdef Py_ssize_t choose_domains(DomainSearch self, const UnitRequest *request) noexcept:
    """Call ``Domains.choose`` for the start that ``earliest`` has just found."""
    cdef Py_ssize_t domain
    clear_room(self.domains)
    for domain in range(self.domains.count_L[request.topology.label]):
        self.domains.items[domain].room = self.room_D[domain].future.pod_count
    return self.domains.choose(request.topology.segment_size, request.count)


cdef inline int update_future(DomainSearch self, Py_ssize_t domain) except -1:
    cdef DomainRoom *room = &self.room_D[domain]
    cdef int64_t version = self.domains.version_LD[self.unbounded.topology.label, domain]
    if room.future_version == version:
        return 0
    cdef RowList nodes = rows_in(self.domains, &self.unbounded.topology, domain)
    cdef Py_ssize_t position, row
    cdef int64_t node_count = 0  # the nodes of a gang are often consecutive and equal, and are then added together
    room.future.count = 0
    room.future.last_ns = 0
    for position in range(nodes.count):
        row = nodes.rows[position]
        node_count += self.unbounded.allowed_N[row] != 0
        room.future.last_ns = max(room.future.last_ns, self.timeline.tracks[row].last_ns)
        if node_count and (position + 1 == nodes.count or not are_equal(self, row, nodes.rows[position + 1])):
            add_nodes(self, &room.future, row, node_count)
            node_count = 0
    room.future_version = version
    return 0


cdef inline bint are_equal(DomainSearch self, Py_ssize_t row, Py_ssize_t other) noexcept:
    """Return whether two nodes have the same amounts free at all times."""
    cdef const Track *track = &self.timeline.tracks[row]
    cdef const Track *other_track = &self.timeline.tracks[other]
    cdef Py_ssize_t index, width = self.timeline.width
    if track.count != other_track.count:
        return False
    for index in range(track.count * (width + 1)):
        if track.changes[index] != other_track.changes[index]:
            return False
    for index in range(width):
        if self.resources.free_NC[row, index] != self.resources.free_NC[other, index]:
            return False
    return True


cdef inline int add_nodes(DomainSearch self, Track *future, Py_ssize_t row, int64_t node_count) except -1:
    """Add to a domain's ``future`` how many Pods fit at each time on ``node_count`` nodes that are equal to the one in ``row``."""
    cdef const Track *track = &self.timeline.tracks[row]
    cdef Py_ssize_t index, column, width = self.timeline.width
    cdef int64_t *free_C = &self.timeline.running_free_C[0]
    cdef int64_t change
    for column in range(width):
        free_C[column] = self.resources.free_NC[row, column]
    cdef int64_t count = self.resources.count_on_node(free_C, &self.unbounded)
    if count:
        add_change(future, INT64_MIN, &count, node_count, width=1)
    for index in range(track.count):
        add_scaled(free_C, change_amounts(track, index, width), 1, width)
        if change := self.resources.count_on_node(free_C, &self.unbounded) - count:
            add_change(future, change_time(track, index, width), &change, node_count, width=1)
            count += change
    return 0


cdef inline int64_t update_bound(DomainSearch self, Py_ssize_t domain) noexcept:
    """Compute a domain's bound for the present start from ``future``. Return the next start that may allow another segment."""
    cdef Track *future = &self.room_D[domain].future
    cdef int64_t until_ns = min(self.start_ns + self.length_ns - 1, future.last_ns)
    cdef int64_t count = 0
    cdef Py_ssize_t index = 0
    while index < future.count and change_time(future, index, 1) <= self.start_ns:
        count += change_amounts(future, index, 1)[0]
        index += 1
    cdef int64_t bound = count
    while bound and index < future.count and change_time(future, index, 1) <= until_ns:
        count += change_amounts(future, index, 1)[0]
        bound = min(bound, count)
        index += 1
    return set_bound(self, future, bound, from_ns=self.start_ns + 1)


cdef inline int64_t set_bound(DomainSearch self, Track *future, int64_t bound, int64_t from_ns) noexcept:
    """Store a bound and update ``total``. Return the first start, ``from_ns`` or later, that allows another segment, or ENDLESS."""
    cdef int64_t usable = in_segments(&self.unbounded.topology, bound)
    self.total += usable - in_segments(&self.unbounded.topology, future.pod_count)
    future.pod_count = bound
    cdef int64_t missing = usable + self.unbounded.topology.segment_size
    cdef int64_t time_ns, start_ns = from_ns
    cdef Py_ssize_t index
    for index in range(future.count):
        time_ns = change_time(future, index, 1)
        if missing > 0:
            start_ns = max(start_ns, time_ns)
        elif time_ns >= start_ns + self.length_ns or time_ns > future.last_ns:
            return start_ns
        missing -= change_amounts(future, index, 1)[0]
    return ENDLESS if missing > 0 else start_ns


cdef bint confirms_total(DomainSearch self, Py_ssize_t domain_count, int64_t pod_count) noexcept:
    """Return whether so many Pods really fit from the present start. If so, each bound that holds a segment is now exact."""
    cdef Item *entry
    cdef Track *future
    cdef Py_ssize_t position
    cdef int64_t segment_size = self.unbounded.topology.segment_size
    for position in range(domain_count):
        entry = &self.timeline.heap[position]
        future = &self.room_D[entry.value].future
        if future.pod_count >= segment_size:
            entry.key = update_bound(self, entry.value)
        if future.pod_count >= segment_size and future.last_ns > self.start_ns and self.total >= pod_count:
            self.resources.shortcuts.confirmed_domains += 1
            entry.key = count_on_nodes(self, entry.value)
        if self.total < pod_count:
            heapify(self.timeline.heap, domain_count)
            return False
    return True


cdef int64_t count_on_nodes(DomainSearch self, Py_ssize_t domain) noexcept:
    """As ``update_bound``, but exactly. This sets the ``pod_count`` of each node."""
    cdef RowList nodes = rows_in(self.domains, &self.unbounded.topology, domain)
    cdef Track *tracks = self.timeline.tracks
    cdef Py_ssize_t row, counted_row = -1
    cdef int64_t room = 0
    cdef int64_t retry_ns = ENDLESS
    for row in nodes.rows[: nodes.count]:
        if not self.unbounded.allowed_N[row]:
            continue
        if counted_row < 0 or tracks[row].last_ns != tracks[counted_row].last_ns or not are_equal(self, row, counted_row):
            retry_ns = min(retry_ns, self.timeline.count_from(row, &self.unbounded, self.start_ns, self.length_ns))
            counted_row = row
        tracks[row].pod_count = tracks[counted_row].pod_count
        room += tracks[row].pod_count
    return set_bound(self, &self.room_D[domain].future, room, from_ns=retry_ns)
