"""Compute the plugins NodeResourcesFit and NodeResourcesBalancedAllocation for one Pod on all nodes at once.

The result is a *total* for each row (node) of the node table: 0 if the Pod does not fit, and otherwise 1 plus its weighted scores.
``Scan``, the compiled search for a Pod's node, calls ``ResourceScores.prepare``, which has four steps:

1. ``sync`` copies the changed rows of the table into the arrays of the vectorized C loops (*kernels*; kernels.h).
2. The Pod's requests (``Demand``) become a ``Query``, with one ``Term`` for each resource that is checked or scored.
3. ``column_for`` chooses the array for the totals. Requests that recur, such as those of a Deployment's Pods, get a cached array.
4. ``update_column`` runs the kernels. In a cached array, it recomputes only the rows that have changed.

``Rows.position`` counts the changes to the table, and each ``Column`` stores the position at which it was computed. Changes are tracked
per *block* of 64 rows and per *group* of 8 rows, the width of a vector.

An integer named ``column`` is not a ``Column``, but the index of a resource in the table. Array suffixes give the dimensions: N rows,
R resources. ``allocate(owner, size)`` returns zeroed memory that lives as long as the list ``owner``.

A *nominal* amount is cpu or memory in which a container without a request counts with a default, as in upstream's NonZeroRequested.
``Rows.nonzero_used_N2`` has those of the nodes, and ``Demand.scored`` those of the Pod. Only the score of NodeResourcesFit (``allocation``)
uses them. Its filter (``fit``) and NodeResourcesBalancedAllocation (``balance``) use the requests as the Pods state them.

The reference implementations are the two Python plugins.
"""

cimport cython
from libc.float cimport DBL_MAX
from libc.math cimport INFINITY
from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t
from libc.string cimport memcmp, memset

from kubesim._core.scheduler.kernels cimport (
    BLOCK_ROWS, CAPACITY_RATIO, GROUP_ROWS, LEAST_ALLOCATED, MOST_ALLOCATED, NO_ROOM, SCORE_MAX, TERMS_MAX, Amounts, Kernels, Query,
    amounts_bytes, choose_method, init_amounts, init_totals, set_amounts, set_term, totals_bytes,
)
from kubesim._core.scheduler.memory cimport allocate
from kubesim._core.scheduler.placement cimport RING_SIZE, Demand, Rows

cdef extern from "instruction_sets.h" nogil:
    const Kernels *choose_kernels(int is_portable)

import numpy as np

from kubesim._core.api.memo import evict_if_full

cdef enum:
    NOMINAL_COLUMNS = 2  # the table's first resources, cpu and memory, which alone have defaults for missing requests
    FIXED_COLUMNS = 3    # cpu, memory and ephemeral storage, which are scored even if the Pod does not request them
    COMMON_COLUMNS = 32  # the table's later resources are copied only once a Pod needs them: each node may name its own; shrinks to 3
    RESOURCES_MAX = 128  # with more copies than this, those of the later resources are dropped; shrinks to 3
    RECENT_MAX = 128     # the size of the caches ``cached_totals`` and ``bases``; shrinks to 1
    RECURRING = 2        # requests get their own column of totals once they have recurred this often
    FEW_CHANGES = 16     # up to this many, and at most RING_SIZE, are read from the ring instead of the blocks; shrinks to 1
    WEIGHTS_MAX = 6000   # the sum of the resources' weights in NodeResourcesFit; upstream allows 100 for each

# Python code cannot see C constants, so it imports them under these names.
LEAST = LEAST_ALLOCATED
MOST = MOST_ALLOCATED
RATIO = CAPACITY_RATIO
ROWS_PER_BLOCK = BLOCK_ROWS


@cython.final
cdef class Resource:
    """The kernels' copy of one resource column of the table."""

    cdef list memory
    cdef Amounts amounts
    cdef Py_ssize_t column

    def __cinit__(self, Py_ssize_t capacity, Py_ssize_t column):
        cdef bint has_nominal = column < NOMINAL_COLUMNS
        self.memory = []
        self.column = column
        init_amounts(&self.amounts, allocate(self.memory, amounts_bytes(capacity, has_nominal)), capacity, has_nominal)

    cdef inline void copy_row(self, Rows rows, Py_ssize_t row) noexcept:
        cdef int64_t nominal = rows.nonzero_used_N2[row, self.column] if self.column < NOMINAL_COLUMNS else 0
        set_amounts(&self.amounts, row, rows.allocatable_NR[row, self.column], rows.used_NR[row, self.column], nominal)


cdef class Column:
    """A kernel's result for each row, which ``update_column`` keeps up to date."""

    def __cinit__(self, Py_ssize_t capacity):
        self.memory = []
        self.position = -1

    cdef void compute(self, ResourceScores scores, Py_ssize_t start, Py_ssize_t end) noexcept:
        """Run the kernel on a range of rows."""


@cython.final
cdef class TotalsColumn(Column):
    """The totals of one demand."""

    def __cinit__(self, Py_ssize_t capacity):
        init_totals(&self.totals, allocate(self.memory, totals_bytes(capacity)), capacity)

    cdef void compute(self, ResourceScores scores, Py_ssize_t start, Py_ssize_t end) noexcept:
        # The kernel writes the totals, which it usually estimates in float32. A row is *in doubt* if rounding may have changed its total,
        # and the kernel then computes it again in float64. It returns the number of such rows. Only tests read their sum, ``doubt_count``.
        scores.doubt_count += scores.kernels.totals(&scores.query, &self.totals, start, end)


@cython.final
cdef class BaseColumn(Column):
    """What the totals of all Pods share: each row's balance without the Pod, or NO_ROOM (-1) if it can take no further Pod."""

    def __cinit__(self, Py_ssize_t capacity):
        self.values = <int32_t *> allocate(self.memory, capacity * sizeof(int32_t))
        memset(self.values, NO_ROOM, capacity * sizeof(int32_t))  # -1 in every byte

    cdef void compute(self, ResourceScores scores, Py_ssize_t start, Py_ssize_t end) noexcept:
        scores.kernels.base(&scores.query, self.values, start, end)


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
        self.weights = np.array([weight for _, weight in allocated], np.int64)
        self.balanced = np.array(list(balanced), np.int64)
        self.is_supported = max(len(allocated), len(balanced)) <= TERMS_MAX and are_usual([weight for _, weight in allocated], shape)
        self.memory = []
        self.resources = []
        self.cached_totals = {}
        self.bases = {}
        self.scratch = TotalsColumn(self.capacity)
        self.block_changed_at = <int64_t *> allocate(self.memory, self.capacity // BLOCK_ROWS * sizeof(int64_t))
        self.group_changed_at = <int64_t *> allocate(self.memory, self.capacity // GROUP_ROWS * sizeof(int64_t))
        self.slots = <double *> allocate(self.memory, self.capacity * sizeof(double))
        self.query.slots = self.slots
        self.synced_at = -1
        self.query.strategy = strategy
        self.query.scores_change = scores_change
        self.query.allocation_weight = allocation_weight
        self.query.balance_weight = balance_weight
        if self.is_supported:
            for utilization, score in enumerate(shape[: SCORE_MAX + 1]):
                self.query.shape[utilization] = score

    @property
    def instruction_set(self):
        """The kernels in use: "avx2", "neon" or "portable"."""
        return self.kernels.name.decode()

    @property
    def method(self):
        """How the last Pod's totals were computed: in float64 (EXACT), or by one of three float32 loops (kernels.h)."""
        return ("EXACT", "ESTIMATE_ANY", "ESTIMATE_PAIR", "ESTIMATE_TRIPLE")[self.query.method]

    cdef int sync(self) except -1:
        """Copy the rows that changed in the table."""
        cdef Rows rows = self.rows
        cdef int64_t index
        if rows.count_N.shape[0] != self.capacity:
            raise ValueError(f"rows: the table grew from {self.capacity} to {rows.count_N.shape[0]}")
        if len(self.resources) > RESOURCES_MAX:
            del self.resources[COMMON_COLUMNS:]
        while len(self.resources) < min(rows.column_count, <Py_ssize_t> COMMON_COLUMNS):
            self.resources.append(Resource(self.capacity, len(self.resources)))
            self.synced_at = -1
        # ``synced_at`` is ``rows.position`` at the last call, or -1 to copy all rows. ``rows.ring`` has the rows of the last RING_SIZE
        # changes. All rows are also copied if it has lost some changes, or if there are more changes than rows.
        if self.synced_at < 0 or rows.position - self.synced_at > min(RING_SIZE, self.capacity):
            for index in range(self.capacity):
                self.copy_row(index)
        else:
            for index in range(self.synced_at, rows.position):
                self.copy_row(rows.ring[index % RING_SIZE])
        self.synced_at = rows.position
        return 0

    cdef void copy_row(self, Py_ssize_t row) noexcept:
        """Copy a row's amounts and its ``slots``, the number of further Pods that its node allows. Record when the row changed."""
        cdef Rows rows = self.rows
        cdef Py_ssize_t index
        self.block_changed_at[row // BLOCK_ROWS] = self.group_changed_at[row // GROUP_ROWS] = rows.position
        if not rows.alive_N[row]:  # the row has no node
            self.slots[row] = -INFINITY
            return
        self.end = max(self.end, (row // GROUP_ROWS + 1) * GROUP_ROWS)  # no row from ``end`` on has ever had a node
        self.slots[row] = rows.count_max_N[row] - rows.count_N[row]
        for index in range(len(self.resources)):
            (<Resource> self.resources[index]).copy_row(rows, row)

    cdef bint prepare(self, Demand demand, Demand fit_demand) except -1:
        """Compute a Pod's totals in ``self.current``. Return False if an amount or a weight is too large for the kernels.

        ``demand`` is what is scored, and ``fit_demand`` is what must fit, or None to skip the filter.
        """
        self.sync()
        if not self.is_supported:
            return False
        self.set_fit(fit_demand)
        self.set_allocation(demand)
        self.set_balance(demand)
        # This stores the fastest loop for these terms in ``query.method``, and fails if none would give upstream's results.
        if not choose_method(&self.query):
            return False
        if not are_equal(demand, self.demand) or not are_equal(fit_demand, self.fit_demand):
            self.current = self.column_for(demand, fit_demand)
            self.demand = demand
            self.fit_demand = fit_demand
        update_column(self, self.base)  # first, because the kernel of the totals reads it
        update_column(self, self.current)
        return True

    cdef const Amounts *amounts_of(self, Py_ssize_t column) except NULL:
        """Return the kernels' copy of the resource with this index in the table."""
        if not 0 <= column < self.rows.column_count:
            raise IndexError(f"resource column {column} of {self.rows.column_count}")
        if column < COMMON_COLUMNS:
            return &(<Resource> self.resources[column]).amounts
        return rare_amounts(self, column)

    cdef int set_fit(self, Demand fit_demand) except -1:
        """Fill the query's terms for the NodeResourcesFit filter."""
        cdef Query *query = &self.query
        cdef Py_ssize_t index
        query.slots_min = -DBL_MAX if fit_demand is None else 1  # without the filter, only rows without a node (-inf) are rejected
        query.fit_count = 0 if fit_demand is None else fit_demand.size
        for index in range(query.fit_count):
            set_term(&query.fit[index], self.amounts_of(fit_demand.columns[index]), fit_demand.amounts[index], 0, is_nominal=False)
        return 0

    cdef int set_allocation(self, Demand demand) except -1:
        """Fill the query's terms for the NodeResourcesFit score."""
        cdef Query *query = &self.query
        cdef Py_ssize_t index, column
        cdef Py_ssize_t count = 0
        cdef int64_t request
        for index in range(self.allocated.shape[0]):
            column = self.allocated[index]
            request = demand.scored[column] if column < NOMINAL_COLUMNS else demand.amount_of(column)
            if request or column < FIXED_COLUMNS:
                set_term(&query.allocation[count], self.amounts_of(column), request, self.weights[index], is_nominal=True)
                count += 1
        query.allocation_count = count
        return 0

    cdef int set_balance(self, Demand demand) except -1:
        """Fill the query's terms for NodeResourcesBalancedAllocation, and select ``base``, the balance without the Pod."""
        cdef Query *query = &self.query
        cdef Py_ssize_t index, column
        cdef Py_ssize_t count = 0
        cdef uint64_t resource_bits = 0  # which entries of ``balanced`` are scored for this Pod
        cdef int64_t request
        cdef bint requests_any = False
        for index in range(self.balanced.shape[0]):
            column = self.balanced[index]
            request = demand.amount_of(column)
            if request or column < FIXED_COLUMNS:
                set_term(&query.balance[count], self.amounts_of(column), request, 0, is_nominal=False)
                requests_any |= request != 0
                resource_bits |= (<uint64_t> 1) << index
                count += 1
        if not requests_any:  # a Pod that requests none of these resources gets no balance score
            count = 0
            resource_bits = 0
        query.balance_count = count
        if self.base is None or resource_bits != self.base_bits:
            self.base = self.bases.get(resource_bits)
            self.base_bits = resource_bits
        if self.base is None:
            evict_if_full(self.bases, RECENT_MAX)
            self.base = self.bases[resource_bits] = BaseColumn(self.capacity)
        query.base = self.base.values
        return 0

    cdef TotalsColumn column_for(self, Demand demand, Demand fit_demand):
        """Return the column for requests that differ from the previous Pod's: their own if they recur, and otherwise ``scratch``."""
        self.scratch.position = -1  # it holds the totals of other requests, so all rows must be computed
        if self.capacity == BLOCK_ROWS:  # scoring one block costs less than a look-up
            return self.scratch
        # A small hash table of fingerprints detects new requests cheaply, before a dictionary key is built for them.
        cdef uint32_t fingerprint = demand.fingerprint()
        if self.recent_fingerprints[fingerprint % FINGERPRINTS_MAX] != fingerprint:
            self.recent_fingerprints[fingerprint % FINGERPRINTS_MAX] = fingerprint
            return self.scratch
        key = demand.key()
        # ``fit_demand`` omits the extended resources that a DeviceClass serves. DeviceClasses can change, so it is then part of the key.
        if fit_demand is not None and fit_demand.size != demand.size:
            key = (key, fit_demand.key())
        cached = self.cached_totals.get(key, 0)  # a column, or how often these requests have recurred
        if type(cached) is TotalsColumn:
            return cached
        if cached == RECURRING:
            self.cached_totals[key] = TotalsColumn(self.capacity)
            return self.cached_totals[key]
        evict_if_full(self.cached_totals, RECENT_MAX)
        self.cached_totals[key] = cached + 1
        return self.scratch


cdef bint are_usual(list weights, shape) except -1:
    """Return whether the weights and the shape of NodeResourcesFit are like those that a KubeSchedulerConfiguration allows."""
    return all([weight > 0 for weight in weights]) and sum(weights) <= WEIGHTS_MAX and all([0 <= score <= SCORE_MAX for score in shape])


cdef inline bint are_equal(Demand one, Demand other) noexcept:
    if one is other or one is None or other is None:
        return one is other
    # ``amounts`` and ``scored`` follow ``columns`` in the same allocation.
    return one.size == other.size and not memcmp(one.columns, other.columns, (2 * one.size + NOMINAL_COLUMNS) * sizeof(int64_t))


cdef const Amounts *rare_amounts(ResourceScores scores, Py_ssize_t column) except NULL:
    """Return the copy of a resource after the first COMMON_COLUMNS, and make it if there is none."""
    cdef Resource resource
    cdef Py_ssize_t row
    for resource in scores.resources[COMMON_COLUMNS:]:
        if resource.column == column:
            return &resource.amounts
    resource = Resource(scores.capacity, column)
    for row in range(scores.end):
        if scores.rows.alive_N[row]:
            resource.copy_row(scores.rows, row)
    scores.resources.append(resource)
    return &resource.amounts


cdef void update_column(ResourceScores scores, Column column) noexcept:
    """Compute the rows that changed since the column was computed, or all rows if its position is -1."""
    cdef Py_ssize_t block, row
    cdef int64_t position
    if column.position < 0:
        column.compute(scores, 0, scores.end)
    elif scores.rows.position - column.position <= FEW_CHANGES:
        for position in range(column.position, scores.rows.position):
            row = scores.rows.ring[position % RING_SIZE] // GROUP_ROWS * GROUP_ROWS
            column.compute(scores, row, row + GROUP_ROWS)
    else:
        for block in range(scores.capacity // BLOCK_ROWS):
            if scores.block_changed_at[block] > column.position:
                update_block(scores, column, block * BLOCK_ROWS)
    column.position = scores.rows.position


cdef inline void update_block(ResourceScores scores, Column column, Py_ssize_t start) noexcept:
    """Compute a block from its first to its last changed group."""
    cdef Py_ssize_t end = start + BLOCK_ROWS
    while scores.group_changed_at[start // GROUP_ROWS] <= column.position:
        start += GROUP_ROWS
    while scores.group_changed_at[end // GROUP_ROWS - 1] <= column.position:
        end -= GROUP_ROWS
    column.compute(scores, start, min(end, scores.end))
