"""The scores of the feasible rows (nodes) in one scheduling cycle, other than the two resource scores.

Most of those scores take few distinct values. A *part* is a set of feasible rows that are equal in all that the scores so far have read,
so one computation serves the whole part. For example, the default topology spread reads the Pods of a ReplicaSet on each node and in each
zone. With three zones and at most one such Pod on a node, six parts stand for any number of nodes:

    Pods in the zone    33  33  34  34  32  32
    Pods on the node     0   1   0   1   0   1

A score first splits the parts by its input. It then works on arrays with one *item* for each part. Beyond PARTS_MAX parts, each row becomes
an item, and the same code runs on longer arrays. Sets have one bit per row (row_sets.h). No filter may run after the first score.

``Scan`` (scan.pyx) runs the cycle, and ``kernels`` is its table of vectorized C loops. A set has ``block_count`` words of 64 rows.
``count`` is the number of parts, and ``size`` that of the items, padded to whole vectors with items that score -inf. A part's lowest row
(``first_rows``) stands for all its rows. Arrays that end in ``_N`` have an entry per row, and those in ``_V`` one per topology domain.
"""

cimport cython
from libc.math cimport INFINITY
from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memcpy, memset

from kubesim._core.scheduler.counts cimport DomainCounts
from kubesim._core.scheduler.kernels cimport BLOCK_ROWS, Part, Totals, copy_rows, first_row, has_row, set_bytes
from kubesim._core.scheduler.memory cimport allocate

cdef enum:
    VECTOR_ITEMS = 4  # the doubles of the widest vector


@cython.final
cdef class Parts:
    """The parts of one ``Scan``, which sets ``kernels`` and ``capacity``."""

    cdef void reset(self, const uint64_t *feasible, Py_ssize_t block_count) noexcept:
        """Begin a cycle. The filters may still change ``feasible``."""
        self.feasible = feasible
        self.block_count = block_count
        self.count = 0
        self.is_per_row = False

    cdef int begin(self) except -1:
        """Make all feasible rows one part, unless a score has done so in this cycle."""
        cdef int part
        if self.count:
            return 0
        if self.memory is None:
            allocate_arrays(self)
        copy_rows(self.sets, self.feasible, self.block_count)
        self.first_rows[0] = max(first_row(self.feasible, self.block_count), 0)  # if no row is feasible, the scores do not matter
        self.count = 1
        self.size = VECTOR_ITEMS
        self.scores[0] = 0
        for part in range(1, PARTS_MAX):
            self.scores[part] = -INFINITY
        return 0

    # ---- splitting -----------------------------------------------------------------------------------------------------------

    cdef int split(self, const uint64_t *rows) except -1:
        """Split each part that lies only partly in a set. Call ``begin`` first."""
        cdef int part
        if self.is_per_row:
            return 0
        for part in range(self.count):
            if self.count == PARTS_MAX:
                return self.split_into_rows()
            if self.kernels.split(rows_of(self, part), rows, rows_of(self, self.count), self.block_count):
                add_part(self, part)
        return 0

    cdef int split_by_counts(self, DomainCounts sums) except -1:
        """Split the parts until all rows of each have the same count in ``sums``, the matching Pods of each topology domain."""
        cdef Py_ssize_t index
        if self.is_per_row:
            return 0
        for index in range(sums.set_count()):
            self.split(sums.row_set(index))
        return 0

    cdef int split_into_rows(self) except -1:
        """Make each row an item, with the score of its part."""
        cdef double part_scores[PARTS_MAX]
        cdef Py_ssize_t row, part
        if self.is_per_row:
            return 0
        self.begin()
        memcpy(part_scores, self.scores, sizeof(part_scores))
        self.is_per_row = True
        self.size = self.block_count * BLOCK_ROWS
        for row in range(self.size):
            self.scores[row] = -INFINITY
        self.assign(self.scores, self.feasible, part_scores[0])
        for part in range(1, self.count):
            if part_scores[part] != part_scores[0]:
                self.assign(self.scores, rows_of(self, part), part_scores[part])
        return 0

    # ---- arrays of items -----------------------------------------------------------------------------------------------------

    cdef const double *values_of(self, const double *values_N) noexcept:
        """Return the value of each item, from values for each row by which the parts are split. Valid until the next call."""
        cdef int part
        if self.is_per_row:
            return values_N
        for part in range(self.count):
            self.gathered[part] = values_N[self.first_rows[part]]
        return self.gathered

    cdef const double *counts_of(self, DomainCounts sums) except NULL:
        """The same for the counts of ``split_by_counts``."""
        cdef int part
        if self.is_per_row:
            return sums.dense()
        for part in range(self.count):
            self.gathered[part] = sums.count_V[sums.topology.ids_N[self.first_rows[part]]]
        return self.gathered

    cdef double *zeroed(self, double *values) noexcept:
        return <double *> memset(values, 0, self.size * sizeof(double))

    cdef void assign(self, double *values, const uint64_t *rows, double value) noexcept:
        """Write ``value`` to the items in a set by which the parts are split."""
        cdef int part
        if self.is_per_row:
            self.kernels.assign(values, rows, value, self.block_count)
            return
        for part in range(self.count):
            if has_row(rows, self.first_rows[part]):
                values[part] = value

    # ---- the result ----------------------------------------------------------------------------------------------------------

    cdef Py_ssize_t best_rows(self, const Totals *totals, uint64_t *best) noexcept:
        """Write the set of the feasible rows with the highest sum of their resource total and their score. Return its size."""
        cdef Part ranking[PARTS_MAX]  # by descending score
        cdef int part, place
        if self.is_per_row:
            return self.kernels.best_scored_rows(totals, self.scores, best, self.block_count)
        ranking[0] = Part(self.feasible, 0)  # the only part of a cycle without scores
        for part in range(self.count):
            place = part
            while place and ranking[place - 1].score < self.scores[part]:
                ranking[place] = ranking[place - 1]
                place -= 1
            ranking[place] = Part(rows_of(self, part), <int64_t> self.scores[part])
        return self.kernels.best_rows(totals, ranking, max(self.count, 1), best, self.block_count)


cdef inline uint64_t *rows_of(Parts parts, int part) noexcept:
    return parts.sets + part * parts.block_count


cdef inline void add_part(Parts parts, int origin) noexcept:
    """Count the part that was just split off from the part ``origin``."""
    cdef int added = parts.count
    cdef int other = origin if has_row(rows_of(parts, added), parts.first_rows[origin]) else added  # which lacks the former first row
    parts.first_rows[added] = parts.first_rows[origin]
    parts.first_rows[other] = first_row(rows_of(parts, other), parts.block_count)
    parts.scores[added] = parts.scores[origin]
    parts.count += 1
    if parts.count > parts.size:
        parts.size += VECTOR_ITEMS


cdef int allocate_arrays(Parts parts) except -1:
    cdef list memory = []
    cdef Py_ssize_t capacity = parts.capacity
    parts.sets = <uint64_t *> allocate(memory, PARTS_MAX * set_bytes(capacity // BLOCK_ROWS))
    parts.gathered = <double *> allocate(memory, PARTS_MAX * sizeof(double))
    parts.scores = <double *> allocate(memory, 4 * capacity * sizeof(double))
    parts.raw = parts.scores + capacity
    parts.term = parts.scores + 2 * capacity
    parts.scored = parts.scores + 3 * capacity
    parts.memory = memory
    return 0
