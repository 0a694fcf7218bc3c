# Declarations for partitions.pyx, which lists the nodes that each group of a batch queue's jobs may use. A node's *row* is its index.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t


cdef struct Partition:
    const int32_t *rows  # in ascending order
    Py_ssize_t row_count
    Py_ssize_t first_entry  # where ``rows`` begins in ``Partitions.rows``
    Py_ssize_t component # the lowest index among itself and the partitions that share nodes with it, directly or through others
    int64_t changed_at   # the ``Partitions.version`` at which the free resources of one of its nodes last changed
    int64_t gained_at    # the version at which they last grew


@cython.final
cdef class Partitions:
    cdef Partition *items
    cdef Py_ssize_t count
    cdef int64_t version                 # increases whenever the free resources of any node change
    cdef const int64_t[::1] partition_M  # the partition of each mask
    cdef int32_t *rows                   # each partition's list of rows, concatenated. A node in two partitions has two entries
    cdef Py_ssize_t entry_count
    cdef int32_t *by_row                 # each row's list of partitions, concatenated
    cdef int32_t *entries_by_row         # the row's entry in each of those
    cdef Py_ssize_t *start_N             # where each row begins in ``by_row``, and where the last one ends

    cdef int read(self, const uint8_t[:, ::1] allowed_MN) except -1


cdef inline void note_change(Partitions partitions, Py_ssize_t row, bint is_gain) noexcept:
    """Record that a node's free resources have grown (``is_gain``) or shrunk."""
    cdef Partition *partition
    cdef Py_ssize_t position
    partitions.version += 1
    for position in range(partitions.start_N[row], partitions.start_N[row + 1]):
        partition = &partitions.items[partitions.by_row[position]]
        partition.changed_at = partitions.version
        if is_gain:
            partition.gained_at = partitions.version
