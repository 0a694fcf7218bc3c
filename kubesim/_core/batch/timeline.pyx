"""The expected future of each node, for backfilling: the ends of running Pods, and the reservations of one decision.

Each node has a sorted list of changes to its level, so a Pod costs the same on any number of nodes. A Pod that has outlasted its
estimate is expected to end at once.

Dimension key: N nodes, C columns of a level, P Pods.
"""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from libc.stdint cimport int64_t
from libc.string cimport memcpy, memmove, memset

from kubesim._core.batch.heap cimport Item, heapify, pop, sift_down
from kubesim._core.batch.jobs cimport ENDLESS
from kubesim._core.batch.room cimport ANYWHERE, NOWHERE, WITHIN_LIMITS, Need, Room, add

import numpy as np

cdef enum:  # the columns of ``booked``
    ROW, START_NS, END_NS, AMOUNTS


@cython.final
cdef class Timeline:
    """Follows a ``Room``. Call ``resize`` after that of the room."""

    def __init__(self, Room room not None):
        self.room = room
        self.end_ns_P = np.zeros(room.row_P.shape[0], np.int64)

    def __dealloc__(self):
        free_tracks(self.tracks, self.row_count)
        PyMem_Free(self.heap)

    cpdef int resize(self) except -1:
        """Rebuild the tracks for the room's nodes, without reservations."""
        cdef Py_ssize_t row, pod, count = self.room.row_count
        free_tracks(self.tracks, self.row_count)
        self.tracks, self.row_count = NULL, 0
        self.heap = <Item *> grown(self.heap, count * sizeof(Item))
        self.tracks = <Track *> memset(grown(NULL, count * sizeof(Track)), 0, count * sizeof(Track))
        self.row_count, self.width = count, self.room.width
        for row in range(count):
            self.tracks[row].first_ns = ENDLESS
        self.level_NC = np.zeros((count, self.width), np.int64)
        self.low_C, self.step_C, self.other_C = np.zeros((3, self.width), np.int64)
        self.booked = np.zeros((1, AMOUNTS + self.width), np.int64)
        self.booked_count, self.first_ns = 0, ENDLESS
        for pod in self.room.placed_pods():
            self.enter(pod, self.end_ns_P[pod])
        return 0

    def ends(self):
        """(expected end, Pod) of the Pods that have a node and will end, sorted."""
        cdef Py_ssize_t pod
        return sorted([(self.end_ns_P[pod], pod) for pod in self.room.placed_pods() if self.end_ns_P[pod] < ENDLESS])

    cdef int enter(self, Py_ssize_t pod, int64_t end_ns) except -1:
        """A Pod has entered the room."""
        self.end_ns_P[pod] = end_ns
        return change(&self.tracks[self.room.row_P[pod]], end_ns, self.room.footprint(pod), 1, self.width)

    cdef int leave(self, Py_ssize_t pod) except -1:
        """A Pod is about to leave the room."""
        return change(&self.tracks[self.room.row_P[pod]], self.end_ns_P[pod], self.room.footprint(pod), -1, self.width)

    cdef int clear(self, int64_t now_ns) except -1:
        """Begin a decision, without reservations."""
        cdef const int64_t *booking
        cdef Track *track
        while self.booked_count:
            self.booked_count -= 1
            booking = &self.booked[self.booked_count, 0]
            track = &self.tracks[booking[<int> ROW]]
            change(track, booking[<int> START_NS], booking + <int> AMOUNTS, 1, self.width)
            change(track, booking[<int> END_NS], booking + <int> AMOUNTS, -1, self.width)
            track.first_ns, track.last_ns = ENDLESS, 0
        self.now_ns, self.first_ns = now_ns, ENDLESS
        return 0

    # ---- starting now --------------------------------------------------------------------------------------------------------

    cdef const int64_t *lowest(self, Py_ssize_t row, int64_t until_ns) noexcept:
        """What stays free on a node from now until before a time. It is valid until the next call."""
        if self.tracks[row].first_ns >= until_ns:
            return &self.room.free_NC[row, 0]
        return window(self, row, self.now_ns, until_ns)

    cdef int fits_around(self, const Need *least, const Need *most, int64_t length_ns) noexcept:
        """Whether a unit can run from now on beside the reservations, and whether they keep it off some nodes; see ``Room.limits``."""
        cdef Room room = self.room
        cdef Py_ssize_t row
        cdef int64_t copies, total = 0, until_ns = self.now_ns + length_ns
        cdef int verdict = ANYWHERE
        for row in range(self.row_count):
            copies = room.copies(&room.free_NC[row, 0], least) if least.allowed_N[row] else 0
            room.limits[row] = copies
            if copies and self.tracks[row].first_ns < until_ns:
                window(self, row, self.now_ns, until_ns)
                room.limits[row] = copies_in_window(self, row, most)
                verdict = WITHIN_LIMITS if room.limits[row] < copies else verdict
            total += room.limits[row]
        return verdict if total >= least.count else NOWHERE

    # ---- reserving -----------------------------------------------------------------------------------------------------------

    cdef int64_t earliest(self, const Need *need, int64_t length_ns) noexcept:
        """The first time after now from which a unit fits for its whole length, or ENDLESS.

        The heap has each node under the next start at which it may take more Pods, so only that node is examined again.
        """
        cdef Py_ssize_t row, count = 0
        cdef int64_t total = 0, start_ns = self.now_ns + 1
        memcpy(&self.level_NC[0, 0], &self.room.free_NC[0, 0], self.row_count * self.width * sizeof(int64_t))
        for row in range(self.row_count):
            self.tracks[row].cursor = self.tracks[row].copies = 0
            if need.allowed_N[row]:
                self.heap[count] = Item(examine(self, row, need, start_ns, length_ns), row)
                total += self.tracks[row].copies
                count += 1
        heapify(self.heap, count)
        while count:
            if total >= need.count:
                total = recount(self, count, need, start_ns, length_ns)
            if total >= need.count:
                return start_ns
            start_ns = self.heap[0].key
            if start_ns >= ENDLESS:
                break
            while self.heap[0].key == start_ns:
                row = self.heap[0].value
                total -= self.tracks[row].copies
                self.heap[0].key = examine(self, row, need, start_ns, length_ns)
                total += self.tracks[row].copies
                sift_down(self.heap, count, 0)
        return ENDLESS

    cdef int reserve(self, const Need *need, int64_t start_ns, int64_t length_ns) except -1:
        """Book what ``earliest`` has just found, on the nodes that have the least free now: they are of least use to others."""
        cdef Py_ssize_t row, count = 0
        cdef int64_t copies, left = need.count
        for row in range(self.row_count):
            if self.tracks[row].copies:
                self.heap[count] = Item(idleness(self.room, row), row)
                count += 1
        heapify(self.heap, count)
        while left:
            row = pop(self.heap, count).value
            count -= 1
            copies = min(self.tracks[row].copies, left)
            self.book(row, need, copies, start_ns, length_ns)
            left -= copies
        return 0

    cdef int book(self, Py_ssize_t row, const Need *need, int64_t copies, int64_t start_ns, int64_t length_ns) except -1:
        """Reserve room for some Pods on a node."""
        cdef Track *track = &self.tracks[row]
        cdef int64_t end_ns = min(start_ns + length_ns, ENDLESS)
        if self.booked_count == self.booked.shape[0]:
            self.booked = np.concatenate([self.booked, self.booked])
        cdef int64_t *booking = &self.booked[self.booked_count, 0]
        cdef int64_t *amounts = booking + <int> AMOUNTS
        self.booked_count += 1
        booking[<int> ROW], booking[<int> START_NS], booking[<int> END_NS] = row, start_ns, end_ns
        if need.gpu_milli:
            memcpy(amounts, window(self, row, start_ns, end_ns), self.width * sizeof(int64_t))
            for _ in range(copies):
                self.room.take(&self.low_C[0], need, &self.room.free_NC[row, 0], True)
            add(amounts, &self.low_C[0], -1, self.width)
        else:
            memset(amounts, 0, self.width * sizeof(int64_t))
            add(amounts, need.amounts, copies, self.room.resource_count)
        change(track, start_ns, amounts, -1, self.width)
        change(track, end_ns, amounts, 1, self.width)
        track.first_ns, track.last_ns = min(track.first_ns, start_ns), max(track.last_ns, start_ns)
        self.first_ns = min(self.first_ns, start_ns)
        return 0


cdef const int64_t *window(Timeline timeline, Py_ssize_t row, int64_t start_ns, int64_t end_ns) noexcept:
    """Set ``low_C`` to what is free on a node at all times from a start until before an end."""
    cdef Track *track = &timeline.tracks[row]
    cdef Py_ssize_t width = timeline.width
    cdef int64_t *level = &timeline.step_C[0]
    cdef int64_t *low = &timeline.low_C[0]
    cdef const int64_t *entry = track.changes
    cdef const int64_t *stop = entry + track.count * (width + 1)
    memcpy(level, &timeline.room.free_NC[row, 0], width * sizeof(int64_t))
    while entry != stop and start_ns > timeline.now_ns and entry[0] <= start_ns:
        add(level, entry + 1, 1, width)
        entry += width + 1
    memcpy(low, level, width * sizeof(int64_t))
    while entry != stop and entry[0] < end_ns and entry[0] <= track.last_ns:  # after the last reservation, the level only rises
        add(level, entry + 1, 1, width)
        lower(low, level, width)
        entry += width + 1
    return low


cdef int64_t examine(Timeline timeline, Py_ssize_t row, const Need *need, int64_t start_ns, int64_t length_ns) noexcept:
    """Count the Pods that a node can take from a start on. Returns the next start at which they may be more. Starts must not fall."""
    cdef Track *track = &timeline.tracks[row]
    cdef Py_ssize_t width = timeline.width, place, scarcest
    cdef int64_t *level = &timeline.step_C[0]
    cdef int64_t *low = &timeline.low_C[0]
    cdef int64_t copies, useful = need.count if timeline.row_count == 1 else 1
    while track.cursor < track.count and track.changes[track.cursor * (width + 1)] <= start_ns:
        add(&timeline.level_NC[row, 0], track.changes + track.cursor * (width + 1) + 1, 1, width)
        track.cursor += 1
    memcpy(level, &timeline.level_NC[row, 0], width * sizeof(int64_t))
    memcpy(low, level, width * sizeof(int64_t))
    track.copies, track.checked_ns = timeline.room.copies(low, need), start_ns
    scarcest = place = track.cursor
    cdef int64_t last_ns = min(start_ns + length_ns - 1, track.last_ns)
    while track.copies >= useful and place < track.count and track.changes[place * (width + 1)] <= last_ns:
        add(level, track.changes + place * (width + 1) + 1, 1, width)
        place += 1
        if lower(low, level, width):
            copies = timeline.room.copies(low, need)
            scarcest = place if copies < track.copies else scarcest
            track.copies = copies
    return track.changes[scarcest * (width + 1)] if scarcest < track.count else ENDLESS


cdef int64_t recount(Timeline timeline, Py_ssize_t count, const Need *need, int64_t start_ns, int64_t length_ns) noexcept:
    """Make the counts of the nodes in the heap exact, and return their sum. A later start may have run into a reservation."""
    cdef Py_ssize_t place, row
    cdef int64_t total = 0
    for place in range(count):
        row = timeline.heap[place].value
        if timeline.tracks[row].copies and timeline.tracks[row].checked_ns < min(start_ns, timeline.tracks[row].last_ns):
            timeline.heap[place].key = examine(timeline, row, need, start_ns, length_ns)
        total += timeline.tracks[row].copies
    heapify(timeline.heap, count)
    return total


cdef int64_t copies_in_window(Timeline timeline, Py_ssize_t row, const Need *need) noexcept:
    """How many Pods that start now fit ``low_C``, on the GPUs that the scheduler will give them."""
    cdef Room room = timeline.room
    cdef int64_t *low = &timeline.low_C[0]
    cdef int64_t *present = &timeline.other_C[0]
    cdef int64_t taken, most = room.copies(low, need)
    cdef Py_ssize_t column
    if not need.gpu_milli:
        return most
    memcpy(present, &room.free_NC[row, 0], room.width * sizeof(int64_t))
    for taken in range(most):
        room.take(low, need, present, False)
        room.take(present, need, present, False)
        for column in range(room.resource_count, room.width):
            if low[column] < 0 and present[column] < room.free_NC[row, column]:
                return taken
    return most


cdef inline bint lower(int64_t *low, const int64_t *level, Py_ssize_t width) noexcept:
    """Take the minimum in each column. Returns whether that changed anything."""
    cdef Py_ssize_t column
    cdef bint has_changed = False
    for column in range(width):
        if level[column] < low[column]:
            low[column] = level[column]
            has_changed = True
    return has_changed


cdef int64_t idleness(Room room, Py_ssize_t row) noexcept:
    """The sum of the free fractions of a node's resources, in millionths."""
    cdef Py_ssize_t column
    cdef double total = 0
    for column in range(room.resource_count):
        total += <double> room.free_NC[row, column] / max(room.size_NC[row, column], 1)
    return <int64_t> (total * 1e6)


cdef int change(Track *track, int64_t time_ns, const int64_t *vector, int64_t sign, Py_ssize_t width) except -1:
    """Add a vector to the change at a time. A change that becomes zero is removed."""
    cdef Py_ssize_t stride = width + 1, low = 0, high = track.count, middle, column
    if time_ns >= ENDLESS:
        return 0
    while low < high:
        middle = (low + high) // 2
        if track.changes[middle * stride] < time_ns:
            low = middle + 1
        else:
            high = middle
    if track.count == track.capacity:
        track.changes = <int64_t *> grown(track.changes, (2 * track.capacity + 4) * stride * sizeof(int64_t))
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


cdef void *grown(void *memory, size_t size) except NULL:
    memory = PyMem_Realloc(memory, size + 1)
    if not memory:
        raise MemoryError
    return memory


cdef void free_tracks(Track *tracks, Py_ssize_t count) noexcept:
    cdef Py_ssize_t row
    for row in range(count):
        PyMem_Free(tracks[row].changes)
    PyMem_Free(tracks)
