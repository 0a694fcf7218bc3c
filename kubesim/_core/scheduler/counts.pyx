"""Pod counts per node, and their sums per topology domain (such as a zone), for Pod affinity and topology spread.

For example, with four nodes in two zones::

    row                    0  1  2  3
    Counts                 2  0  1  4    the matching Pods on each node
    Topology.ids_N         0  0  1  1    the zone of each node
    DomainCounts.dense()   2  2  5  5    the matching Pods in each node's zone

The scheduler's filters and scores read the sums as *sets* of rows, with a bit for each row. With few domains, those are the sets of the
domains that have a Pod, here {0, 1} and {2, 3}. With many, as for host names, there is one set for each binary digit of the sums: here
{2, 3} for 1, {0, 1} for 2, and {2, 3} for 4. Either way, rows that are in the same sets have the same sum.

``Counts`` stores only the nonzero counts, so thousands of small applications are cheap. All Pods with the same topology key and node
selector share a ``Topology``. An array with the suffix _N has one item per row, and one with _V has one per domain (label value).
"""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from libc.stdint cimport int32_t, int64_t, uint8_t, uint64_t
from libc.string cimport memmove, memset

from kubesim._core.scheduler.kernels cimport (
    BLOCK_ROWS, add_row, clear_rows, flip_row, has_row, intersect, overlap, set_bytes, unite,
)
from kubesim._core.scheduler.memory cimport allocate

import numpy as np

cdef enum:
    FEW_DOMAINS = 8  # up to this many, each has a set of rows
    DIGITS_MAX = 31  # of a positive int32


cdef class Counts:
    """A sparse count per row. ``size`` is the number of rows with a nonzero count; ``version`` increases with every change."""

    def __dealloc__(self):
        PyMem_Free(self.entries)
        PyMem_Free(self.rows)

    cdef Py_ssize_t find(self, Py_ssize_t row) noexcept:
        """Return the index at which the row's entry is, or would be inserted."""
        cdef Py_ssize_t half, low = 0, count = self.size + 1
        while count > 1:  # a binary search without a branch on the values, which the processor could not predict
            half = count >> 1
            low += half * (self.entries[low + half - 1].row < row)
            count -= half
        return low

    cpdef int add(self, int32_t row, int32_t count) except -1:
        """Change the count of a row. Raises ValueError if that would make it negative."""
        cdef Py_ssize_t position = self.find(row)
        cdef bint is_new = position == self.size or self.entries[position].row != row
        cdef int32_t old_count = 0 if is_new else self.entries[position].count
        if old_count + count < 0:
            raise ValueError(f"row {row}: cannot add {count}")
        if is_new:
            insert_entry(self, position, row)
        self.entries[position].count += count
        if self.entries[position].count == 0:
            delete_entry(self, position)
        self.last_change = Entry(row, count)
        self.version += 1
        return 0

    def add_all(self, Counts other not None):
        """Add all counts of ``other`` to these."""
        cdef Py_ssize_t index
        for index in range(other.size):
            self.add(other.entries[index].row, other.entries[index].count)

    def at(self, Py_ssize_t row):
        """Return the count of a row."""
        cdef Py_ssize_t position = self.find(row)
        return self.entries[position].count if position < self.size and self.entries[position].row == row else 0

    def dense(self, Py_ssize_t row_count):
        """Return the counts of all rows as a new int64 array."""
        cdef Py_ssize_t index
        self.check_row_count(row_count)
        array = np.zeros(row_count, np.int64)
        cdef int64_t[::1] count_N = array
        for index in range(self.size):
            count_N[self.entries[index].row] = self.entries[index].count
        return array

    cdef int check_row_count(self, Py_ssize_t capacity) except -1:
        """Raise IndexError unless every row that has a count fits in an array of ``capacity`` rows."""
        if self.size and self.entries[self.size - 1].row >= capacity:
            raise IndexError(f"row {self.entries[self.size - 1].row} of {capacity}")
        return 0

    cdef const uint64_t *row_set(self, Py_ssize_t block_count) except NULL:
        """Return the set of the rows that have a count. O(those rows) after a change."""
        cdef Py_ssize_t index
        if self.rows and self.rows_version == self.version and self.rows_block_count == block_count:
            return self.rows
        self.check_row_count(block_count * BLOCK_ROWS)
        resized = PyMem_Realloc(self.rows, set_bytes(block_count))
        if not resized:
            raise MemoryError()
        self.rows = clear_rows(<uint64_t *> resized, block_count)
        self.rows_version, self.rows_block_count = self.version, block_count
        for index in range(self.size):
            add_row(self.rows, self.entries[index].row)
        return self.rows


cdef inline int insert_entry(Counts counts, Py_ssize_t position, int32_t row) except -1:
    """Insert an entry with a count of 0, growing the array if it is full."""
    cdef Py_ssize_t new_capacity
    if counts.size == counts.capacity:
        new_capacity = 2 * counts.capacity + 4
        grown = PyMem_Realloc(counts.entries, new_capacity * sizeof(Entry))
        if not grown:
            raise MemoryError()
        counts.entries, counts.capacity = <Entry *> grown, new_capacity
    memmove(counts.entries + position + 1, counts.entries + position, (counts.size - position) * sizeof(Entry))
    counts.entries[position] = Entry(row, 0)
    counts.size += 1
    return 0


cdef inline void delete_entry(Counts counts, Py_ssize_t position) noexcept:
    counts.size -= 1
    memmove(counts.entries + position, counts.entries + position + 1, (counts.size - position) * sizeof(Entry))


# The next three classes cannot be part of a reference cycle, so the garbage collector need not track them.
@cython.no_gc
cdef class Counter(Counts):
    """The number of Pods per row that match ``query``, a ``PodQuery`` of namespaces and label selectors."""

    cdef readonly object query

    def __cinit__(self, query):
        self.query = query


@cython.no_gc
cdef class TermCounts(Counts):
    """The number of Pods per row whose spec contains one particular affinity or anti-affinity term."""

    cdef readonly object term

    def __cinit__(self, term):
        self.term = term


@cython.no_gc
cdef class LabelGroup(Counts):
    """The number of Pods per row that look the same to every selector. This is unrelated to the PodGroup API kind.

    ``counters`` has the ``Counter`` of each query that matches these Pods.
    """

    def __cinit__(self):
        self.counters = ()


cdef class Topology:
    """A snapshot of which rows belong to which domain of one topology key.

    Args:
        ids_N: the domain of each row.
        counted_N: bool, the rows whose Pods count.
        has_key_N: bool, the rows that have the key; None when all nodes do.
    """

    def __cinit__(self, ids_N, counted_N, has_key_N):
        self.ids_N, self.counted_N = ids_N.astype(np.int32), counted_N.astype(np.uint8)
        self.memory, self.block_count = [], (len(ids_N) + BLOCK_ROWS - 1) // BLOCK_ROWS
        group_rows_by_domain(self)
        count_domains(self)
        if self.value_count <= FEW_DOMAINS:
            add_domain_sets(self)
        if has_key_N is not None:
            add_unlabelled(self, has_key_N.astype(np.uint8))

    @property
    def has_sets(self):
        """Whether the domains are so few that each has a set of rows."""
        return self.sets != NULL

    cdef void add_to(self, double *values, Py_ssize_t domain, double amount) noexcept:
        """Add ``amount`` to ``values[row]`` for each row of a domain."""
        cdef Py_ssize_t position
        cdef const int32_t *members = &self.members_N[0]
        for position in range(self.starts_V[domain], self.starts_V[domain + 1]):
            values[members[position]] += amount

    cdef bint has_row_in(self, Py_ssize_t domain, const uint64_t *rows) noexcept:
        """Return whether a domain has a row in a set."""
        cdef Py_ssize_t position
        if self.sets:
            return overlap(self.sets + domain * self.block_count, rows, self.block_count)
        for position in range(self.starts_V[domain], self.starts_V[domain + 1]):
            if has_row(rows, self.members_N[position]):
                return True
        return False


cdef int add_domain_sets(Topology topology) except -1:
    cdef Py_ssize_t row
    topology.sets = <uint64_t *> allocate(topology.memory, topology.value_count * set_bytes(topology.block_count))
    for row in range(topology.ids_N.shape[0]):
        add_row(topology.sets + topology.ids_N[row] * topology.block_count, row)
    return 0


cdef int add_unlabelled(Topology topology, const uint8_t[::1] has_key_N) except -1:
    cdef Py_ssize_t row
    if has_key_N.shape[0] != topology.ids_N.shape[0]:
        raise ValueError(f"has_key_N: {has_key_N.shape[0]} rows for {topology.ids_N.shape[0]}")
    topology.unlabelled = <uint64_t *> allocate(topology.memory, set_bytes(topology.block_count))
    for row in range(has_key_N.shape[0]):
        if not has_key_N[row]:
            add_row(topology.unlabelled, row)
    return 0


cdef int group_rows_by_domain(Topology topology) except -1:
    """Sort the rows by domain with a counting sort, so that the rows of domain v are ``members_N[starts_V[v]:starts_V[v + 1]]``."""
    cdef const int32_t[::1] ids_N = topology.ids_N
    cdef Py_ssize_t row, domain, value_count = 0, size_max = 0, row_count = ids_N.shape[0]
    if topology.counted_N.shape[0] != row_count:
        raise ValueError(f"counted_N: {topology.counted_N.shape[0]} rows for {row_count}")
    for row in range(row_count):
        if ids_N[row] < 0:
            raise ValueError(f"ids_N: must not be negative, got {ids_N[row]}")
        value_count = max(value_count, ids_N[row] + 1)
    cdef int32_t[::1] starts_V = np.zeros(value_count + 1, np.int32), members_N = np.empty(row_count, np.int32)
    for row in range(row_count):
        starts_V[ids_N[row]] += 1  # for now, this is the size of each domain
    for domain in range(value_count):
        size_max = max(size_max, starts_V[domain])
    # Turn the sizes into end offsets. Then fill each domain backwards, which leaves its start offset.
    for domain in range(value_count):
        starts_V[domain + 1] += starts_V[domain]
    for row in reversed(range(row_count)):
        starts_V[ids_N[row]] -= 1
        members_N[starts_V[ids_N[row]]] = row
    topology.starts_V, topology.members_N, topology.value_count = starts_V, members_N, value_count
    topology.is_per_row = size_max == 1
    return 0


cdef void count_domains(Topology topology) noexcept:
    """Set ``domain_count`` to the number of domains that have a row whose Pods count."""
    cdef Py_ssize_t domain, position
    for domain in range(topology.value_count):
        for position in range(topology.starts_V[domain], topology.starts_V[domain + 1]):
            if topology.counted_N[topology.members_N[position]]:
                topology.domain_count += 1
                break


cdef class DomainCounts:
    """Reusable scratch space for Pod counts per topology domain. ``load`` fills it. ``occupied`` lists the domains that have a Pod."""

    def __cinit__(self, Py_ssize_t capacity):
        self.memory, self.digit_count = [], -1
        self.occupied = np.zeros(capacity, np.int32)
        self.count_V = np.zeros(capacity, np.int32)

    cdef int load(self, Counts counts, Topology topology) except -1:
        """Sum ``counts`` per domain of ``topology``. O(rows with a count).

        If the arguments are those of the last call and only one Pod was added since, just that Pod's domain is updated.
        """
        cdef Py_ssize_t index
        cdef bint has_same_arguments = counts is self.counts and topology is self.topology
        cdef int64_t change_count = counts.version - self.version
        counts.check_row_count(self.occupied.shape[0])
        if has_same_arguments and change_count == 1 and counts.last_change.count > 0:
            self.add_entry(counts.last_change)
        elif not has_same_arguments or change_count != 0:
            self.clear()
            if self.count_V.shape[0] < topology.value_count:
                self.count_V = np.zeros(topology.value_count, np.int32)
            self.counts, self.topology = counts, topology
            for index in range(counts.size):
                self.add_entry(counts.entries[index])
        self.version = counts.version
        return 0

    cdef void clear(self) noexcept:
        cdef Py_ssize_t index
        if self.digit_count > 0:
            clear_rows(self.digits, self.digit_count * self.topology.block_count)
        self.is_dense, self.digit_count = False, -1
        for index in range(self.occupied_count):
            self.count_V[self.occupied[index]] = 0
        self.occupied_count = 0

    cdef void add_entry(self, Entry entry) noexcept:
        cdef int32_t domain = self.topology.ids_N[entry.row]
        if self.topology.counted_N[entry.row]:
            if self.count_V[domain] == 0:
                self.occupied[self.occupied_count] = domain
                self.occupied_count += 1
            if self.digit_count >= 0:
                self.flip_digits(domain, self.count_V[domain] ^ (self.count_V[domain] + entry.count))
            self.count_V[domain] += entry.count
            if self.is_dense:
                self.topology.add_to(self.dense_N, domain, entry.count)

    cdef void flip_digits(self, Py_ssize_t domain, int32_t digits) noexcept:
        """Flip a domain's rows in the set of each binary digit that is 1 in ``digits``."""
        cdef Py_ssize_t position
        cdef int digit = 0
        while digits >> digit:
            if digits >> digit & 1:
                for position in range(self.topology.starts_V[domain], self.topology.starts_V[domain + 1]):
                    flip_row(self.digits + digit * self.topology.block_count, self.topology.members_N[position])
            digit += 1
        self.digit_count = max(self.digit_count, digit)

    cdef const double *dense(self) except NULL:
        """Return an array with, for each row, the count of the row's domain."""
        cdef Py_ssize_t index
        cdef size_t byte_count = self.occupied.shape[0] * sizeof(double)
        if not self.dense_N:
            self.dense_N = <double *> allocate(self.memory, byte_count)
        if not self.is_dense:
            self.is_dense = True
            memset(self.dense_N, 0, byte_count)
            for index in range(self.occupied_count):
                self.topology.add_to(self.dense_N, self.occupied[index], self.count_V[self.occupied[index]])
        return self.dense_N

    cdef Py_ssize_t set_count(self) except -1:
        """Bring the sets of rows up to date, and return their number."""
        cdef Py_ssize_t index
        if self.topology.sets:
            return self.occupied_count
        if not self.digits:
            self.digits = <uint64_t *> allocate(self.memory, DIGITS_MAX * set_bytes(self.topology.block_count))
        if self.digit_count < 0:
            self.digit_count = 0
            for index in range(self.occupied_count):
                self.flip_digits(self.occupied[index], self.count_V[self.occupied[index]])
        return self.digit_count

    cdef const uint64_t *row_set(self, Py_ssize_t index) noexcept:
        """Return one of the ``set_count`` sets."""
        if self.topology.sets:
            return self.topology.sets + self.occupied[index] * self.topology.block_count
        return self.digits + index * self.topology.block_count

    cdef const uint64_t *rows_above(self, int64_t limit, uint64_t *rows) except NULL:
        """Write the set of the rows whose count exceeds ``limit`` to ``rows``, and return it."""
        cdef Py_ssize_t index, set_count = self.set_count(), block_count = self.topology.block_count
        if limit < 0:
            return <uint64_t *> memset(rows, 0xFF, set_bytes(block_count))
        clear_rows(rows, block_count)
        if self.topology.sets:
            for index in range(set_count):
                if self.count_V[self.occupied[index]] > limit:
                    unite(rows, self.row_set(index), block_count)
        elif limit >> set_count == 0:
            # Compare from the lowest digit up. Where the limit has a 1, a count needs a 1 to stay above it. Elsewhere, a 1 puts it above.
            for index in range(set_count):
                if limit >> index & 1:
                    intersect(rows, self.row_set(index), block_count)
                else:
                    unite(rows, self.row_set(index), block_count)
        return rows

    cdef int64_t minimum(self) noexcept:
        """Return the lowest count among the domains that have a row whose Pods count."""
        cdef Py_ssize_t index
        if self.occupied_count == 0 or self.occupied_count < self.topology.domain_count:
            return 0  # some domain has no Pod
        cdef int32_t lowest = self.count_V[self.occupied[0]]
        for index in range(1, self.occupied_count):
            lowest = min(lowest, self.count_V[self.occupied[index]])
        return lowest
