"""Sparse Pod counts per row, and their sums per topology domain.

``Counts`` takes memory for the rows that have a Pod, so thousands of small applications are cheap. A ``Topology`` is shared by all
Pods with one topology key and node selector. A ``Tally`` is scratch space that joins the two for one cycle.

Dimension key: N rows (the table's capacity), V values of a topology key.
"""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from libc.math cimport INFINITY
from libc.stdint cimport int32_t, int64_t
from libc.string cimport memmove, memset

from kubesim._core.scheduler.resources cimport Column

import numpy as np


cdef class Counts:
    """A count per row. ``size`` is the number of rows that have one; ``version`` moves with every change."""

    def __dealloc__(self):
        PyMem_Free(self.entries)

    cdef Py_ssize_t find(self, Py_ssize_t row) noexcept:
        """Where the row's entry is, or belongs."""
        cdef Py_ssize_t middle, low = 0, high = self.size
        while low < high:
            middle = (low + high) // 2
            if self.entries[middle].row < row:
                low = middle + 1
            else:
                high = middle
        return low

    cpdef int add(self, int32_t row, int32_t count) except -1:
        """Change the count of a row. Raises ValueError if that would make it negative."""
        cdef Py_ssize_t place = self.find(row)
        cdef bint is_new = place == self.size or self.entries[place].row != row
        if row < 0 or count + (0 if is_new else self.entries[place].count) < 0:
            raise ValueError(f"row {row}: cannot add {count}")
        if is_new:
            if self.size == self.capacity:
                grown = PyMem_Realloc(self.entries, (2 * self.capacity + 4) * sizeof(Entry))
                if not grown:
                    raise MemoryError()
                self.entries, self.capacity = <Entry *> grown, 2 * self.capacity + 4
            memmove(self.entries + place + 1, self.entries + place, (self.size - place) * sizeof(Entry))
            self.entries[place] = Entry(row, 0)
            self.size += 1
        self.entries[place].count += count
        if self.entries[place].count == 0:
            self.size -= 1
            memmove(self.entries + place, self.entries + place + 1, (self.size - place) * sizeof(Entry))
        self.last = Entry(row, count)
        self.version += 1
        return 0

    def add_all(self, Counts other not None):
        """Add the counts of another."""
        cdef Py_ssize_t index
        for index in range(other.size):
            self.add(other.entries[index].row, other.entries[index].count)

    def at(self, Py_ssize_t row):
        """The count of a row."""
        cdef Py_ssize_t place = self.find(row)
        return self.entries[place].count if place < self.size and self.entries[place].row == row else 0

    def dense(self, Py_ssize_t row_count):
        """The counts as a new int64 array."""
        cdef Py_ssize_t index
        self.expect_rows(row_count)
        array = np.zeros(row_count, np.int64)
        cdef int64_t[::1] count_N = array
        for index in range(self.size):
            count_N[self.entries[index].row] = self.entries[index].count
        return array

    cdef int expect_rows(self, Py_ssize_t capacity) except -1:
        if self.size and self.entries[self.size - 1].row >= capacity:
            raise IndexError(f"row {self.entries[self.size - 1].row} of {capacity}")
        return 0


# These three refer only to values and to counters, so the garbage collector need not visit them.
@cython.no_gc
cdef class Counter(Counts):
    """The Pods per row that match one question."""

    cdef readonly object question

    def __cinit__(self, question):
        self.question = question


@cython.no_gc
cdef class Carrier(Counts):
    """The Pods per row that carry one affinity term."""

    cdef readonly object term

    def __cinit__(self, term):
        self.term = term


@cython.no_gc
cdef class PodGroup(Counts):
    """The Pods per row that no selector can tell apart, and the counters that count them."""

    def __cinit__(self):
        self.counters = ()


cdef class Topology:
    """The domains of one topology key, as of now.

    Args:
        ids_N: the domain of each row.
        counted_N: bool, the rows whose Pods count.
        labelled_N: bool, the rows that have the key; None when all nodes do.
    """

    def __cinit__(self, ids_N, counted_N, labelled_N):
        self.ids_N, self.counted_N = ids_N.astype(np.int32), counted_N.astype(np.uint8)
        sort_members(self)
        if labelled_N is not None:
            self.labelled = Column(len(ids_N))
            self.labelled.array[:] = labelled_N

    cdef void add_to(self, double *values, Py_ssize_t domain, double amount) noexcept:
        """Add to the values of a domain's rows."""
        cdef Py_ssize_t place
        cdef const int32_t *members = &self.members_N[0]
        for place in range(self.starts_V[domain], self.starts_V[domain + 1]):
            values[members[place]] += amount

    cdef Py_ssize_t domains_among(self, const double *totals) noexcept:
        """How many domains have a row with a finite total."""
        cdef Py_ssize_t domain, place, count = 0
        for domain in range(self.value_count):
            for place in range(self.starts_V[domain], self.starts_V[domain + 1]):
                if totals[self.members_N[place]] > -INFINITY:
                    count += 1
                    break
        return count


cdef int sort_members(Topology topology) except -1:
    """Group the rows by domain with a counting sort, and count the domains."""
    cdef const int32_t[::1] ids_N = topology.ids_N
    cdef Py_ssize_t row, domain, place, value_count = 0, size_max = 0, row_count = ids_N.shape[0]
    if topology.counted_N.shape[0] != row_count:
        raise ValueError(f"counted_N: {topology.counted_N.shape[0]} rows for {row_count}")
    for row in range(row_count):
        if ids_N[row] < 0:
            raise ValueError(f"ids_N: must not be negative, got {ids_N[row]}")
        value_count = max(value_count, ids_N[row] + 1)
    cdef int32_t[::1] starts_V = np.zeros(value_count + 1, np.int32), members_N = np.empty(row_count, np.int32)
    for row in range(row_count):
        starts_V[ids_N[row]] += 1
    for domain in range(value_count):  # first the end of each domain; filling it backwards leaves its start
        size_max = max(size_max, starts_V[domain] - (starts_V[domain - 1] if domain else 0))
        starts_V[domain + 1] += starts_V[domain]
    for row in reversed(range(row_count)):
        starts_V[ids_N[row]] -= 1
        members_N[starts_V[ids_N[row]]] = row
    for domain in range(value_count):
        for place in range(starts_V[domain], starts_V[domain + 1]):
            if topology.counted_N[members_N[place]]:
                topology.domain_count += 1
                break
    topology.starts_V, topology.members_N, topology.value_count, topology.is_per_row = starts_V, members_N, value_count, size_max == 1
    return 0


cdef class Tally:
    """The counts of the last ``load``, summed per domain."""

    def __cinit__(self, Py_ssize_t capacity):
        self.column = Column(capacity)
        self.occupied = np.zeros(capacity, np.int32)
        self.count_V = np.zeros(capacity, np.int32)

    cdef int load(self, Counts counts, Topology topology) except -1:
        """O(rows with a count); at most O(rows of one domain) for the same arguments with one Pod more."""
        cdef Py_ssize_t index
        cdef int64_t changes = counts.version - self.version if counts is self.counts and topology is self.topology else -1
        counts.expect_rows(self.occupied.shape[0])
        if changes == 1 and counts.last.count > 0:
            self.enter(counts.last)
        elif changes != 0:
            self.clear()
            if self.count_V.shape[0] < topology.value_count:
                self.count_V = np.zeros(topology.value_count, np.int32)
            self.counts, self.topology = counts, topology
            for index in range(counts.size):
                self.enter(counts.entries[index])
        self.version = counts.version
        return 0

    cdef void clear(self) noexcept:
        cdef Py_ssize_t index
        self.is_dense = False
        for index in range(self.occupied_count):
            self.count_V[self.occupied[index]] = 0
        self.occupied_count = 0

    cdef void enter(self, Entry entry) noexcept:
        cdef int32_t domain = self.topology.ids_N[entry.row]
        if self.topology.counted_N[entry.row]:
            if self.count_V[domain] == 0:
                self.occupied[self.occupied_count] = domain
                self.occupied_count += 1
            self.count_V[domain] += entry.count
            if self.is_dense:
                self.topology.add_to(self.column.values, domain, entry.count)

    cdef const double *dense(self) noexcept:
        """For each row, the count of its domain."""
        cdef Py_ssize_t index
        if not self.is_dense:
            self.is_dense = True
            memset(self.column.values, 0, self.occupied.shape[0] * sizeof(double))
            for index in range(self.occupied_count):
                self.topology.add_to(self.column.values, self.occupied[index], self.count_V[self.occupied[index]])
        return self.column.values

    cdef int64_t minimum(self) noexcept:
        """The lowest count of the domains that have a counted row."""
        cdef Py_ssize_t index
        if self.occupied_count == 0 or self.occupied_count < self.topology.domain_count:
            return 0
        cdef int32_t lowest = self.count_V[self.occupied[0]]
        for index in range(1, self.occupied_count):
            lowest = min(lowest, self.count_V[self.occupied[index]])
        return lowest
