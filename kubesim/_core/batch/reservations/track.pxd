# A ``Track``: the changes of some amounts, sorted by time. timeline.pyx has one for each node, and explains the terms.
from libc.stdint cimport int32_t, int64_t
from libc.string cimport memmove, memset

from kubesim._core.batch.memory cimport reallocate
from kubesim._core.replay.position cimport ENDLESS


cdef struct Track:  # the expected changes of one node's free resources
    int64_t *changes    # sorted by time; each entry is a time, followed by the C amounts that become free then
    Py_ssize_t count, capacity  # the number of entries in ``changes``: used and allocated
    Py_ssize_t last_index       # the entry that ``add_change`` last used; only a hint
    int64_t first_ns    # the start of its first reservation, or ENDLESS
    int64_t last_ns     # the start of its last reservation, or 0
    int64_t emptiness   # a cache for ``emptiness_of``; positive if it is out of date
    bint is_changed     # it is in the linked list that begins at ``Timeline.changed_row``
    int32_t next_changed_row
    Py_ssize_t cursor   # the changes before this index are summed in ``search_free_NC``; see track_cursor.pxi
    # The state of the search in ``earliest``, which tries later and later start times:
    int64_t pod_count   # an upper bound of the number of Pods that fit from the start time being tried
    int64_t checked_ns  # the start time for which ``pod_count`` is exact


# ``Track.changes`` is a flat array in which each change has 1 + ``width`` integers: its time, and the amounts that become free then.
cdef inline int64_t change_time(const Track *track, Py_ssize_t index, Py_ssize_t width) noexcept:
    return track.changes[index * (width + 1)]


cdef inline int64_t *change_amounts(const Track *track, Py_ssize_t index, Py_ssize_t width) noexcept:
    return track.changes + index * (width + 1) + 1


cdef inline int add_change(Track *track, int64_t time_ns, const int64_t *vector, int64_t sign, Py_ssize_t width) except -1:
    """Add ``sign * vector`` to a track's change at ``time_ns``. A change whose amounts all become zero is removed."""
    if time_ns >= ENDLESS:
        return 0
    cdef Py_ssize_t index = track.last_index  # the Pods of a gang come one after another, and end together
    if index >= track.count or change_time(track, index, width) != time_ns:
        index = track.last_index = first_change_from(track, time_ns, width)
        if index == track.count or change_time(track, index, width) != time_ns:
            insert_empty_change(track, index, time_ns, width + 1)
    cdef int64_t *amounts = change_amounts(track, index, width)
    cdef Py_ssize_t column
    for column in range(width):
        amounts[column] += sign * vector[column]
    for column in range(width):
        if amounts[column]:
            return 0
    remove_change(track, index, width + 1)
    return 0


cdef inline Py_ssize_t first_change_from(const Track *track, int64_t time_ns, Py_ssize_t width) noexcept:
    """Return the index of the first change at or after ``time_ns``, by binary search."""
    cdef Py_ssize_t half, low = 0, count = track.count
    if not count:
        return 0
    while count > 1:
        half = count >> 1
        low = low + half if change_time(track, low + half - 1, width) < time_ns else low  # a branch would be slower
        count -= half
    return low + (change_time(track, low, width) < time_ns)


cdef inline int insert_empty_change(Track *track, Py_ssize_t index, int64_t time_ns, Py_ssize_t stride) except -1:
    """Insert a change whose amounts are zero. ``stride`` is the number of integers in one change."""
    if track.count == track.capacity:
        track.changes = <int64_t *> reallocate(track.changes, (2 * track.capacity + 4) * stride * sizeof(int64_t))
        track.capacity = 2 * track.capacity + 4
    cdef int64_t *change = track.changes + index * stride
    memmove(change + stride, change, (track.count - index) * stride * sizeof(int64_t))
    memset(change, 0, stride * sizeof(int64_t))
    change[0] = time_ns
    track.count += 1
    return 0


cdef inline void remove_change(Track *track, Py_ssize_t index, Py_ssize_t stride) noexcept:
    cdef int64_t *change = track.changes + index * stride
    track.count -= 1
    memmove(change, change + stride, (track.count - index) * stride * sizeof(int64_t))
