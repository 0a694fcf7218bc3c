"""One scheduling cycle over all rows: the resource pass, then filter and score steps, then the best row.

The state of a cycle is one column of totals, -inf on infeasible rows. Scores that are equal on all feasible rows are left out, so totals
differ from upstream's by a constant. The reference implementation is ``kubesim.scheduler.runtime.cycle``.
"""

from libc.math cimport INFINITY
from libc.stdint cimport int32_t, uint8_t
from libc.string cimport memcpy, memset

from kubesim._core.kernel.random cimport Stream
from kubesim._core.scheduler.counts cimport Counts, Tally, Topology
from kubesim._core.scheduler.kernels cimport BLOCK_ROWS, MASKS_MAX, Search
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.resources cimport Column, ResourceScores

import numpy as np

cdef enum:
    TALLIES_MAX = 16


cdef class Step:
    """A compiled filter or score (``steps.pyx``)."""

    cdef int apply(self, Scan scan) except -1:
        raise NotImplementedError

    cdef const uint8_t *rejected(self, Scan scan) except? NULL:
        """A mask of the rows that the step closes, if it does nothing else and they are known before it runs; else NULL."""
        return NULL

    cdef bint prepare_blocks(self, Scan scan) except -1:
        """Whether the step is a filter that ``apply_to_block`` can apply in this cycle."""
        return self.rejected(scan) != NULL

    cdef int apply_to_block(self, Scan scan, Py_ssize_t start) except -1:
        scan.kernels.reject(scan.totals.values + start, self.rejected(scan) + start, BLOCK_ROWS)
        return 0


cdef class Scan:
    """The scratch space of one profile's cycles. ``stream`` breaks ties; without it the first row wins."""

    def __cinit__(self, ResourceScores resources not None, Stream stream):
        cdef Py_ssize_t capacity = resources.capacity
        self.resources, self.kernels, self.stream = resources, resources.kernels, stream
        self.totals, self.raw, self.scored = Column(capacity, -INFINITY), Column(capacity), Column(capacity, -INFINITY)
        self.maxima = Column(capacity // BLOCK_ROWS)
        self.ties = np.zeros(capacity // BLOCK_ROWS, np.int32)
        self.tallies = []

    @property
    def totals_N(self):
        """The totals of the current cycle; the caller may close rows and add scores."""
        return self.totals.array

    cpdef bint start(self, Demand demand, Demand fitted, bint repeats=False) except -1:
        """Begin a cycle with the resource pass; false when an amount is too large for it.

        ``fitted``: what must fit, or None. ``repeats``: the next Pod has the same requests.
        """
        if demand is None:
            raise TypeError("demand: expected a Demand, got None")
        if not self.resources.prepare(demand, fitted, None if repeats else self.totals):
            return False
        self.take_totals()
        return True

    cdef void take_totals(self) noexcept:
        self.size, self.tally_count = self.resources.size, 0
        if self.resources.current is not self.totals:
            memcpy(self.totals.values, self.resources.current.values, self.size * sizeof(double))

    def start_with(self, feasible_rows):
        """Begin a cycle with these rows at zero."""
        self.resources.sync()
        self.size, self.tally_count = self.resources.size, 0
        self.totals.array[:] = -INFINITY
        self.totals.array[feasible_rows] = 0

    cpdef int apply(self, tuple steps) except -1:
        """Run steps in order; filters must come before scores."""
        for step in steps:
            (<Step?> step).apply(self)
        return 0

    cpdef Py_ssize_t select(self) noexcept:
        """The row with the highest total, or NO_ROW when none is feasible."""
        self.kernels.block_maxima(self.totals.values, self.maxima.values, self.size)
        memset(&self.ties[0], 0, self.ties.shape[0] * sizeof(int32_t))
        return self.draw()

    cpdef Py_ssize_t choose(self, Demand demand, tuple filters, tuple later) except -3:
        """``start``, the steps and ``select`` for a Pod whose requests must all fit; UNDECIDED if ``start`` would refuse it.

        Where the resource scores alone decide, only the rows that may win are scored, so ``totals_N`` is undefined afterwards.
        """
        cdef ResourceScores resources = self.resources
        if demand is None:
            raise TypeError("demand: expected a Demand, got None")
        if not resources.set_query(demand, demand, self.totals):
            return UNDECIDED
        if not later and resources.current is self.totals and resources.can_search() and self.set_masks(filters):
            self.size, resources.search.needs_ties = resources.size, self.stream is not None
            self.kernels.search(&resources.query, &resources.search, self.totals.values, self.maxima.values, self.size)
            memset(&self.ties[0], 0, self.ties.shape[0] * sizeof(int32_t))
            return self.draw()
        resources.score()
        if not later and resources.current is not self.totals and prepare_blocks(self, filters):
            self.search_blocks(filters)
            return self.draw()
        self.take_totals()
        self.apply(filters)
        self.apply(later)
        return self.select()

    cdef int search_blocks(self, tuple filters) except -1:
        """Filter only those blocks of the requests' own column that may hold a best row, and leave their maxima for ``draw``."""
        cdef const double *bounds = self.resources.block_maxima()
        cdef double *maxima = self.maxima.values
        cdef Py_ssize_t block, top = 0, block_count = self.resources.size // BLOCK_ROWS
        self.size = self.resources.size
        for block in range(block_count):
            top = block if bounds[block] > bounds[top] else top
        cdef double top_total = self.filter_block(filters, top) if block_count else -INFINITY
        cdef double least = top_total
        for block in range(block_count):
            self.ties[block], maxima[block] = 0, -INFINITY
            if bounds[block] >= least and bounds[block] > -INFINITY:
                maxima[block] = top_total if block == top else self.filter_block(filters, block)
            if maxima[block] >= least:
                least = maxima[block] + (self.stream is None)  # totals are integers, and without a stream a later tie loses
        return 0

    cdef double filter_block(self, tuple filters, Py_ssize_t block) except? -1:
        """Set the totals of one block, and return the highest."""
        cdef Py_ssize_t start = block * BLOCK_ROWS
        cdef double highest
        memcpy(self.totals.values + start, self.resources.current.values + start, BLOCK_ROWS * sizeof(double))
        if not filters:
            return self.resources.current.maxima.values[block]
        for step in filters:
            (<Step> step).apply_to_block(self, start)
        self.kernels.block_maxima(self.totals.values + start, &highest, BLOCK_ROWS)
        return highest

    cdef bint set_masks(self, tuple filters) except -1:
        """Give the filters to the search; false unless they are a few masks."""
        cdef Search *search = &self.resources.search
        search.mask_count = 0
        for step in filters:
            mask = (<Step?> step).rejected(self)
            if not mask or search.mask_count == MASKS_MAX:
                return False
            search.masks[search.mask_count] = mask
            search.mask_count += 1
        return True

    cdef Py_ssize_t draw(self) noexcept:
        """One of the best rows, from the maxima of the blocks."""
        cdef const double *maxima = self.maxima.values
        cdef Py_ssize_t block, row, tie_count = 0, skipped = 0, block_count = self.size // BLOCK_ROWS
        cdef double best = -INFINITY
        for block in range(block_count):
            best = max(best, maxima[block])
        if best == -INFINITY:
            return NO_ROW
        for block in range(block_count if self.stream is not None else 0):
            if maxima[block] == best:
                if self.ties[block] == 0:
                    self.ties[block] = self.kernels.count_equal(self.totals.values + block * BLOCK_ROWS, best, BLOCK_ROWS)
                tie_count += self.ties[block]
        if tie_count > 1:
            skipped = self.stream.draw_below(tie_count)
        for block in range(block_count):
            if maxima[block] == best:
                if skipped == 0 or skipped < self.ties[block]:
                    break
                skipped -= self.ties[block]
        for row in range(block * BLOCK_ROWS, (block + 1) * BLOCK_ROWS):
            skipped -= self.totals.values[row] == best
            if skipped < 0:
                return row
        return NO_ROW

    def place(self, Demand demand not None, Demand fitted, tuple filters not None, tuple scores not None, list pods not None, assume):
        """Choose rows for equal Pods in turn. ``assume(pod, row)`` puts each on its row before the next one chooses.

        Returns:
            How many got a row; fewer than all if the next Pod is infeasible, or ``start`` refuses it.
        """
        cdef tuple steps = filters + scores
        cdef bint is_static = all([(<Step?> step).is_static for step in steps])
        cdef Py_ssize_t count, row = NO_ROW
        for count in range(len(pods)):
            if row != NO_ROW and is_static and update_row(self, row, demand, fitted, len(scores) > 0):
                row = self.draw()
            elif self.start(demand, fitted, True):
                self.apply(steps)
                row = self.select()
            else:
                return count
            if row == NO_ROW:
                return count
            assume(pods[count], row)
        return len(pods)

    cdef int expect_rows(self, Py_ssize_t count) except -1:
        if count != self.resources.capacity:
            raise ValueError(f"a step has {count} rows, the table {self.resources.capacity}")
        return 0

    cdef Tally tally(self, Counts counts, Topology topology):
        """Counts per domain, valid until the next call. The n-th call of each cycle gets the same space: equal Pods find their sums."""
        cdef Py_ssize_t index = min(self.tally_count, TALLIES_MAX - 1)
        self.expect_rows(topology.ids_N.shape[0])
        if index == len(self.tallies):
            self.tallies.append(Tally(self.resources.capacity))
        self.tally_count += 1
        (<Tally> self.tallies[index]).load(counts, topology)
        return self.tallies[index]

    cdef double *zeroed_raw(self) noexcept:
        return <double *> memset(self.raw.values, 0, self.size * sizeof(double))


cdef bint prepare_blocks(Scan scan, tuple filters) except -1:
    for step in filters:
        if not (<Step?> step).prepare_blocks(scan):
            return False
    return True


cdef bint update_row(Scan scan, Py_ssize_t row, Demand demand, Demand fitted, bint is_normalized) except -1:
    """Update the total of the row that took the last Pod; false when that is not enough."""
    cdef Py_ssize_t block = row // BLOCK_ROWS
    cdef double before = scan.resources.current.values[row]
    if not scan.resources.prepare(demand, fitted, None) or (is_normalized and scan.resources.current.values[row] == -INFINITY):
        return False
    scan.totals.values[row] += scan.resources.current.values[row] - before
    scan.kernels.block_maxima(scan.totals.values + block * BLOCK_ROWS, scan.maxima.values + block, BLOCK_ROWS)
    scan.ties[block] = 0
    return True
