"""Find the first waiting Pod whose requests fit on one of a few nodes.

A record is one Pod: its class, its nominated row (-1: none), then its W requests. A class has a mask (bytes, one per row; None makes
its Pods match unconditionally) and selects a plane of the room: 0 as it is, 1 after preemption. Most Pods are rejected by one comparison
with the largest room that their class can reach. The reference implementation is in tests/scheduler/test_first_fit.py.

Dimension key: S slots, C classes, N rows of the node table, K rows to look at, W resources.
"""

from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport int64_t, uint8_t
from libc.stdlib cimport calloc, free, malloc

cdef enum:
    HEAD = 2  # fields of a record before its requests


cdef inline bint fits(const int64_t *requests, const int64_t *room, Py_ssize_t width) noexcept nogil:
    cdef Py_ssize_t column
    for column in range(width):
        if requests[column] > room[column]:
            return False
    return True


def first_fit(
    const int[::1] slots,
    Py_ssize_t start,
    const int64_t[:, ::1] records_SW,
    list masks_C,
    const uint8_t[::1] plane_C,
    const int64_t[:, :, ::1] room_N2W,
    const int64_t[::1] rows_K,
):
    """The first index from ``start`` on whose Pod fits on, or is nominated to, one of the rows; ``len(slots)`` if there is none.

    Raises ValueError if the shapes disagree or a row is out of range. Slots and classes must be valid indexes.
    """
    cdef Py_ssize_t width = room_N2W.shape[2], row_count = rows_K.shape[0], row_end = 0, index, k, column, group
    cdef const int64_t *record
    cdef const int64_t *room
    cdef int64_t *largest
    cdef const char *mask
    if records_SW.shape[1] != HEAD + width or room_N2W.shape[1] != 2 or plane_C.shape[0] != len(masks_C):
        raise ValueError("first_fit: the shapes of records, room and classes disagree")
    for k in range(row_count):
        if not 0 <= rows_K[k] < room_N2W.shape[0]:
            raise ValueError(f"first_fit: row {rows_K[k]} is out of range")
        row_end = max(row_end, rows_K[k] + 1)
    cdef uint8_t *seen_C = <uint8_t *> calloc(len(masks_C) + 1, 1)
    cdef uint8_t *listed_N = <uint8_t *> calloc(row_end + 1, 1)
    cdef int64_t *largest_CW = <int64_t *> malloc((len(masks_C) * width + 1) * sizeof(int64_t))
    try:
        if seen_C == NULL or listed_N == NULL or largest_CW == NULL:
            raise MemoryError()
        for k in range(row_count):
            listed_N[rows_K[k]] = 1
        for index in range(start, slots.shape[0]):
            record = &records_SW[slots[index], 0]
            group = record[0]
            largest = largest_CW + group * width
            if 0 <= record[1] < row_end and listed_N[record[1]]:
                return index
            if not seen_C[group]:
                if masks_C[group] is None:
                    return index
                if len(<bytes?> masks_C[group]) < row_end:
                    raise ValueError(f"first_fit: the mask of class {group} is too short")
                seen_C[group] = 1
                mask = PyBytes_AS_STRING(masks_C[group])
                for column in range(width):
                    largest[column] = -1
                for k in range(row_count):
                    if mask[rows_K[k]]:
                        room = &room_N2W[rows_K[k], plane_C[group], 0]
                        for column in range(width):
                            largest[column] = max(largest[column], room[column])
            if fits(record + HEAD, largest, width):
                mask = PyBytes_AS_STRING(masks_C[group])
                for k in range(row_count):
                    if mask[rows_K[k]] and fits(record + HEAD, &room_N2W[rows_K[k], plane_C[group], 0], width):
                        return index
        return slots.shape[0]
    finally:
        free(seen_C)
        free(listed_N)
        free(largest_CW)
