# Find what is free on a node at a time without adding up all earlier changes. timeline.pyx explains the terms.
#
# Each track has a ``cursor``, and the node's row of ``search_free_NC`` is the sum of the changes before it. The cursor stays where the last
# search has left it, since successive searches in a long queue are about similar times. For example, the changes are (10, +4), (20, -3) and
# (30, +3). After a search at t=15, the cursor is 1 and the sum is 4. A search at t=25 then adds only the -3.

cdef inline void seek(Timeline timeline, Py_ssize_t row, int64_t time_ns, int64_t *free_C) noexcept:
    """Move a track's cursor behind the changes up to a time, and write what is free then."""
    cdef Py_ssize_t width = timeline.width
    # With a constant width, the compiler unrolls the loops over the columns.
    if width == 3:
        seek_with_width(timeline, row, time_ns, free_C, 3)
    elif width == 4:
        seek_with_width(timeline, row, time_ns, free_C, 4)
    else:
        seek_with_width(timeline, row, time_ns, free_C, width)


cdef inline void seek_with_width(Timeline timeline, Py_ssize_t row, int64_t time_ns, int64_t *free_C, Py_ssize_t width) noexcept:
    cdef Track track = timeline.tracks[row]  # a copy, which the compiler can keep in registers
    cdef int64_t *sum_C = &timeline.search_free_NC[row, 0]
    cdef const int64_t *free_now_C = &timeline.resources.free_NC[row, 0]
    cdef Py_ssize_t column, index = track.cursor
    if index and change_time(&track, index // 2, width) > time_ns:  # the front is nearer
        index = 0
        for column in range(width):
            sum_C[column] = 0
    while index and change_time(&track, index - 1, width) > time_ns:
        index -= 1
        add_scaled(sum_C, change_amounts(&track, index, width), -1, width)
    while index < track.count and change_time(&track, index, width) <= time_ns:
        add_scaled(sum_C, change_amounts(&track, index, width), 1, width)
        index += 1
    timeline.tracks[row].cursor = index
    for column in range(width):
        free_C[column] = free_now_C[column] + sum_C[column]
