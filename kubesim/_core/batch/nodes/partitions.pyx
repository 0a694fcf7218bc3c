"""List the nodes that each group of a batch queue's jobs may use, and record when their free resources change.

As in Slurm, a *partition* is a set of nodes with the jobs that wait for them. The jobs with the selector ``pool=a`` have one partition,
and the jobs without a selector have another, which overlaps it. When a job ends in pool b, those that wait for pool a need no new test.

A *mask* is the exact set of nodes that one Pod spec allows. Several masks can share a partition, as when their specs differ only in
priority. The partition then has the nodes of all of them. It may also keep a node that no mask allows any more, which has no capacity.

A node's *row* is its index. The array suffixes are M masks, N nodes and K partitions.
"""

cimport cython
from cpython.mem cimport PyMem_Free

from kubesim._core.batch.memory cimport reallocate, zeroed


@cython.final
cdef class Partitions:
    """The rows of each partition, and the partitions of each row. ``partition_M`` gives each mask's partition, numbered from 0."""

    def __init__(self, partition_M):
        cdef Py_ssize_t mask
        self.partition_M = partition_M
        for mask in range(self.partition_M.shape[0]):
            self.count = max(self.count, self.partition_M[mask] + 1)
        self.items = <Partition *> zeroed(self.count * sizeof(Partition))

    def __dealloc__(self):
        PyMem_Free(self.items)
        PyMem_Free(self.rows)
        PyMem_Free(self.by_row)
        PyMem_Free(self.entries_by_row)
        PyMem_Free(self.start_N)

    cdef int read(self, const uint8_t[:, ::1] allowed_MN) except -1:
        """Rebuild both lists from the nodes that each mask allows. Every partition then counts as having gained resources."""
        cdef Py_ssize_t mask, row, row_count = allowed_MN.shape[1]
        cdef bytearray table = bytearray(self.count * row_count)
        cdef char *has_KN = table
        for mask in range(allowed_MN.shape[0]):
            for row in range(row_count):
                has_KN[self.partition_M[mask] * row_count + row] |= allowed_MN[mask, row] != 0
        self.entry_count = table.count(1)
        self.rows = <int32_t *> reallocate(self.rows, self.entry_count * sizeof(int32_t))
        self.by_row = <int32_t *> reallocate(self.by_row, self.entry_count * sizeof(int32_t))
        self.entries_by_row = <int32_t *> reallocate(self.entries_by_row, self.entry_count * sizeof(int32_t))
        self.start_N = <Py_ssize_t *> reallocate(self.start_N, (row_count + 1) * sizeof(Py_ssize_t))
        self.version += 1
        reserve_entries(self, table, row_count)
        fill_lists(self, has_KN, row_count)
        find_components(self, row_count)
        return 0

    def keep_lists(self):
        """Do ``read`` for masks that the lists still suit."""
        cdef Py_ssize_t partition
        self.version += 1
        for partition in range(self.count):
            self.items[partition].changed_at = self.version
            self.items[partition].gained_at = self.version


cdef int reserve_entries(Partitions self, bytearray has_KN, Py_ssize_t row_count) except -1:
    """Give each partition an empty list, with room for its rows."""
    cdef Py_ssize_t partition, entry = 0
    for partition in range(self.count):
        self.items[partition].rows = self.rows + entry
        self.items[partition].first_entry = entry
        self.items[partition].row_count = 0
        self.items[partition].changed_at = self.version
        self.items[partition].gained_at = self.version
        entry += has_KN.count(1, partition * row_count, (partition + 1) * row_count)
    return 0


cdef void fill_lists(Partitions self, const char *has_KN, Py_ssize_t row_count) noexcept:
    cdef Py_ssize_t partition, row, entry, end = 0
    self.start_N[0] = 0
    for row in range(row_count):
        for partition in range(self.count):
            if has_KN[partition * row_count + row]:
                entry = self.items[partition].first_entry + self.items[partition].row_count
                self.items[partition].row_count += 1
                self.rows[entry] = row
                self.by_row[end] = partition
                self.entries_by_row[end] = entry
                end += 1
        self.start_N[row + 1] = end


cdef void find_components(Partitions self, Py_ssize_t row_count) noexcept:
    """Set each partition's ``component``, by union-find."""
    cdef Py_ssize_t partition, row, position, one, other
    for partition in range(self.count):
        self.items[partition].component = partition
    for row in range(row_count):
        for position in range(self.start_N[row] + 1, self.start_N[row + 1]):
            one = root_of(self.items, self.by_row[position - 1])
            other = root_of(self.items, self.by_row[position])
            self.items[max(one, other)].component = min(one, other)
    for partition in range(self.count):
        self.items[partition].component = root_of(self.items, partition)


cdef inline Py_ssize_t root_of(const Partition *items, Py_ssize_t partition) noexcept:
    while items[partition].component != partition:
        partition = items[partition].component
    return partition
