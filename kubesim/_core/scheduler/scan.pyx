"""Filter and score all nodes for one Pod with vector operations, and select the best node.

A scheduling cycle has three stages, which ``Scan.choose`` runs in order. For example:

                                                row 0     row 1      row 2    row 3
    1. start    check and score the resources   no room   171        151      121
    2. apply    run the other filters                     tainted
                add the other scores                                 +0       +200
    3. select   take the highest sum                                 151      321, chosen

The result of stage 1 is a row's *total*: 0 if the Pod does not fit, and otherwise 1 plus the scores of NodeResourcesFit and
NodeResourcesBalancedAllocation. It is kept apart from the other scores, so that Pods with the same requests can share it (resources.pyx).
A ``TotalsColumn`` holds the totals of all rows for one set of requests, and ``scan.column`` is that of the current Pod.

The reference implementation is ``kubesim.scheduler.runtime.cycle``.
"""

cimport cython
from cpython.buffer cimport PyBUF_WRITABLE, PyBuffer_Release, PyObject_GetBuffer
from libc.stdint cimport int32_t, uint64_t

from kubesim._core.kernel.random cimport Stream
from kubesim._core.scheduler.counts cimport Counts, DomainCounts, Topology
from kubesim._core.scheduler.kernels cimport BLOCK_ROWS, add_row, copy_rows, has_row, remove_row, set_bytes
from kubesim._core.scheduler.memory cimport allocate
from kubesim._core.scheduler.parts cimport Parts
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.resources cimport ResourceScores, TotalsColumn

from numpy import bool_ as BOOL, empty, zeros

cdef enum:
    SUMS_POOL_MAX = 16  # the most results that ``sum_by_domain`` caches; further calls in a cycle share the last one; shrinks to 1


cdef class Step:
    """One filter or score of stage 2 (steps.pyx). A filter removes rows from ``scan.feasible``, and a score adds to ``scan.parts``."""

    cdef int apply(self, Scan scan) except -1:
        raise NotImplementedError


@cython.final
cdef class Scan:
    """Runs the cycles of one scheduler profile. The random ``stream`` breaks ties; with None, the first row wins."""

    def __cinit__(self, ResourceScores resources not None, Stream stream):
        cdef Py_ssize_t block_count = resources.capacity // BLOCK_ROWS
        self.resources = resources  # computes the totals
        self.kernels = resources.kernels  # the vectorized C loops (kernels.h)
        self.stream = stream
        self.memory = []
        self.sums_pool = []
        # Three sets of rows share one allocation. A set has one bit per row, so one word for each *block* of 64 rows.
        self.feasible = <uint64_t *> allocate(self.memory, 3 * set_bytes(block_count))  # the rows that no filter has rejected
        self.scratch_rows = self.feasible + block_count  # any step may overwrite this set
        self.best = self.feasible + 2 * block_count  # the rows that tie for the highest sum
        self.parts = Parts()  # the scores of stage 2: one number for each *part*, a set of rows that score alike
        self.parts.kernels = self.kernels
        self.parts.capacity = resources.capacity
        begin_cycle(self, resources.scratch)  # a placeholder column until the first Pod

    cpdef bint start(self, Demand demand, Demand fit_demand) except -1:
        """Stage 1: compute the totals. Return False if an amount or a weight is too large for the kernels.

        ``demand`` has the Pod's requests that are scored. ``fit_demand`` has those that must fit, or is None to skip that check.
        """
        if demand is None:
            raise TypeError("demand: expected a Demand, got None")
        if not self.resources.prepare(demand, fit_demand):
            return False
        begin_cycle(self, self.resources.current)  # where ``prepare`` has left the totals
        return True

    def start_with(self, feasible_rows):
        """Begin a cycle without stage 1: these rows have equal totals, and all others are infeasible."""
        cdef Py_ssize_t row
        self.resources.sync()  # copies the rows that have changed in the node table
        if self.column_of_ones is None:
            self.column_of_ones = new_column_of_ones(self.resources.capacity)
        begin_cycle(self, self.column_of_ones)
        for row in feasible_rows.tolist():
            if not 0 <= row < self.size:
                raise IndexError(f"row {row} of {self.size}")
            add_row(self.feasible, row)

    cpdef int apply(self, tuple steps) except -1:
        """Stage 2: run steps in order. Filters must come before scores."""
        for step in steps:
            (<Step?> step).apply(self)
        return 0

    cpdef Py_ssize_t select(self) noexcept:
        """Stage 3: return one of the best rows, or NO_ROW if no row is feasible."""
        self.best_count = self.parts.best_rows(&self.column.totals, self.best)
        return draw_best_row(self)

    cpdef Py_ssize_t choose(self, Demand demand, tuple filters, tuple later) except -3:
        """Run a whole cycle for one Pod. ``later`` has the steps that follow the filters: any sampling of nodes, and then the scores.

        Returns:
            The best row, or NO_ROW (-1) if no node can take the Pod. UNDECIDED (-2) if ``start`` fails: the Python cycle must decide.
        """
        if not self.start(demand, demand):
            return UNDECIDED
        self.apply(filters)
        self.apply(later)
        return self.select()

    def place(self, Demand demand not None, Demand fit_demand, tuple filters not None, tuple scores not None, list pods not None, assume):
        """Choose a row for each of several identical Pods. ``assume(pod, row)`` must add each Pod to its node before the next cycle.

        Returns:
            The number of Pods that got a row. It stops early if a Pod fits nowhere or ``start`` returns False.
        """
        cdef tuple steps = filters + scores
        cdef bint is_static = all([(<Step?> step).is_static for step in steps])
        cdef Py_ssize_t count
        cdef Py_ssize_t row = NO_ROW
        for count in range(len(pods)):
            # A step is static if placing a Pod does not affect it. If all are, only the total of the previous Pod's row has changed.
            if row != NO_ROW and is_static and update_row(self, row, demand, fit_demand, is_normalized=len(scores) > 0):
                row = draw_best_row(self) if self.best_count else self.select()
            elif self.start(demand, fit_demand):
                self.apply(steps)
                row = self.select()
            else:
                return count
            if row == NO_ROW:
                return count
            assume(pods[count], row)
        return len(pods)

    cpdef object feasible_mask(self, Py_ssize_t row_count):
        """Return whether each of the first ``row_count`` rows is feasible, as a new bool array."""
        cdef Py_ssize_t row
        cdef Py_buffer view  # a typed memoryview would cost more than filtering a small cluster
        is_feasible = zeros(row_count, BOOL)
        PyObject_GetBuffer(is_feasible, &view, PyBUF_WRITABLE)
        # With locals, the loop need not read the fields again after each byte that it writes.
        cdef char *flag_N = <char *> view.buf
        cdef const uint64_t *feasible = self.feasible
        for row in range(min(row_count, self.size)):
            flag_N[row] = has_row(feasible, row)
        PyBuffer_Release(&view)
        return is_feasible

    def sums(self):
        """Return the sum of the total and the scores of each row, as a new float64 array. It is -inf on infeasible rows."""
        cdef Py_ssize_t row
        cdef double[::1] sum_N = empty(self.size)
        self.parts.split_into_rows()
        for row in range(self.size):
            sum_N[row] = self.column.totals.values[row] + self.parts.scores[row]
        return sum_N.base

    cdef int check_row_count(self, Py_ssize_t count) except -1:
        if count != self.resources.capacity:
            raise ValueError(f"a step has {count} rows, the table {self.resources.capacity}")
        return 0

    cdef DomainCounts sum_by_domain(self, Counts counts, Topology topology):
        """Return ``counts``, the matching Pods on each row, summed per domain, such as a zone. The result is valid until the next call.

        The n-th call of each cycle reuses the same object, so consecutive identical Pods only update the sums.
        """
        cdef Py_ssize_t index = min(self.sums_used, SUMS_POOL_MAX - 1)
        self.check_row_count(topology.ids_N.shape[0])  # ``ids_N`` has the domain of each row
        if index == len(self.sums_pool):
            self.sums_pool.append(DomainCounts(self.resources.capacity))
        self.sums_used += 1
        (<DomainCounts> self.sums_pool[index]).load(counts, topology)
        return self.sums_pool[index]


cdef inline void begin_cycle(Scan scan, TotalsColumn column) noexcept:
    """Forget the last cycle's filters and scores, and make the rows that fit in ``column`` the feasible ones."""
    scan.column = column
    scan.sums_used = 0
    scan.block_count = (scan.resources.end + BLOCK_ROWS - 1) // BLOCK_ROWS
    scan.size = scan.block_count * BLOCK_ROWS
    copy_rows(scan.feasible, column.totals.fits, scan.block_count)
    scan.parts.reset(scan.feasible, scan.block_count)


cdef TotalsColumn new_column_of_ones(Py_ssize_t capacity):
    """Return a total of 1 for every row. No row is marked as fitting, because ``start_with`` adds the feasible rows itself."""
    cdef TotalsColumn column = TotalsColumn(capacity)
    cdef Py_ssize_t row
    for row in range(capacity):
        column.totals.values[row] = column.totals.highest[row // BLOCK_ROWS] = 1
    return column


cdef inline Py_ssize_t draw_best_row(Scan scan) noexcept:
    """Return one of the rows of ``scan.best``. The stream is used only if there is a choice."""
    if scan.best_count == 0:
        return NO_ROW
    cdef bint draws = scan.best_count > 1 and scan.stream is not None
    return scan.kernels.nth_row(scan.best, scan.stream.draw_below(scan.best_count) if draws else 0)


cdef bint update_row(Scan scan, Py_ssize_t row, Demand demand, Demand fit_demand, bint is_normalized) except -1:
    """Update the total of the row that received the previous Pod, and the best rows. Return False if a full cycle is needed instead.

    With ``is_normalized``, scores are scaled over the feasible rows, so all of them may change when this row becomes infeasible.
    Afterwards, a ``best_count`` of 0 means that the best rows are unknown.
    """
    cdef int32_t before = scan.column.totals.values[row]
    # The requests are those of the previous Pod, so this updates ``scan.column`` in place.
    if not scan.resources.prepare(demand, fit_demand):
        return False
    cdef int32_t after = scan.column.totals.values[row]
    if after == 0:  # no further Pod fits on this row
        if is_normalized:
            return False
        remove_row(scan.feasible, row)
    if after < before:  # the other best rows are still the best
        remove_row(scan.best, row)
        scan.best_count -= 1
    elif after > before:  # as with MostAllocated, which prefers fuller nodes
        scan.best_count = 0
    return True
