"""Compute the plugins NodeResourcesFit and NodeResourcesBalancedAllocation for one Pod on all nodes at once.

The result is a *total* for each row (node) of the node table: its weighted score, or -inf if the Pod does not fit. ``Scan``, the
compiled search for a Pod's node, calls ``ResourceScores.prepare``, which has four steps:

1. ``sync`` copies the changed rows of the table into float64 arrays (``Column``).
2. ``set_query`` translates the Pod's requests (``Demand``) into a ``Query``, with one ``Term`` for each resource that is checked or scored.
3. ``column_for`` chooses the array for the totals. Requests that recur, such as those of a Deployment's Pods, get a cached array.
4. ``score`` runs the vectorized C loops (*kernels*) of kernels.h. In a cached array, it recomputes only the rows that have changed.

``Rows.position`` counts the changes to the table, and each ``Column`` stores the position at which it was computed. Changes are tracked
per *block* of 64 rows and per *group* of 4 rows (LANES_MAX, the width of a SIMD vector).

An integer named ``column`` is not a ``Column``, but the index of a resource in the table. Array suffixes give the dimensions: N rows,
R resources. ``Rows.nonzero_used_N2`` and ``Demand.scored`` are cpu and memory with upstream's defaults for containers that request none.
The reference implementations are the two Python plugins.
"""

cimport cython
from libc.float cimport DBL_MAX
from libc.math cimport INFINITY
from libc.stddef cimport ptrdiff_t
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcmp

from kubesim._core.scheduler.kernels cimport (
    BLOCK_ROWS, CAPACITY_RATIO, LANES_MAX, LEAST_ALLOCATED, MOST_ALLOCATED, SCORE_MAX, TERMS_MAX, Kernels, Query, Term,
    IS_STALE, SUMMARY_COUNT, is_common_case,
)
from kubesim._core.scheduler.placement cimport RING_SIZE, Demand, Rows

cdef extern from "instruction_sets.h":
    const Kernels *choose_kernels(int is_portable)

import numpy as np

from kubesim._core.api.memo import evict_if_full

cdef enum:
    NOMINAL_COLUMNS = 2    # the table's first resources, cpu and memory, which alone have a ``Resource.nominal``
    FIXED_COLUMNS = 3      # cpu, memory and ephemeral storage, which are scored even if the Pod does not request them
    COMMON_COLUMNS = 32    # the table's later resources are copied only once a Pod needs them
    RESOURCES_MAX = 128    # with more copies than this, those of the later resources are dropped
    RECENT_MAX = 128       # the size of the caches ``cached_totals`` and ``bases``
    RECURRING = 2          # requests get their own column of totals once they have recurred this often
    SEARCH_ROWS_MIN = 512  # with fewer rows, a full pass is about as cheap as ``Kernels.search``
    FEW_CHANGES = 16       # up to this many, the list of changes is followed, instead of searching the blocks for them
    LINE_BYTES = 64        # the size of a cache line

# The amounts up to which float64 gives upstream's int64 results: in sums, in products with 100, and in the two-resource kernel.
cdef double FIT_MAX = 2.0**52
cdef double SCORED_MAX = 2.0**46
cdef double PAIR_MAX = 2.0**43

cdef char NO_NODES[LANES_MAX]  # zeros: ``alive_N`` of an empty group

LEAST, MOST, RATIO = LEAST_ALLOCATED, MOST_ALLOCATED, CAPACITY_RATIO
ROWS_PER_BLOCK = BLOCK_ROWS

ctypedef void (*Kernel)(const Query *, double *, ptrdiff_t, ptrdiff_t) noexcept


cdef class Column:
    """A float64 per row, aligned to a cache line."""

    def __cinit__(self, Py_ssize_t size, double fill=0.0):
        padded = np.full(size + LINE_BYTES // sizeof(double), fill)
        cdef double[::1] view = padded
        cdef size_t address = <size_t> &view[0]
        cdef size_t bytes_to_next_line = (LINE_BYTES - address % LINE_BYTES) % LINE_BYTES
        cdef Py_ssize_t start = bytes_to_next_line // sizeof(double)
        self.array = padded[start : start + size]
        self.values = &view[start]
        self.position = -1


cdef class Resource:
    """The allocatable and used amounts of one resource on all rows.

    ``nominal`` is ``used`` plus the default requests that upstream assumes, when scoring, for containers that request no cpu or memory.
    """

    def __cinit__(self, Py_ssize_t capacity, bint has_nominal):
        self.allocatable, self.used = Column(capacity), Column(capacity)
        self.nominal = Column(capacity) if has_nominal else None
        self.is_on_all_nodes = True


cdef class RareResource(Resource):
    """A resource after the first COMMON_COLUMNS. There may be thousands, if each node names its own."""

    cdef Py_ssize_t column


cdef Resource rare_resource(ResourceScores scores, Py_ssize_t column):
    """Return the copy of such a resource, and make it if there is none."""
    cdef Rows rows = scores.rows
    cdef RareResource resource
    cdef Py_ssize_t row
    for resource in scores.resources[COMMON_COLUMNS:]:
        if resource.column == column:
            return resource
    resource = RareResource(scores.capacity, False)
    resource.column = column
    for row in range(scores.size):
        if rows.alive_N[row]:
            store_amounts(resource, row, rows.allocatable_NR[row, column], rows.used_NR[row, column])
    scores.resources.append(resource)
    return resource


cdef inline void store_amounts(Resource resource, Py_ssize_t row, int64_t allocatable, int64_t used) noexcept:
    store(resource, resource.allocatable.values, row, allocatable)
    store(resource, resource.used.values, row, used)
    resource.is_on_all_nodes &= allocatable > 0


cdef inline void store(Resource resource, double *values, Py_ssize_t row, int64_t amount) noexcept:
    """Write one amount, and track the largest so far. A negative amount counts as infinite, which disables the kernels."""
    values[row] = amount
    if not 0 <= values[row] <= resource.largest:
        resource.largest = INFINITY if amount < 0 else values[row]


@cython.final
cdef class ResourceScores:
    """The resource plugins of one profile, valid while the table keeps its capacity.

    Args:
        rows: the table's amounts.
        allocated: (index in the table, weight) of each resource that NodeResourcesFit scores.
        allocation_weight: that plugin's weight.
        strategy: LEAST, MOST or RATIO.
        shape: for RATIO, the score of each utilization from 0 to 100.
        balanced: the indexes of the resources that NodeResourcesBalancedAllocation scores.
        balance_weight: that plugin's weight.
        is_portable: use the fallback kernels on any processor.
        scores_change: the balance score is the change that the Pod makes, and not the balance with the Pod.
    """

    def __cinit__(
        self, Rows rows not None, allocated, allocation_weight, strategy, shape, balanced, balance_weight, bint is_portable,
        bint scores_change=True,
    ):
        self.capacity = rows.count_N.shape[0]
        if self.capacity % BLOCK_ROWS:
            raise ValueError(f"rows: {self.capacity} is no multiple of {BLOCK_ROWS}")
        self.kernels = choose_kernels(is_portable)
        self.rows = rows
        self.allocated = np.array([column for column, _ in allocated], np.int64)
        self.weights = np.array([weight for _, weight in allocated], float)
        self.balanced = np.array(list(balanced), np.int64)
        self.resources = []
        self.slots = Column(self.capacity, -INFINITY)  # how many more Pods fit on each row
        self.scratch = Column(self.capacity, -INFINITY)
        self.cached_totals = {}
        self.bases = {}
        self.percents_5N = None
        self.block_changed_at = np.zeros(self.capacity // BLOCK_ROWS, np.int64)
        self.group_changed_at = np.zeros(self.capacity // LANES_MAX, np.int64)
        self.query.slots = self.slots.values
        self.query.strategy = strategy
        self.query.scores_change = scores_change
        self.query.allocation_weight, self.query.balance_weight = allocation_weight, balance_weight
        for utilization, score in enumerate(shape[: SCORE_MAX + 1]):
            self.query.shape[utilization] = score

    @property
    def instruction_set(self):
        """The kernels in use: "avx2", "neon" or "portable"."""
        return self.kernels.name.decode()

    cdef int sync(self) except -1:
        """Copy the rows that changed in the table."""
        cdef Rows rows = self.rows
        cdef int64_t index
        if rows.count_N.shape[0] != self.capacity:
            raise ValueError(f"rows: the table grew from {self.capacity} to {rows.count_N.shape[0]}")
        if len(self.resources) > RESOURCES_MAX:
            del self.resources[COMMON_COLUMNS:]
        while len(self.resources) < min(rows.column_count, <Py_ssize_t> COMMON_COLUMNS):
            self.resources.append(Resource(self.capacity, len(self.resources) < NOMINAL_COLUMNS))
            self.slots.position = -1
        # ``slots.position`` is the table's position at the last call, or -1 if all rows must be copied.
        cdef int64_t change_count = rows.position - self.slots.position
        if self.slots.position < 0 or change_count > min(RING_SIZE, self.capacity):
            for index in range(self.capacity):
                self.copy_row(index)
        else:
            for index in range(self.slots.position, rows.position):  # ``ring`` is a ring buffer of the rows that changed
                self.copy_row(rows.ring[index % RING_SIZE])
        self.slots.position = rows.position
        return 0

    cdef void copy_row(self, Py_ssize_t row) noexcept:
        cdef Rows rows = self.rows
        cdef Resource resource
        cdef Py_ssize_t index, column
        self.block_changed_at[row // BLOCK_ROWS] = self.group_changed_at[row // LANES_MAX] = rows.position
        if not rows.alive_N[row]:
            self.slots.values[row] = -INFINITY
            self.copy_percents(row)
            return
        self.size = max(self.size, (row // BLOCK_ROWS + 1) * BLOCK_ROWS)
        self.slots.values[row] = rows.count_max_N[row] - rows.count_N[row]
        cdef const int64_t *allocatable = &rows.allocatable_NR[row, 0]
        cdef const int64_t *used = &rows.used_NR[row, 0]
        cdef const int64_t *nominal = &rows.nonzero_used_N2[row, 0]
        for index in range(len(self.resources)):
            resource = <Resource> self.resources[index]
            column = index if index < COMMON_COLUMNS else (<RareResource> resource).column
            store_amounts(resource, row, allocatable[column], used[column])
            if column < NOMINAL_COLUMNS:
                store(resource, resource.nominal.values, row, nominal[column])
                resource.nominal_differs |= nominal[column] != used[column]
        self.copy_percents(row)

    cdef void copy_percents(self, Py_ssize_t row) noexcept:
        """Update one row of the float32 arrays of ``Kernels.search``, if they are allocated.

        For cpu and memory, they hold the used percentage of the node, and the percentage that one unit of the resource amounts to.
        """
        if not self.search.bounds:  # NULL until ``can_search`` allocates the arrays
            return
        cdef Py_ssize_t column
        cdef bint accepts_pods = self.slots.values[row] >= 1
        self.search.summaries[<int> IS_STALE][row // BLOCK_ROWS] = 1
        for column in range(NOMINAL_COLUMNS):
            percent = 100.0 / max(self.rows.allocatable_NR[row, column], 1)
            self.percents_5N[column, row] = self.rows.used_NR[row, column] * percent if accepts_pods else INFINITY
            self.percents_5N[NOMINAL_COLUMNS + column, row] = percent

    cdef bint can_search(self) except -1:
        """Return whether to use ``Kernels.search``, which finds the best rows without scoring all. Allocate its arrays if so."""
        cdef Py_ssize_t column, row
        # In the common case, the filter and both scores use the same two resources, and NodeResourcesFit weights them equally.
        if self.size < SEARCH_ROWS_MIN or not is_common_case(&self.query):
            return False
        for column in range(NOMINAL_COLUMNS):  # the two requested resources must be cpu and memory
            if self.query.fit[column].used != (<Resource> self.resources[column]).used.values:
                return False
        if not self.search.bounds:
            # The five arrays: the used percentage of cpu and of memory, the percentage per unit of each, and the upper bounds.
            self.percents_5N = np.empty((2 * NOMINAL_COLUMNS + 1, self.capacity), np.float32)
            for column in range(NOMINAL_COLUMNS):
                self.search.used[column] = &self.percents_5N[column, 0]
                self.search.percent[column] = &self.percents_5N[NOMINAL_COLUMNS + column, 0]
            self.summaries = np.zeros((SUMMARY_COUNT, self.capacity // BLOCK_ROWS + 2 * LANES_MAX), np.float32)
            for column in range(SUMMARY_COUNT):
                self.search.summaries[column] = &self.summaries[column, 0]
            self.search.bounds = &self.percents_5N[2 * NOMINAL_COLUMNS, 0]
            for row in range(self.capacity):
                self.copy_percents(row)
        return True

    cdef int prepare(self, Demand demand, Demand fit_demand, Column fallback) except -1:
        """Compute a Pod's totals in ``self.current``. Return False if float64 arithmetic would not be exact.

        ``demand`` is what is scored, and ``fit_demand`` is what must fit, or None to skip the filter. ``fallback`` is a column of the
        caller, which receives the totals of requests that have no cached column.
        """
        if self.set_query(demand, fit_demand, fallback):
            self.score()
        return self.is_exact

    cdef void score(self) noexcept:
        update_column(self, self.current, self.kernels.resources)

    cdef const double *block_maxima(self) except NULL:
        """Return the highest total in each block of 64 rows of ``current``. Call ``score`` first."""
        cdef Column column = self.current
        cdef Py_ssize_t block
        if column.maxima is None:
            column.maxima = Column(self.capacity // BLOCK_ROWS, -INFINITY)
        for block in range(self.size // BLOCK_ROWS):
            if self.block_changed_at[block] > column.maxima.position:
                self.kernels.block_maxima(column.values + block * BLOCK_ROWS, column.maxima.values + block, BLOCK_ROWS)
        column.maxima.position = column.position
        return column.maxima.values

    cdef int set_query(self, Demand demand, Demand fit_demand, Column fallback) except -1:
        """Do everything that ``prepare`` does except computing the totals."""
        cdef Query *query = &self.query
        cdef Py_ssize_t index
        self.sync()
        if max(self.allocated.shape[0], self.balanced.shape[0]) > TERMS_MAX:
            self.is_exact = False
            return False
        self.is_exact = True
        query.slots_min = -DBL_MAX if fit_demand is None else 1  # without the filter, only rows without a node (-inf) are rejected
        query.fit_count = 0 if fit_demand is None else fit_demand.size
        for index in range(query.fit_count):
            self.set_term(&query.fit[index], fit_demand.columns[index], fit_demand.amounts[index], FIT_MAX)
        self.set_allocation(demand)
        self.set_balance(demand)
        if self.is_exact:
            self.current = self.column_for(demand, fallback)
            update_column(self, self.base, self.kernels.base)
        return self.is_exact

    cdef inline Resource set_term(self, Term *term, Py_ssize_t column, int64_t request, double limit):
        """Point a term at a resource column. Clear ``is_exact`` if the request or any amount reaches ``limit``."""
        if not 0 <= column < self.rows.column_count:
            raise IndexError(f"resource column {column} of {self.rows.column_count}")
        cdef Resource resource = <Resource> self.resources[column] if column < COMMON_COLUMNS else rare_resource(self, column)
        term.allocatable, term.used, term.request = resource.allocatable.values, resource.used.values, request
        self.is_exact &= 0 <= request < limit and resource.largest < limit
        return resource

    cdef int set_allocation(self, Demand demand) except -1:
        """Fill the query's terms for the NodeResourcesFit score."""
        cdef Query *query = &self.query
        cdef Term *term
        cdef Py_ssize_t index, column
        cdef int64_t request
        # ``is_pair`` selects a faster kernel, for linear scores of exactly two resources that all nodes have.
        query.is_pair = query.strategy != CAPACITY_RATIO
        query.allocation_count = 0
        for index in range(self.allocated.shape[0]):
            column = self.allocated[index]
            request = demand.scored[column] if column < NOMINAL_COLUMNS else demand.amount_of(column)
            if request or column < FIXED_COLUMNS:
                term = &query.allocation[query.allocation_count]
                resource = self.set_term(term, column, request, SCORED_MAX)
                term.weight = self.weights[index]
                if resource.nominal_differs:
                    term.used = resource.nominal.values
                query.is_pair &= resource.is_on_all_nodes and resource.largest < PAIR_MAX
                query.allocation_count += 1
        return 0

    cdef int set_balance(self, Demand demand) except -1:
        """Fill the query's terms for NodeResourcesBalancedAllocation, and select ``base``, the balance scores without the Pod."""
        cdef Query *query = &self.query
        cdef Py_ssize_t index, column, count = 0
        cdef uint64_t resource_bits = 0  # which entries of ``balanced`` are scored for this Pod
        cdef int64_t request
        cdef bint requests_any = False
        for index in range(self.balanced.shape[0]):
            column = self.balanced[index]
            request = demand.amount_of(column)
            if request or column < FIXED_COLUMNS:
                resource = self.set_term(&query.balance[count], column, request, FIT_MAX)
                query.is_pair &= resource.is_on_all_nodes
                requests_any |= request != 0
                resource_bits |= (<uint64_t> 1) << index
                count += 1
        if not requests_any:  # a Pod that requests none of these resources gets no balance score
            count = resource_bits = 0
        query.balance_count = count
        query.is_pair &= query.allocation_count == 2 and query.balance_count == 2
        if self.base is None or resource_bits != self.base_bits:
            self.base, self.base_bits = self.bases.get(resource_bits), resource_bits
        if self.base is None:
            evict_if_full(self.bases, RECENT_MAX)
            self.base = self.bases[resource_bits] = Column(self.capacity, INFINITY)
        query.base = self.base.values
        return 0

    cdef Column column_for(self, Demand demand, Column fallback):
        """Return the column that receives the totals of a demand.

        Requests that recur get a cached column. Until then they use ``self.scratch`` if the previous Pod had the same requests or
        ``fallback`` is None, and otherwise ``fallback``.
        """
        cdef uint32_t fingerprint = demand.fingerprint()
        # A small hash table of fingerprints detects new requests cheaply, before a dictionary key is built for them.
        cdef bint is_new = self.recent_fingerprints[fingerprint % FINGERPRINTS_MAX] != fingerprint
        cdef bint equals_previous_pod = fingerprint == self.last_fingerprint
        self.last_fingerprint = self.recent_fingerprints[fingerprint % FINGERPRINTS_MAX] = fingerprint
        if fallback is not None and (is_new or self.capacity == BLOCK_ROWS):  # scoring one block costs less than a look-up
            fallback.position = -1
            return fallback
        key = demand.key()
        if self.query.fit_count != demand.size:  # which of the requests must fit changes with the DeviceClasses
            key += b"fit" + (<char *> self.query.fit)[: self.query.fit_count * sizeof(Term)]
        if key == self.scratch_key:
            return self.scratch
        cached = self.cached_totals.get(key, 0)  # a column, or how often these requests have recurred
        if type(cached) is Column:
            return cached
        if cached == RECURRING:
            self.cached_totals[key] = Column(self.capacity, -INFINITY)
            return self.cached_totals[key]
        evict_if_full(self.cached_totals, RECENT_MAX)
        self.cached_totals[key] = cached + 1
        self.scratch_key = key
        self.scratch.position = -1  # -1 makes ``update_column`` compute all rows
        if fallback is None or equals_previous_pod:
            return self.scratch
        fallback.position = -1
        return fallback


cdef void update_column(ResourceScores scores, Column column, Kernel kernel) noexcept:
    """Run a kernel on the rows that changed since the column was computed, or on all rows if its position is -1."""
    cdef Py_ssize_t block, row, end
    cdef int64_t position
    if column.position < 0:
        end = scores.size if column is scores.base else end_of_nodes(scores)
        kernel(&scores.query, column.values, 0, end)
        for row in range(end, scores.size):
            column.values[row] = -INFINITY
        if column.maxima is not None:
            column.maxima.position = -1
    elif scores.rows.position - column.position <= FEW_CHANGES:
        for position in range(column.position, scores.rows.position):
            row = scores.rows.ring[position % RING_SIZE] // LANES_MAX * LANES_MAX
            if row < scores.size:
                kernel(&scores.query, column.values, row, row + LANES_MAX)
    else:
        for block in range(scores.size // BLOCK_ROWS):
            if scores.block_changed_at[block] > column.position:
                update_block(scores, column, kernel, block * BLOCK_ROWS)
    column.position = scores.rows.position


cdef inline Py_ssize_t end_of_nodes(ResourceScores scores) noexcept:
    """Return the end of the last group of rows that has a node. In a small cluster, most of the only block is empty."""
    cdef Py_ssize_t end = scores.size
    while end and not memcmp(&scores.rows.alive_N[end - LANES_MAX], NO_NODES, LANES_MAX):
        end -= LANES_MAX
    return end


cdef inline void update_block(ResourceScores scores, Column column, Kernel kernel, Py_ssize_t first_row) noexcept:
    """Run a kernel on each range of consecutive changed groups in a block."""
    cdef Py_ssize_t start, row = first_row, end = first_row + BLOCK_ROWS
    while row < end:
        start = row
        while row < end and scores.group_changed_at[row // LANES_MAX] > column.position:
            row += LANES_MAX
        if row > start:
            kernel(&scores.query, column.values, start, row)
        row += LANES_MAX  # skip the unchanged group that ended the range
