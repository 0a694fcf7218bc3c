"""Filter and score all nodes for one Pod with vector operations, and select the best node.

A scheduling cycle works on one array of *totals*, which holds the summed score of each row (node), or -inf if the row is infeasible:

1. ``start`` runs the *resource pass*, which applies NodeResourcesFit and both resource scores to the Pod's requests (``Demand``).
2. ``apply`` runs each further filter or score (``Step``). Scores that are equal on all feasible rows are left out.
3. ``select`` finds the highest total in each *block* of 64 rows, and then picks one of the best rows.

``choose`` does all three for one Pod, and ``place`` for several identical Pods. Both skip work that cannot change the result.
The resource pass writes either directly to ``totals``, or to *cached totals* that Pods with the same requests share. Cached totals must be
copied before a step changes them. ``kernels`` is the table of C functions for the vector operations.

The reference implementation is ``kubesim.scheduler.runtime.cycle``.
"""

from libc.math cimport INFINITY
from libc.stdint cimport int32_t, uint8_t
from libc.string cimport memcpy, memset

from kubesim._core.kernel.random cimport Stream
from kubesim._core.scheduler.counts cimport Counts, DomainCounts, Topology
from kubesim._core.scheduler.kernels cimport BLOCK_ROWS, MASKS_MAX, Search
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.resources cimport Column, ResourceScores

import numpy as np

cdef enum:
    SUMS_POOL_MAX = 16


cdef class Step:
    """The base class of the compiled filters and scores, most of which are in ``steps.pyx``. ``apply`` updates the scan's totals."""

    cdef int apply(self, Scan scan) except -1:
        raise NotImplementedError

    cdef const uint8_t *rejected_mask(self, Scan scan) except? NULL:
        """Return the mask of the rows that this step rejects if the step is nothing but a precomputed mask, and otherwise NULL."""
        return NULL

    cdef bint prepare_blocks(self, Scan scan) except -1:
        """Prepare for calls of ``apply_to_block`` in this cycle. Return False if this step does not support them."""
        return self.rejected_mask(scan) != NULL

    cdef int apply_to_block(self, Scan scan, Py_ssize_t start) except -1:
        scan.kernels.reject(scan.totals.values + start, self.rejected_mask(scan) + start, BLOCK_ROWS)
        return 0


cdef class Scan:
    """Runs the cycles of one scheduler profile. The random ``stream`` breaks ties; with None, the first row wins."""

    def __cinit__(self, ResourceScores resources not None, Stream stream):
        cdef Py_ssize_t capacity = resources.capacity
        self.resources, self.kernels, self.stream = resources, resources.kernels, stream
        self.totals = Column(capacity, -INFINITY)
        self.raw = Column(capacity)  # scratch space for a step's raw scores
        self.scored = Column(capacity, -INFINITY)  # scratch space for a step's copy of the totals
        self.maxima = Column(capacity // BLOCK_ROWS)
        self.ties = np.zeros(capacity // BLOCK_ROWS, np.int32)
        self.sums_pool = []

    @property
    def totals_N(self):
        """The totals of the current cycle; the caller may add scores, and reject rows by setting them to -inf."""
        return self.totals.array

    cpdef bint start(self, Demand demand, Demand fit_demand, bint repeats=False) except -1:
        """Begin a cycle with the resource pass. Return False if an amount is too large for float64.

        ``demand`` is what is scored, and ``fit_demand`` is what must fit, or None to skip the filter. Set ``repeats`` if the next Pod has
        the same requests.
        """
        if demand is None:
            raise TypeError("demand: expected a Demand, got None")
        # Without cached totals for these requests, the result is written to ``fallback``. With None, ``resources`` keeps it for reuse.
        if not self.resources.prepare(demand, fit_demand, fallback=None if repeats else self.totals):
            return False
        self.copy_resource_totals()
        return True

    cdef void copy_resource_totals(self) noexcept:
        """Begin a cycle with the result of the resource pass, which is in ``resources.current``."""
        self.size, self.sums_used = self.resources.size, 0
        if self.resources.current is not self.totals:
            memcpy(self.totals.values, self.resources.current.values, self.size * sizeof(double))

    def start_with(self, feasible_rows):
        """Begin a cycle without the resource pass: these rows get a total of 0, and all others are infeasible."""
        self.resources.sync()
        self.size, self.sums_used = self.resources.size, 0
        self.totals.array[:] = -INFINITY
        self.totals.array[feasible_rows] = 0

    cpdef int apply(self, tuple steps) except -1:
        """Run steps in order; filters must come before scores."""
        for step in steps:
            (<Step?> step).apply(self)
        return 0

    cpdef Py_ssize_t select(self) noexcept:
        """Return the row with the highest total, or NO_ROW if no row is feasible."""
        self.kernels.block_maxima(self.totals.values, self.maxima.values, self.size)
        clear_tie_counts(self)
        return self.pick_best_row()

    cpdef Py_ssize_t choose(self, Demand demand, tuple filters, tuple later) except -3:
        """Run a whole cycle, and return the best row, NO_ROW, or UNDECIDED if an amount is too large for float64.

        ``later`` has the steps that run after the filters. If it is empty, only the rows that may win are evaluated, so ``totals_N`` is
        undefined afterwards.
        """
        cdef ResourceScores resources = self.resources
        if demand is None:
            raise TypeError("demand: expected a Demand, got None")
        if not resources.set_query(demand, fit_demand=demand, fallback=self.totals):
            return UNDECIDED
        cdef bint has_cached_totals = resources.current is not self.totals
        # First shortcut: use upper bounds to score only the rows that may win.
        if not later and not has_cached_totals and resources.can_search() and self.set_masks(filters):
            self.size = resources.size
            resources.search.needs_ties = self.stream is not None
            self.kernels.search(&resources.query, &resources.search, self.totals.values, self.maxima.values, self.size)
            clear_tie_counts(self)
            return self.pick_best_row()
        resources.score()
        # Second shortcut: filter only the blocks that may contain the winner.
        if not later and has_cached_totals and prepare_blocks(self, filters):
            self.search_blocks(filters)
            return self.pick_best_row()
        self.copy_resource_totals()
        self.apply(filters)
        self.apply(later)
        return self.select()

    cdef int search_blocks(self, tuple filters) except -1:
        """Filter only the blocks of the cached totals that may contain a best row, and store their maxima in ``self.maxima``."""
        cdef const double *bounds = self.resources.block_maxima()
        cdef double *maxima = self.maxima.values
        cdef Py_ssize_t block, top_block = 0, block_count = self.resources.size // BLOCK_ROWS
        self.size = self.resources.size
        # Filtering can only lower a block's maximum. The most promising block gives a first threshold that other blocks must reach.
        for block in range(block_count):
            top_block = block if bounds[block] > bounds[top_block] else top_block
        cdef double top_total = self.filter_block(filters, top_block) if block_count else -INFINITY
        cdef double threshold = top_total
        for block in range(block_count):
            self.ties[block] = 0
            maxima[block] = -INFINITY
            if bounds[block] >= threshold and bounds[block] > -INFINITY:
                maxima[block] = top_total if block == top_block else self.filter_block(filters, block)
            if maxima[block] >= threshold:
                # Without random tie-breaking, a later block must be strictly better. Totals are integers, so adding 1 expresses that.
                threshold = maxima[block] + (self.stream is None)
        return 0

    cdef double filter_block(self, tuple filters, Py_ssize_t block) except? -1:
        """Copy one block of the cached totals, apply the filters to it, and return its highest total."""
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
        """Pass the filters to ``Kernels.search``. Return False unless all are precomputed masks, and at most MASKS_MAX."""
        cdef Search *search = &self.resources.search
        search.mask_count = 0
        for step in filters:
            mask = (<Step?> step).rejected_mask(self)
            if not mask or search.mask_count == MASKS_MAX:
                return False
            search.masks[search.mask_count] = mask
            search.mask_count += 1
        return True

    cdef Py_ssize_t pick_best_row(self) noexcept:
        """Return one of the rows with the highest total, chosen at random, or NO_ROW. ``self.maxima`` must be up to date."""
        cdef const double *maxima = self.maxima.values
        cdef const double *totals = self.totals.values
        cdef Py_ssize_t block, row, ties_to_skip = 0, block_count = self.size // BLOCK_ROWS
        cdef double best = -INFINITY
        for block in range(block_count):
            best = max(best, maxima[block])
        if best == -INFINITY:
            return NO_ROW
        # With random tie-breaking, draw how many of the rows with the best total to skip.
        cdef Py_ssize_t tie_count = 0 if self.stream is None else count_ties(self, best)
        if tie_count > 1:
            ties_to_skip = self.stream.draw_below(tie_count)
        # Find the block that contains the chosen row, and then the row within it.
        for block in range(block_count):
            if maxima[block] == best:
                if ties_to_skip == 0 or ties_to_skip < self.ties[block]:
                    break
                ties_to_skip -= self.ties[block]
        for row in range(block * BLOCK_ROWS, (block + 1) * BLOCK_ROWS):
            if totals[row] >= best:  # none is higher, and this test is cheaper than ==
                if ties_to_skip == 0:
                    return row
                ties_to_skip -= 1
        return NO_ROW

    def place(self, Demand demand not None, Demand fit_demand, tuple filters not None, tuple scores not None, list pods not None, assume):
        """Choose a row for each of several identical Pods. ``assume(pod, row)`` is called for each Pod before the next is scheduled.

        Returns:
            The number of Pods that got a row. It stops early if a Pod fits nowhere or ``start`` returns False.
        """
        cdef tuple steps = filters + scores
        cdef bint is_static = all([(<Step?> step).is_static for step in steps])
        cdef Py_ssize_t count, row = NO_ROW
        for count in range(len(pods)):
            # A step is static if placing a Pod does not affect it. If all are, only the total of the previous Pod's row has changed.
            if row != NO_ROW and is_static and update_row(self, row, demand, fit_demand, is_normalized=len(scores) > 0):
                row = self.pick_best_row()
            elif self.start(demand, fit_demand, repeats=True):
                self.apply(steps)
                row = self.select()
            else:
                return count
            if row == NO_ROW:
                return count
            assume(pods[count], row)
        return len(pods)

    cdef int check_row_count(self, Py_ssize_t count) except -1:
        if count != self.resources.capacity:
            raise ValueError(f"a step has {count} rows, the table {self.resources.capacity}")
        return 0

    cdef DomainCounts sum_by_domain(self, Counts counts, Topology topology):
        """Return ``counts`` summed per topology domain. The result is valid until the next call.

        The n-th call of each cycle reuses the same object, so consecutive identical Pods only update the sums.
        """
        cdef Py_ssize_t index = min(self.sums_used, SUMS_POOL_MAX - 1)
        self.check_row_count(topology.ids_N.shape[0])
        if index == len(self.sums_pool):
            self.sums_pool.append(DomainCounts(self.resources.capacity))
        self.sums_used += 1
        (<DomainCounts> self.sums_pool[index]).load(counts, topology)
        return self.sums_pool[index]

    cdef double *zeroed_raw(self) noexcept:
        return <double *> memset(self.raw.values, 0, self.size * sizeof(double))


cdef inline void clear_tie_counts(Scan scan) noexcept:
    memset(&scan.ties[0], 0, scan.ties.shape[0] * sizeof(int32_t))


cdef inline Py_ssize_t count_ties(Scan scan, double best) noexcept:
    """Return how many rows have the highest total, ``best``. Each block's count is cached in ``scan.ties``, where 0 means unknown."""
    cdef const double *maxima = scan.maxima.values
    cdef Py_ssize_t block, tie_count = 0
    for block in range(scan.size // BLOCK_ROWS):
        if maxima[block] == best:
            if scan.ties[block] == 0:
                scan.ties[block] = scan.kernels.count_equal(scan.totals.values + block * BLOCK_ROWS, best, BLOCK_ROWS)
            tie_count += scan.ties[block]
    return tie_count


cdef bint prepare_blocks(Scan scan, tuple filters) except -1:
    """Prepare all filters to run on single blocks. Return False if one of them cannot."""
    for step in filters:
        if not (<Step?> step).prepare_blocks(scan):
            return False
    return True


cdef bint update_row(Scan scan, Py_ssize_t row, Demand demand, Demand fit_demand, bint is_normalized) except -1:
    """Update the total of the row that received the previous Pod. Return False if a full cycle is needed instead.

    With ``is_normalized``, scores are scaled over the feasible rows, so all of them may change when this row becomes infeasible.
    """
    cdef Py_ssize_t block = row // BLOCK_ROWS
    cdef double before = scan.resources.current.values[row]
    if not scan.resources.prepare(demand, fit_demand, fallback=None):
        return False
    cdef double after = scan.resources.current.values[row]
    if is_normalized and after == -INFINITY:
        return False
    scan.totals.values[row] += after - before  # replace the resource score, and keep the scores of the steps
    scan.kernels.block_maxima(scan.totals.values + block * BLOCK_ROWS, scan.maxima.values + block, BLOCK_ROWS)
    scan.ties[block] = 0
    return True
