"""Predict the free resources of each node over time, so that a batch queue can backfill without delaying the jobs at its head.

Each node has a ``Track``: a list, sorted by time, of the expected changes to its free resources. The end of a running Pod frees resources.
A reservation for a blocked job takes them at its start and frees them at its end. A Pod that has outlasted its estimate is expected to end
immediately. Since each node has its own list, adding a Pod costs the same for any number of nodes.

In one pass over its jobs, the queue calls:

1. ``clear``, to remove the reservations of the previous pass;
2. ``earliest`` and ``reserve``, to find and reserve the first possible start of a blocked job;
3. ``fits_around``, to test whether a later job can start now without delaying any reservation.

A *unit* is a set of Pods that must start together: a gang, or a single Pod of any other job. ``copies`` is a number of its Pods. ENDLESS is
the time "never". The suffix of an array's name gives its dimensions: N nodes (rows), C columns (resources, then individual GPUs), P Pods.
"""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from libc.stdint cimport int64_t
from libc.string cimport memcpy, memmove, memset

from kubesim._core.batch.heap cimport Item, heapify, pop, sift_down
from kubesim._core.batch.jobs cimport ENDLESS
from kubesim._core.batch.node_resources cimport ANYWHERE, NOWHERE, WITHIN_LIMITS, UnitRequest, NodeResources, add

import numpy as np

cdef enum:  # the columns of ``booked``
    ROW, START_NS, END_NS, AMOUNTS


@cython.final
cdef class Timeline:
    """The expected future of the nodes in a ``NodeResources``. Call ``resize`` after each ``NodeResources.resize``."""

    def __init__(self, NodeResources resources not None):
        self.resources = resources
        self.end_ns_P = np.zeros(resources.row_P.shape[0], np.int64)

    def __dealloc__(self):
        free_tracks(self.tracks, self.row_count)
        PyMem_Free(self.heap)

    cpdef int resize(self) except -1:
        """Rebuild the list of changes of every node, without reservations."""
        cdef Py_ssize_t row, pod, count = self.resources.row_count
        free_tracks(self.tracks, self.row_count)
        self.tracks, self.row_count = NULL, 0
        self.heap = <Item *> reallocate(self.heap, count * sizeof(Item))
        self.tracks = <Track *> memset(reallocate(NULL, count * sizeof(Track)), 0, count * sizeof(Track))
        self.row_count, self.width = count, self.resources.width
        for row in range(count):
            self.tracks[row].first_ns = ENDLESS
        self.search_free_NC = np.zeros((count, self.width), np.int64)
        self.low_C, self.step_C, self.other_C = np.zeros((3, self.width), np.int64)
        self.booked = np.zeros((1, AMOUNTS + self.width), np.int64)
        self.booked_count, self.first_ns = 0, ENDLESS
        for pod in self.resources.placed_pods():
            self.add_pod(pod, self.end_ns_P[pod])
        return 0

    def ends(self):
        """Return the sorted pairs (expected end, Pod) of the Pods that have a node and will end."""
        cdef Py_ssize_t pod
        return sorted([(self.end_ns_P[pod], pod) for pod in self.resources.placed_pods() if self.end_ns_P[pod] < ENDLESS])

    cdef int add_pod(self, Py_ssize_t pod, int64_t end_ns) except -1:
        """Record the expected end of a Pod. Call this after adding the Pod to the ``NodeResources``."""
        self.end_ns_P[pod] = end_ns
        return add_change(&self.tracks[self.resources.row_P[pod]], end_ns, self.resources.footprint(pod), 1, self.width)

    cdef int remove_pod(self, Py_ssize_t pod) except -1:
        """Remove the expected end of a Pod. Call this before removing the Pod from the ``NodeResources``."""
        return add_change(&self.tracks[self.resources.row_P[pod]], self.end_ns_P[pod], self.resources.footprint(pod), -1, self.width)

    cdef int clear(self, int64_t now_ns) except -1:
        """Remove all reservations, to begin a new pass over the queue."""
        cdef const int64_t *booking
        cdef Track *track
        while self.booked_count:
            self.booked_count -= 1
            booking = &self.booked[self.booked_count, 0]
            track = &self.tracks[booking[<int> ROW]]
            add_change(track, booking[<int> START_NS], booking + <int> AMOUNTS, 1, self.width)
            add_change(track, booking[<int> END_NS], booking + <int> AMOUNTS, -1, self.width)
            track.first_ns, track.last_ns = ENDLESS, 0
        self.now_ns, self.first_ns = now_ns, ENDLESS
        return 0

    # ---- starting now --------------------------------------------------------------------------------------------------------

    cdef const int64_t *lowest(self, Py_ssize_t row, int64_t until_ns) noexcept:
        """Return what remains free on a node from now until just before ``until_ns``. The result is valid until the next call."""
        if self.tracks[row].first_ns >= until_ns:
            return &self.resources.free_NC[row, 0]
        return free_during(self, row, self.now_ns, until_ns)

    cdef int fits_around(self, const UnitRequest *least, const UnitRequest *most, int64_t length_ns) noexcept:
        """Return where a unit can run from now for ``length_ns`` without delaying a reservation: NOWHERE, ANYWHERE or WITHIN_LIMITS.

        ``least`` and ``most`` are the lower and upper bound of its request. This sets ``self.resources.limits`` to the number of its Pods
        that each node can take. WITHIN_LIMITS means that reservations make this number lower on some nodes than what fits there now.
        """
        cdef NodeResources resources = self.resources
        cdef Py_ssize_t row
        cdef int64_t copies, total = 0, until_ns = self.now_ns + length_ns
        cdef int verdict = ANYWHERE
        for row in range(self.row_count):
            copies = resources.copies(&resources.free_NC[row, 0], least) if least.allowed_N[row] else 0
            resources.limits[row] = copies
            if copies and self.tracks[row].first_ns < until_ns:
                free_during(self, row, self.now_ns, until_ns)
                resources.limits[row] = count_in_window(self, row, most)
                verdict = WITHIN_LIMITS if resources.limits[row] < copies else verdict
            total += resources.limits[row]
        return verdict if total >= least.count else NOWHERE

    # ---- reserving -----------------------------------------------------------------------------------------------------------

    cdef int64_t earliest(self, const UnitRequest *request, int64_t length_ns) noexcept:
        """Return the first time after now from which a request fits for ``length_ns``, or ENDLESS.

        The heap orders the nodes by the next start time at which they may fit more Pods, so only those nodes are examined again.
        """
        cdef Py_ssize_t row, count = 0
        cdef int64_t total = 0, start_ns = self.now_ns + 1
        memcpy(&self.search_free_NC[0, 0], &self.resources.free_NC[0, 0], self.row_count * self.width * sizeof(int64_t))
        for row in range(self.row_count):
            self.tracks[row].cursor = self.tracks[row].copies = 0
            if request.allowed_N[row]:
                self.heap[count] = Item(count_from(self, row, request, start_ns, length_ns), row)
                total += self.tracks[row].copies
                count += 1
        heapify(self.heap, count)
        while count:
            if total >= request.count:
                total = recount(self, count, request, start_ns, length_ns)
            if total >= request.count:
                return start_ns
            start_ns = self.heap[0].key
            if start_ns >= ENDLESS:
                break
            while self.heap[0].key == start_ns:
                row = self.heap[0].value
                total -= self.tracks[row].copies
                self.heap[0].key = count_from(self, row, request, start_ns, length_ns)
                total += self.tracks[row].copies
                sift_down(self.heap, count, 0)
        return ENDLESS

    cdef int reserve(self, const UnitRequest *request, int64_t start_ns, int64_t length_ns) except -1:
        """Reserve what ``earliest`` has just found. Prefer the nodes with the least free now, which are of least use to other jobs."""
        cdef Py_ssize_t row, count = 0
        cdef int64_t copies, left = request.count
        for row in range(self.row_count):
            if self.tracks[row].copies:
                self.heap[count] = Item(free_fraction_sum(self.resources, row), row)
                count += 1
        heapify(self.heap, count)
        while left:
            row = pop(self.heap, count).value
            count -= 1
            copies = min(self.tracks[row].copies, left)
            self.book(row, request, copies, start_ns, length_ns)
            left -= copies
        return 0

    cdef int book(self, Py_ssize_t row, const UnitRequest *request, int64_t copies, int64_t start_ns, int64_t length_ns) except -1:
        """Reserve the resources of ``copies`` requested Pods on one node."""
        cdef Track *track = &self.tracks[row]
        cdef int64_t end_ns = min(start_ns + length_ns, ENDLESS)
        if self.booked_count == self.booked.shape[0]:
            self.booked = np.concatenate([self.booked, self.booked])
        cdef int64_t *booking = &self.booked[self.booked_count, 0]
        cdef int64_t *amounts = booking + <int> AMOUNTS
        self.booked_count += 1
        booking[<int> ROW], booking[<int> START_NS], booking[<int> END_NS] = row, start_ns, end_ns
        if request.gpu_milli:
            # Assign GPUs to the Pods one by one. The reserved amounts are what was free before, minus what is left in ``low_C``.
            memcpy(amounts, free_during(self, row, start_ns, end_ns), self.width * sizeof(int64_t))
            for _ in range(copies):
                self.resources.take(&self.low_C[0], request, &self.resources.free_NC[row, 0], True)
            add(amounts, &self.low_C[0], -1, self.width)
        else:
            memset(amounts, 0, self.width * sizeof(int64_t))
            add(amounts, request.amounts, copies, self.resources.resource_count)
        add_change(track, start_ns, amounts, -1, self.width)
        add_change(track, end_ns, amounts, 1, self.width)
        track.first_ns, track.last_ns = min(track.first_ns, start_ns), max(track.last_ns, start_ns)
        self.first_ns = min(self.first_ns, start_ns)
        return 0


cdef const int64_t *free_during(Timeline timeline, Py_ssize_t row, int64_t start_ns, int64_t end_ns) noexcept:
    """Set ``timeline.low_C`` to what is free on a node throughout [start_ns, end_ns), and return it."""
    cdef Track *track = &timeline.tracks[row]
    cdef Py_ssize_t width = timeline.width
    cdef int64_t *free_C = &timeline.step_C[0]
    cdef int64_t *low = &timeline.low_C[0]
    cdef const int64_t *entry = track.changes
    cdef const int64_t *stop = entry + track.count * (width + 1)
    memcpy(free_C, &timeline.resources.free_NC[row, 0], width * sizeof(int64_t))
    while entry != stop and start_ns > timeline.now_ns and entry[0] <= start_ns:
        add(free_C, entry + 1, 1, width)
        entry += width + 1
    memcpy(low, free_C, width * sizeof(int64_t))
    while entry != stop and entry[0] < end_ns and entry[0] <= track.last_ns:  # free amounts only rise after last_ns
        add(free_C, entry + 1, 1, width)
        lower_to(low, free_C, width)
        entry += width + 1
    return low


cdef int64_t count_from(Timeline timeline, Py_ssize_t row, const UnitRequest *request, int64_t start_ns, int64_t length_ns) noexcept:
    """Set ``track.copies`` to the number of Pods that fit on a node from ``start_ns`` for ``length_ns``.

    Return the next start time at which more may fit. Within one search, ``start_ns`` must not decrease from call to call.
    """
    cdef Track *track = &timeline.tracks[row]
    # ``scarcest`` is the index of the change after the last one that lowered the count. No start before that change can fit more Pods.
    cdef Py_ssize_t width = timeline.width, position, scarcest
    cdef int64_t *free_C = &timeline.step_C[0]
    cdef int64_t *low = &timeline.low_C[0]
    # The scan stops once fewer than ``useful_count`` Pods fit. If there is only one node, it has to take the whole unit.
    cdef int64_t copies, useful_count = request.count if timeline.row_count == 1 else 1
    # Apply the changes up to the start time. Each change has width + 1 integers: its time, followed by the amounts.
    while track.cursor < track.count and track.changes[track.cursor * (width + 1)] <= start_ns:
        add(&timeline.search_free_NC[row, 0], track.changes + track.cursor * (width + 1) + 1, 1, width)
        track.cursor += 1
    memcpy(free_C, &timeline.search_free_NC[row, 0], width * sizeof(int64_t))
    memcpy(low, free_C, width * sizeof(int64_t))
    track.copies, track.checked_ns = timeline.resources.copies(low, request), start_ns
    scarcest = position = track.cursor
    cdef int64_t last_ns = min(start_ns + length_ns - 1, track.last_ns)
    # Scan the changes during the run for the minimum of the free resources. After the last reservation has begun, they can only rise.
    while track.copies >= useful_count and position < track.count and track.changes[position * (width + 1)] <= last_ns:
        add(free_C, track.changes + position * (width + 1) + 1, 1, width)
        position += 1
        if lower_to(low, free_C, width):
            copies = timeline.resources.copies(low, request)
            scarcest = position if copies < track.copies else scarcest
            track.copies = copies
    return track.changes[scarcest * (width + 1)] if scarcest < track.count else ENDLESS


cdef int64_t recount(Timeline timeline, Py_ssize_t count, const UnitRequest *request, int64_t start_ns, int64_t length_ns) noexcept:
    """Recount the nodes in the heap whose count may be too high because a later start overlaps a reservation. Return the sum."""
    cdef Py_ssize_t position, row
    cdef int64_t total = 0
    for position in range(count):
        row = timeline.heap[position].value
        if timeline.tracks[row].copies and timeline.tracks[row].checked_ns < min(start_ns, timeline.tracks[row].last_ns):
            timeline.heap[position].key = count_from(timeline, row, request, start_ns, length_ns)
        total += timeline.tracks[row].copies
    heapify(timeline.heap, count)
    return total


cdef int64_t count_in_window(Timeline timeline, Py_ssize_t row, const UnitRequest *request) noexcept:
    """Return how many Pods that start now fit in ``timeline.low_C``, given the GPUs that the scheduler will assign to them."""
    cdef NodeResources resources = timeline.resources
    cdef int64_t *low = &timeline.low_C[0]
    cdef int64_t *free_now = &timeline.other_C[0]
    cdef int64_t taken, most = resources.copies(low, request)
    cdef Py_ssize_t column
    if not request.gpu_milli:
        return most
    memcpy(free_now, &resources.free_NC[row, 0], resources.width * sizeof(int64_t))
    for taken in range(most):
        resources.take(low, request, free_now, False)
        resources.take(free_now, request, free_now, False)
        for column in range(resources.resource_count, resources.width):
            if low[column] < 0 and free_now[column] < resources.free_NC[row, column]:
                return taken
    return most


cdef inline bint lower_to(int64_t *low, const int64_t *free_C, Py_ssize_t width) noexcept:
    """Set ``low`` to the elementwise minimum of both vectors. Return whether that changed anything."""
    cdef Py_ssize_t column
    cdef bint has_changed = False
    for column in range(width):
        if free_C[column] < low[column]:
            low[column] = free_C[column]
            has_changed = True
    return has_changed


cdef int64_t free_fraction_sum(NodeResources resources, Py_ssize_t row) noexcept:
    """Return the sum of the free fractions of a node's resources, in millionths."""
    cdef Py_ssize_t column
    cdef double total = 0
    for column in range(resources.resource_count):
        total += <double> resources.free_NC[row, column] / max(resources.size_NC[row, column], 1)
    return <int64_t> (total * 1e6)


cdef int add_change(Track *track, int64_t time_ns, const int64_t *vector, int64_t sign, Py_ssize_t width) except -1:
    """Add ``sign * vector`` to a track's change at ``time_ns``. A change that becomes zero is removed."""
    cdef Py_ssize_t stride = width + 1, low = 0, high = track.count, middle, column
    if time_ns >= ENDLESS:
        return 0
    while low < high:  # binary search for the first change at or after time_ns
        middle = (low + high) // 2
        if track.changes[middle * stride] < time_ns:
            low = middle + 1
        else:
            high = middle
    if track.count == track.capacity:
        track.changes = <int64_t *> reallocate(track.changes, (2 * track.capacity + 4) * stride * sizeof(int64_t))
        track.capacity = 2 * track.capacity + 4
    cdef int64_t *entry = track.changes + low * stride
    if low == track.count or entry[0] != time_ns:
        memmove(entry + stride, entry, (track.count - low) * stride * sizeof(int64_t))
        memset(entry, 0, stride * sizeof(int64_t))
        entry[0] = time_ns
        track.count += 1
    add(entry + 1, vector, sign, width)
    for column in range(1, stride):
        if entry[column]:
            return 0
    track.count -= 1
    memmove(entry, entry + stride, (track.count - low) * stride * sizeof(int64_t))
    return 0


cdef void *reallocate(void *memory, size_t size) except NULL:
    memory = PyMem_Realloc(memory, size + 1)
    if not memory:
        raise MemoryError
    return memory


cdef void free_tracks(Track *tracks, Py_ssize_t count) noexcept:
    cdef Py_ssize_t row
    for row in range(count):
        PyMem_Free(tracks[row].changes)
    PyMem_Free(tracks)
