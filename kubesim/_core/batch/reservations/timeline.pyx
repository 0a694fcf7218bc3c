"""Predict the free resources of each node over time, so that a batch queue can backfill without delaying the jobs at its head.

Each node has a ``Track``: the expected changes to its free resources, sorted by time. The end of a running Pod frees resources. A job that
does not fit yet can reserve them, from its start to its end. For example, a node has 2 free CPUs, a Pod with 6 CPUs ends at t=10, and 7
CPUs are reserved from t=10 to t=30. The changes are then (10, -1) and (30, +7). A job that needs 2 CPUs may start now only if it ends by
t=10. A Pod that has outlasted its estimate is expected to end immediately.

In one pass over its jobs, the queue calls:

1. ``clear``, to remove the reservations of the previous pass, unless it has kept them;
2. ``earliest`` and ``reserve``, to find and reserve the first possible start of a job that does not fit now;
3. ``fits_around``, to test whether a later job can start now without delaying any reservation.

A node's *row* is its index. ENDLESS is the time "never". The suffix of an array's name gives its dimensions: N nodes, P Pods, C columns
(the resources, and then one for each GPU of a node). A unit is a gang, or one Pod of any other job.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.string cimport memcpy, memset

from kubesim._core.batch.heap cimport heapify, pop, sift_down
from kubesim._core.batch.memory cimport reallocate
from kubesim._core.batch.nodes.domains cimport Domains, RowList, clear_room, note_node_change, rows_in
from kubesim._core.batch.nodes.node_resources cimport (
    ANYWHERE, NOWHERE, WITHIN_LIMITS, add_scaled, added_to_total, begin_total, has_topology, without_count,
)
from kubesim._core.batch.reservations.track cimport add_change, change_amounts, change_time, first_change_from
from kubesim._core.replay.position cimport ENDLESS

import numpy as np

cdef enum:
    OUT_OF_DATE = 1  # as a track's ``emptiness``
    LOOKAHEAD_CHANGES = 32  # shrinks to 1

include "track_cursor.pxi"
include "node_counts.pxi"


@cython.final
cdef class Timeline:
    """The expected future of the nodes in a ``NodeResources``. Call ``resize`` or ``keep_ends`` whenever that is laid out.

    A track's ``first_ns`` and ``last_ns`` enclose the starts of its reservations. Only such a start lowers what is free, so
    no search for a minimum looks beyond ``last_ns``.

    ``earliest`` keeps its state in each track: ``pod_count`` Pods fit on the node from the start time ``checked_ns``. ``reserve``
    reads these counts, so no other search may come between the two.
    """

    def __init__(self, FinalRoom final not None):
        self.final = final
        self.resources = final.resources
        self.end_ns_P = np.zeros(self.resources.row_P.shape[0], np.int64)
        self.least_R = None

    def __dealloc__(self):
        free_tracks(self.tracks, self.row_count)
        PyMem_Free(self.heap)

    cpdef int resize(self) except -1:
        """Rebuild the list of changes of every node, without reservations."""
        cdef Py_ssize_t row, pod, count = self.resources.row_count
        free_tracks(self.tracks, self.row_count)
        self.tracks = NULL
        self.row_count = 0
        self.heap = <Item *> reallocate(self.heap, count * sizeof(Item))
        self.tracks = <Track *> reallocate(NULL, count * sizeof(Track))
        memset(self.tracks, 0, count * sizeof(Track))
        self.row_count = count
        self.changed_row = -1
        self.width = self.resources.width
        for row in range(count):
            self.tracks[row].first_ns = ENDLESS
            self.tracks[row].emptiness = OUT_OF_DATE
        self.search_free_NC = np.zeros((count, self.width), np.int64)
        self.min_free_C, self.running_free_C, self.free_now_C = np.zeros((3, self.width), np.int64)
        self.booked = np.zeros((1, sizeof(Booking) // sizeof(int64_t) + self.width), np.int64)
        self.booked_count = 0
        self.kept_count = 0
        self.first_ns = ENDLESS
        for pod in self.resources.placed_pods():
            self.add_pod(pod, self.end_ns_P[pod])
        return 0

    def keep_ends(self, list moves, changed_rows):
        """Do ``resize`` for a layout of the same shape, without adding each Pod again. ``kept_count`` must be 0.

        ``moves`` has a pair (Pod, former row) for each Pod that is in another row now.
        """
        cdef Py_ssize_t row, pod
        self.clear(self.now_ns)
        for pod, row in moves:
            change_node(self, row, self.end_ns_P[pod], self.resources.usage_of(pod), -1)
            change_node(self, self.resources.row_P[pod], self.end_ns_P[pod], self.resources.usage_of(pod), 1)
        for row in changed_rows:
            self.tracks[row].first_ns = ENDLESS
            self.tracks[row].last_ns = 0
            self.tracks[row].emptiness = OUT_OF_DATE

    def skip_full_nodes(self):
        """Leave out the bookings of nodes that can take no Pod now. That is right only if no booking outlasts its pass."""
        self.least_R = np.array([amount_P.min() for amount_P in np.asarray(self.resources.request_PR).T])

    def ends(self):
        """Return the sorted pairs (expected end, Pod) of the Pods that have a node and will end."""
        cdef Py_ssize_t pod
        return sorted([(self.end_ns_P[pod], pod) for pod in self.resources.placed_pods() if self.end_ns_P[pod] < ENDLESS])

    cdef int add_pod(self, Py_ssize_t pod, int64_t end_ns) except -1:
        """Record the expected end of a Pod. Call this after adding the Pod to the ``NodeResources``."""
        self.end_ns_P[pod] = end_ns
        self.tracks[self.resources.row_P[pod]].emptiness = OUT_OF_DATE
        if end_ns >= ENDLESS:
            self.final.add(pod)
        return change_node(self, self.resources.row_P[pod], end_ns, self.resources.usage_of(pod), 1)

    cdef int remove_pod(self, Py_ssize_t pod) except -1:
        """Remove the expected end of a Pod. Call this before removing the Pod from the ``NodeResources``."""
        self.tracks[self.resources.row_P[pod]].emptiness = OUT_OF_DATE
        if self.end_ns_P[pod] >= ENDLESS:
            self.final.remove(pod)
        return change_node(self, self.resources.row_P[pod], self.end_ns_P[pod], self.resources.usage_of(pod), -1)

    cdef int move_end(self, Py_ssize_t pod, int64_t end_ns) except -1:
        """Change the expected end of a Pod."""
        if end_ns != self.end_ns_P[pod]:
            self.remove_pod(pod)
            self.add_pod(pod, end_ns)
            note_lasting_change(self, self.resources.row_P[pod])
        return 0

    cdef int clear(self, int64_t now_ns) except -1:
        """Remove the reservations that are in ``booked``, to begin a new pass over the queue."""
        cdef Booking *booking
        cdef Track *track
        while self.booked_count:
            self.booked_count -= 1
            booking = <Booking *> &self.booked[self.booked_count, 0]
            track = &self.tracks[booking.row]
            change_booking(self, booking, sign=-1)
            track.first_ns = ENDLESS
            track.last_ns = 0
        self.now_ns = now_ns
        self.first_ns = ENDLESS
        return 0

    cdef Py_ssize_t take_changed_row(self) noexcept:
        """Return a node whose track has changed since it was last returned, or -1."""
        cdef Py_ssize_t row = self.changed_row
        if row >= 0:
            self.tracks[row].is_changed = False
            self.changed_row = self.tracks[row].next_changed_row
        return row

    # ---- starting now --------------------------------------------------------------------------------------------------------

    cdef const int64_t *min_free_until(self, Py_ssize_t row, int64_t until_ns) noexcept:
        """Return what remains free on a node from now until just before ``until_ns``. The result is valid until the next call."""
        if self.tracks[row].first_ns >= until_ns:
            return &self.resources.free_NC[row, 0]
        return min_free_during(self, row, self.now_ns, until_ns)

    cdef int fits_around(self, const UnitRequest *lower, const UnitRequest *upper, int64_t length_ns, int64_t *limit_N) noexcept:
        """Return where a unit can run from now for ``length_ns`` without delaying a reservation: NOWHERE, ANYWHERE or WITHIN_LIMITS.

        The unit's Pods may differ in size: ``lower`` treats them all as the smallest, and ``upper`` as the largest. This sets
        ``limit_N`` to the number of the unit's Pods that each node can take. WITHIN_LIMITS means that on some node a reservation
        makes that number less than what fits now.
        """
        cdef NodeResources resources = self.resources
        cdef Py_ssize_t position, row
        cdef int64_t fit_now_count, total = 0
        cdef int64_t until_ns = self.now_ns + length_ns
        cdef int verdict = ANYWHERE
        memset(limit_N, 0, self.row_count * sizeof(int64_t))
        for position in range(lower.partition.row_count):
            row = lower.partition.rows[position]
            fit_now_count = resources.count_on_node(&resources.free_NC[row, 0], lower) if lower.allowed_N[row] else 0
            limit_N[row] = fit_now_count
            if fit_now_count and self.tracks[row].first_ns < until_ns:  # a reservation begins here before the unit would end
                limit_N[row] = count_starting_now(self, row, upper, until_ns)
                if limit_N[row] < fit_now_count:
                    verdict = WITHIN_LIMITS
            total += limit_N[row]
        return verdict if total >= lower.count else NOWHERE

    cdef int64_t count_around(self, Py_ssize_t row, const UnitRequest *lower, const UnitRequest *upper, int64_t until_ns) noexcept:
        """Return the limit that ``fits_around`` gives one node."""
        cdef int64_t count = self.resources.count_on_node(&self.resources.free_NC[row, 0], lower) if lower.allowed_N[row] else 0
        return count_starting_now(self, row, upper, until_ns) if count and self.tracks[row].first_ns < until_ns else count

    # ---- for packing a gang of unequal Pods ----------------------------------------------------------------------------------

    cdef const int64_t *room_during(self, const UnitRequest *request, int64_t start_ns, int64_t length_ns) noexcept:
        """Return what stays free for ``length_ns`` from a start, in the rows of a request's partition. The result is scratch space."""
        cdef Py_ssize_t row
        cdef int64_t *room_C
        for row in request.partition.rows[: request.partition.row_count]:
            room_C = &self.resources.scratch_NC[row, 0]
            memcpy(room_C, min_free_during(self, row, start_ns, start_ns + length_ns), self.width * sizeof(int64_t))
            if start_ns == self.now_ns:
                drop_contested_gpus(self.resources, row, room_C)
        return &self.resources.scratch_NC[0, 0]

    cdef int64_t next_change(self, const UnitRequest *request, int64_t after_ns) noexcept:
        """Return the time of the next change of any node that a request allows, or ENDLESS."""
        cdef Py_ssize_t row, index
        cdef int64_t next_ns = ENDLESS
        for row in request.partition.rows[: request.partition.row_count]:
            index = first_change_from(&self.tracks[row], after_ns + 1, self.width)
            if request.allowed_N[row] and index < self.tracks[row].count:
                next_ns = min(next_ns, change_time(&self.tracks[row], index, self.width))
        return next_ns

    # ---- reserving -----------------------------------------------------------------------------------------------------------

    cdef int64_t earliest(self, const UnitRequest *request, int64_t from_ns, int64_t length_ns, int64_t before_ns) noexcept:
        """Return the first start in [from_ns, before_ns) from which a request fits for ``length_ns``, or ENDLESS.

        This tries later and later start times, until the Pods that fit on the nodes add up to the request. A min-heap of (next time at
        which more Pods may fit, row) gives the next start time to try, and the nodes that must be counted again for it.
        """
        cdef Py_ssize_t position, row, heap_size = 0
        cdef int64_t retry_ns, old_count, total = 0
        cdef int64_t start_ns = from_ns
        begin_total(self.resources, request)
        for position in range(request.partition.row_count):
            row = request.partition.rows[position]
            self.tracks[row].pod_count = 0
            if request.allowed_N[row]:
                retry_ns = update_pod_count(self, row, request, start_ns, length_ns)
                total += added_to_total(self.resources, request, row, self.tracks[row].pod_count)
                self.heap[heap_size] = Item(retry_ns, row)
                heap_size += 1
        heapify(self.heap, heap_size)
        while heap_size:
            if total >= request.count:  # ``total`` is only an upper bound, so confirm it
                total = recount_stale_nodes(self, heap_size, request, start_ns, length_ns)
                if total >= request.count:
                    return start_ns
            start_ns = self.heap[0].key
            if start_ns >= before_ns:
                break
            while self.heap[0].key == start_ns:  # count again on each node where more Pods may fit from this time
                row = self.heap[0].value
                old_count = self.tracks[row].pod_count
                self.heap[0].key = update_pod_count(self, row, request, start_ns, length_ns)
                total += added_to_total(self.resources, request, row, self.tracks[row].pod_count - old_count)
                sift_down(self.heap, heap_size, 0)
        return ENDLESS

    cdef int64_t count_from(self, Py_ssize_t row, const UnitRequest *request, int64_t start_ns, int64_t length_ns) noexcept:
        """Set a track's ``pod_count`` for one start, and return the next start from which more Pods may fit."""
        return update_pod_count(self, row, request, start_ns, length_ns)

    cdef int64_t earliest_on(
        self, Py_ssize_t row, const UnitRequest *request, int64_t from_ns, int64_t length_ns, int64_t latest_ns
    ) noexcept:
        """As ``earliest``, but on one node. A start after ``latest_ns`` counts as ENDLESS."""
        cdef int64_t retry_ns, start_ns = from_ns
        while start_ns <= latest_ns and start_ns < ENDLESS:
            retry_ns = update_pod_count(self, row, request, start_ns, length_ns)
            if self.tracks[row].pod_count == request.count:
                return start_ns
            start_ns = retry_ns
        return ENDLESS

    cdef int reserve(self, const UnitRequest *request, int64_t start_ns, int64_t length_ns) except -1:
        """Reserve what ``earliest`` has just found. Prefer the nodes with the least free now, which are of least use to other jobs."""
        cdef Py_ssize_t position, row, heap_size = 0
        if has_topology(request):
            return reserve_segments(self, request, start_ns, length_ns)
        for position in range(request.partition.row_count):
            row = request.partition.rows[position]
            if self.tracks[row].pod_count:
                self.heap[heap_size] = Item(emptiness_of(self, row), row)
                heap_size += 1
        return book_fullest(self, heap_size, request, request.count, start_ns, length_ns)

    cdef int reserve_in(self, Py_ssize_t domain, const UnitRequest *request, int64_t start_ns, int64_t length_ns) except -1:
        """Reserve the Pods that ``Domains.choose`` has given a domain. Its nodes must have their ``pod_count`` for that start."""
        cdef RowList nodes = rows_in(self.resources.domains, &request.topology, domain)
        cdef Py_ssize_t row, heap_size = 0
        for row in nodes.rows[: nodes.count]:
            if row < self.row_count and request.allowed_N[row] and self.tracks[row].pod_count:
                self.heap[heap_size] = Item(emptiness_of(self, row), row)
                heap_size += 1
        return book_fullest(self, heap_size, request, self.resources.domains.items[domain].pod_count, start_ns, length_ns)

    cdef int book(self, Py_ssize_t row, const UnitRequest *request, int64_t pod_count, int64_t start_ns, int64_t length_ns) except -1:
        """Reserve the resources of ``pod_count`` requested Pods on one node."""
        if is_skipped(self, row):
            return 0
        cdef int64_t end_ns = min(start_ns + length_ns, ENDLESS)
        if self.booked_count == self.booked.shape[0]:
            self.booked = np.concatenate([self.booked, self.booked])
        cdef Booking *booking = <Booking *> &self.booked[self.booked_count, 0]
        self.booked_count += 1
        booking[0] = Booking(row, start_ns, end_ns)
        fill_amounts(self, booking, request, pod_count)
        self.first_ns = min(self.first_ns, start_ns)
        return change_booking(self, booking, sign=1)

    cdef void keep_booked(self) noexcept:
        """Let the bookings in ``booked``, of which the caller has made a copy, outlast ``clear``."""
        cdef Py_ssize_t index
        for index in range(self.booked_count):
            note_lasting_change(self, (<Booking *> &self.booked[index, 0]).row)
        self.kept_count += self.booked_count
        self.booked_count = 0

    cdef int hold(self, Booking *booking, int64_t sign) except -1:
        """Take the room of a kept booking from its node, or with a ``sign`` of -1 give it back."""
        note_lasting_change(self, booking.row)
        return change_booking(self, booking, sign)


cdef inline void note_lasting_change(Timeline timeline, Py_ssize_t row) noexcept:
    """Report a change of a track that outlasts ``clear``. ``NodeResources`` reports the Pods that come and go."""
    if timeline.resources.rooms is not None:
        note_node_change(timeline.resources.domains, row)


cdef inline bint is_skipped(Timeline timeline, Py_ssize_t row) noexcept:
    """See ``skip_full_nodes``. The first booking is always made, since it shows that there is a reservation."""
    cdef Py_ssize_t resource
    if timeline.least_R is None or not timeline.booked_count:
        return False
    for resource in range(timeline.resources.resource_count):
        if timeline.least_R[resource] > max(timeline.resources.free_NC[row, resource], 0):
            return True
    return False


cdef inline int change_booking(Timeline timeline, Booking *booking, int64_t sign) except -1:
    cdef Track *track = &timeline.tracks[booking.row]
    track.first_ns = min(track.first_ns, booking.start_ns)
    track.last_ns = max(track.last_ns, booking.start_ns)
    if booking.end_ns == booking.start_ns:
        return 0
    change_node(timeline, booking.row, booking.start_ns, booked_amounts(booking), -sign)
    return change_node(timeline, booking.row, booking.end_ns, booked_amounts(booking), sign)


cdef int book_fullest(
    Timeline timeline, Py_ssize_t heap_size, const UnitRequest *request, int64_t unreserved_count, int64_t start_ns, int64_t length_ns
) except -1:
    """Book so many Pods on the first of the nodes that ``heap`` lists, each with its emptiness."""
    cdef Py_ssize_t row
    cdef int64_t pod_count
    heapify(timeline.heap, heap_size)
    while unreserved_count:
        row = pop(timeline.heap, heap_size).value
        heap_size -= 1
        pod_count = min(timeline.tracks[row].pod_count, unreserved_count)
        timeline.book(row, request, pod_count, start_ns, length_ns)
        unreserved_count -= pod_count
    return 0


cdef int reserve_segments(Timeline timeline, const UnitRequest *request, int64_t start_ns, int64_t length_ns) except -1:
    """Do ``Timeline.reserve`` for a job with a topology. The bookings are in the order of its segments."""
    cdef Domains domains = timeline.resources.domains
    cdef UnitRequest unbounded = without_count(request)
    cdef Py_ssize_t row, domain
    cdef int64_t pod_count
    clear_room(domains)
    for row in request.partition.rows[: request.partition.row_count]:
        pod_count = timeline.tracks[row].pod_count
        if pod_count == request.count:  # more may fit
            pod_count = timeline.resources.count_on_node(min_free_during(timeline, row, start_ns, start_ns + length_ns), &unbounded)
        domains.items[request.topology.domain_N[row]].room += pod_count
    for domain in domains.chosen[: domains.choose(request.topology.segment_size, request.count)]:
        timeline.reserve_in(domain, request, start_ns, length_ns)
    return 0


cdef list booked_rows(Timeline timeline, int64_t *bookings, Py_ssize_t booking_count):
    """Return the node of each Pod of a reservation. Its ``bookings`` are laid out as the rows of ``booked``."""
    cdef Py_ssize_t index
    cdef Booking *booking
    cdef list rows = []
    for index in range(booking_count):
        booking = <Booking *> (bookings + index * timeline.booked.shape[1])
        rows += [booking.row] * booked_amounts(booking)[timeline.resources.resource_count - 1]  # the last resource is the number of Pods
    return rows


cdef inline int change_node(Timeline timeline, Py_ssize_t row, int64_t time_ns, const int64_t *vector, int64_t sign) except -1:
    """Do ``add_change`` on a node's track, keep its cursor, and list the node for ``take_changed_row``."""
    cdef Track *track = &timeline.tracks[row]
    if not track.is_changed:
        track.is_changed = True
        track.next_changed_row = timeline.changed_row
        timeline.changed_row = row
    cdef bint is_summed = track.cursor and time_ns <= change_time(track, track.cursor - 1, timeline.width)
    cdef Py_ssize_t old_count = track.count
    add_change(track, time_ns, vector, sign, timeline.width)
    if is_summed:
        add_scaled(&timeline.search_free_NC[row, 0], vector, sign, timeline.width)
        track.cursor += track.count - old_count
    return 0


cdef inline void drop_contested_gpus(NodeResources resources, Py_ssize_t row, int64_t *room_C) noexcept:
    """Empty the individual GPUs in a node's room if any of them is reserved. The scheduler, which assigns them, might take that one."""
    cdef Py_ssize_t column
    for column in range(resources.resource_count, resources.width):
        if room_C[column] < resources.free_NC[row, column]:
            memset(room_C + resources.resource_count, 0, (resources.width - resources.resource_count) * sizeof(int64_t))
            return


cdef inline void fill_amounts(Timeline timeline, Booking *booking, const UnitRequest *request, int64_t pod_count) noexcept:
    """Set the amounts of a booking to what ``pod_count`` requested Pods take of its node."""
    cdef NodeResources resources = timeline.resources
    cdef int64_t *amounts = booked_amounts(booking)
    if not request.gpu_milli:
        memset(amounts, 0, timeline.width * sizeof(int64_t))
        add_scaled(amounts, request.amounts, pod_count, resources.resource_count)
        return
    # Assign GPUs to the Pods one by one. The amounts are what was free before, minus what is left then.
    cdef int64_t *left_C = min_free_during(timeline, booking.row, booking.start_ns, booking.end_ns)
    memcpy(amounts, left_C, timeline.width * sizeof(int64_t))
    for _ in range(pod_count):
        resources.subtract_pod(left_C, request, &resources.free_NC[booking.row, 0], starts_later=True)
    add_scaled(amounts, left_C, -1, timeline.width)


cdef void free_tracks(Track *tracks, Py_ssize_t count) noexcept:
    cdef Py_ssize_t row
    for row in range(count):
        PyMem_Free(tracks[row].changes)
    PyMem_Free(tracks)
