"""A fast check that rules out node removals before Karpenter's consolidation simulates them in full. Most such simulations would fail.

To check a set of nodes, ``RemovalPrecheck``:

1. excludes those nodes as destinations;
2. places their Pods, the largest first, each on the first other node on which it fits;
3. tests whether the Pods that are left over fit together on one cheaper replacement node;
4. undoes its changes.

A ``Search`` is an ordered list of rows to try. A Pod's ``demand`` is its resource requests, and its ``mask`` marks the rows that its node
selector, node affinity and tolerations allow. Array suffixes give the dimensions: N rows, K rows of a search, C choices for the replacement
node, R resources.

tests/autoscaler/test_survey.py compares the check with ``Consolidation.consolidate``.
"""

cimport cython
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from libc.stdint cimport int64_t, uint64_t

from kubesim._core.autoscaler.records cimport UPCOMING, NodeBase, PodBase, ColumnsBase
from kubesim._core.autoscaler.search cimport Search
from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.verdicts cimport Mask

cdef extern from *:
    int lowest_set_bit "__builtin_ctzll"(unsigned long long) nogil  # returns the index of that bit

cdef enum:
    CPU = 0  # the resource columns that ``FirstFitIndex`` covers
    MEMORY = 1
    LEVELS = 64  # the number of levels to which it rounds free amounts
    NODES_MAX = 128  # the most nodes that can be checked for removal together


cdef void *zeros(Py_ssize_t count, Py_ssize_t size) except NULL:
    cdef void *memory = PyMem_Calloc(count + 1, size)
    if not memory:
        raise MemoryError()
    return memory


cdef inline void add_usage(Rows rows, Py_ssize_t row, Demand demand, int sign) noexcept:
    """Add a demand to a row's used resources, or subtract it, without logging the change. Revert it before other code reads the row."""
    cdef Py_ssize_t index
    for index in range(demand.size):
        rows.used_NR[row, demand.columns[index]] += sign * demand.amounts[index]
    rows.count_N[row] += sign


@cython.final
cdef class FirstFitIndex:
    """An index for first fit that skips rows with too little free cpu or memory, 64 rows at a time.

    Free amounts are rounded down to a *level*. For each of the two resources and each level, a bit set marks the rows that have at least
    that much free; bit i stands for the i-th row of the search. For a Pod whose requests round down to cpu level 3 and memory level 10,
    only the rows in the AND of those two bit sets need to be tested. The index is valid while no row has more free than when it was built.
    """

    cdef Search order
    cdef uint64_t *bit_sets  # indexed by resource, level and word
    cdef Py_ssize_t word_count  # the number of 64-bit words in one bit set
    cdef int shifts[2]  # for cpu and memory: level = amount >> shift

    def __cinit__(self, Search search not None):
        self.order, self.word_count = search, search.count // 64 + 1
        self.bit_sets = <uint64_t *> zeros(2 * LEVELS * self.word_count, sizeof(uint64_t))
        self.fill(search.rows, CPU)
        self.fill(search.rows, MEMORY)

    def __dealloc__(self):
        PyMem_Free(self.bit_sets)

    cdef inline uint64_t *bit_set(self, Py_ssize_t column, int64_t level) noexcept:
        """Return the first word of the bit set of the rows that have at least this level of a resource free."""
        return self.bit_sets + (column * LEVELS + level) * self.word_count

    cdef void fill(self, Rows rows, Py_ssize_t column) noexcept:
        """Build the bit sets of one resource column."""
        cdef Py_ssize_t index, row, level, word
        cdef int64_t free, largest = 0
        cdef uint64_t *bits
        cdef const uint64_t *bits_above
        cdef int shift = 0
        # Choose the finest scale on which the largest free amount still has a level.
        for index in range(self.order.count):
            row = self.order.order_K[index]
            largest = max(largest, rows.allocatable_NR[row, column] - rows.used_NR[row, column])
        while largest >> shift >= LEVELS:
            shift += 1
        self.shifts[column] = shift
        # Mark each row at its own level.
        for index in range(self.order.count):
            row = self.order.order_K[index]
            free = max(rows.allocatable_NR[row, column] - rows.used_NR[row, column], 0)
            bits = self.bit_set(column, free >> shift)
            bits[index >> 6] |= <uint64_t> 1 << (index & 63)  # set bit index % 64 of word index // 64
        # Mark it at all lower levels too.
        for level in range(LEVELS - 2, -1, -1):
            bits = self.bit_set(column, level)
            bits_above = self.bit_set(column, level + 1)
            for word in range(self.word_count):
                bits[word] |= bits_above[word]

    cdef inline Py_ssize_t first(self, Search search, PodBase pod, Mask mask, list tentative_pods) except -2:
        """Return the first row of ``search`` on which a Pod fits, or -1. ``search`` may have fewer rows than the index, in the same order.

        ``tentative_pods`` has the Pods that were tentatively placed before. If ``mask`` is None, only resource amounts are checked.
        """
        cdef int64_t cpu_level = max(pod.cpu, 0) >> self.shifts[<int> CPU]
        cdef int64_t memory_level = max(pod.memory, 0) >> self.shifts[<int> MEMORY]
        if cpu_level >= LEVELS or memory_level >= LEVELS:  # more than any row has free
            return -1
        cdef const uint64_t *enough_cpu = self.bit_set(CPU, cpu_level)
        cdef const uint64_t *enough_memory = self.bit_set(MEMORY, memory_level)
        cdef Py_ssize_t row, word
        cdef uint64_t bits
        for word in range(self.word_count):
            bits = enough_cpu[word] & enough_memory[word]
            while bits:
                row = self.order.order_K[64 * word + lowest_set_bit(bits)]
                if search.fits(row, mask, pod.demand) and (mask is None or search.has_gpus(row, pod, tentative_pods)):
                    return row
                bits &= bits - 1  # clear the lowest set bit
        return -1


cdef class ReplacementNodes:
    """The nodes that could be launched as a replacement, the cheapest first.

    ``free_CR`` has their free resources, by column of the node table. ``type_C`` has their instance types, numbered like those of the
    existing nodes (``RemovalPrecheck.columns.type``).
    """

    cdef const int64_t[:, ::1] free_CR
    cdef const double[::1] price_C
    cdef const int64_t[::1] type_C
    cdef readonly Py_ssize_t width  # the number of resources

    def __cinit__(self, free_CR not None, price_C not None, type_C not None):
        if not len(free_CR) == len(price_C) == len(type_C):
            raise ValueError("free_CR: expected a row for each price and type")
        self.free_CR, self.price_C, self.type_C = free_CR, price_C, type_C
        self.width = free_CR.shape[1]


@cython.final
cdef class RemovalPrecheck:
    """Checks whether nodes may be removable. It never rules out a removal that would succeed, and each call leaves the rows unchanged.

    Pods are placed the largest first, as in the full simulation. The check is *exact* if resource amounts and each Pod's mask of allowed
    rows are all that decide where the Pods fit. Otherwise a Pod counts as left over only if no row has enough free resources for it.

    Args:
        view: The autoscaler's model of the cluster. ``view.at`` maps rows to nodes.
        search: The rows that may receive the Pods of the removed nodes.
        everywhere: The rows that may receive ``others``. It must contain all rows of ``search``, in the same order.
        others: The Pods that compete for the same space: pending Pods, and those of nodes that are already being removed. The largest
            comes first. None if the check cannot be exact for them.
        choices: The possible replacement nodes.
        keeps_spot: Whether to refuse a replacement if all removed nodes are spot nodes.
        is_plain: A function that returns whether the check can be exact for the Pods of a node despite the cluster's inter-Pod
            affinity rules. None if there are no such rules.
    """

    cdef Search search, everywhere
    cdef FirstFitIndex fit_index
    cdef ColumnsBase columns  # the autoscaler's per-node arrays, such as prices
    cdef ChangeLog node_log   # the log of node changes; a mask that has not read up to its end is stale
    cdef ReplacementNodes choices
    cdef dict node_by_row
    cdef list others
    cdef list placed_pods     # the Pods that the current check has placed, which it must remove again
    cdef bint keeps_spot
    cdef object is_plain
    cdef int64_t *leftover_R  # the summed requests of the Pods that fit on no row
    # The set of nodes that is being tried:
    cdef Py_ssize_t node_count
    cdef bint is_exact
    cdef Py_ssize_t rows[NODES_MAX]
    cdef Py_ssize_t next_pods[NODES_MAX]  # for each node, the index of its next Pod in ``pod_lists``
    cdef void *pod_lists[NODES_MAX]       # borrowed references to each node's Pods, the largest first

    def __cinit__(
        self, view, Search search not None, Search everywhere not None, list others, ReplacementNodes choices not None, bint keeps_spot,
        is_plain,
    ):
        if choices.width != search.rows.column_count:
            raise ValueError("choices: expected a column for each resource")
        self.columns = view.columns
        self.node_by_row = view.at
        self.node_log = view.table.node_log
        self.search, self.everywhere, self.others, self.choices = search, everywhere, others, choices
        self.keeps_spot = keeps_spot
        self.is_plain = is_plain
        self.fit_index = FirstFitIndex(everywhere)
        self.placed_pods = []
        self.leftover_R = <int64_t *> zeros(choices.width, sizeof(int64_t))

    def __dealloc__(self):
        PyMem_Free(self.leftover_R)

    def first_possible(self, list rows not None, Py_ssize_t start, explained):
        """Return the index of the first of ``rows``, from ``start`` on, whose node may be removable alone; ``len(rows)`` if there is none.

        ``explained`` has the names of the nodes for which the caller already has a reason why they stay, or is None if it needs no
        reasons. Any other node is returned without a check, so that the full simulation can find the reason.
        """
        cdef Py_ssize_t index
        cdef NodeBase node
        cdef bint needs_reason
        for index in range(start, len(rows)):
            node = <NodeBase?> self.node_by_row[rows[index]]
            self.node_count = 0
            self.is_exact = self.others is not None
            self.add(node)
            needs_reason = explained is not None and node.name not in explained
            if needs_reason or self.check_removal():
                return index
        return len(rows)

    def is_possible(self, list nodes not None):
        """Return whether these nodes may be removable together."""
        if len(nodes) > NODES_MAX:
            raise ValueError(f"nodes: at most {NODES_MAX}, got {len(nodes)}")
        self.node_count, self.is_exact = 0, self.others is not None
        for node in nodes:
            self.add(<NodeBase?> node)
        return self.check_removal()

    cdef int add(self, NodeBase node) except -1:
        """Add a node to the set that is being checked."""
        # An exact check needs both ``is_plain`` and that all Pods of the node are "simple": each has a mask, no preferred node affinity,
        # and at most one required node affinity term.
        if self.is_exact and (self.columns.non_simple_count[node.row] or (self.is_plain is not None and not self.is_plain(node))):
            self.is_exact = False
        pods = node.largest_first()
        self.rows[self.node_count] = node.row
        self.next_pods[self.node_count] = 0
        self.pod_lists[self.node_count] = <void *> pods
        self.node_count += 1
        return 0

    cdef bint check_removal(self) except -1:
        """Exclude the set's nodes from both searches, try to place their Pods, and undo all changes. Return whether the Pods fit."""
        cdef char was_in_search[NODES_MAX]
        cdef char was_in_everywhere[NODES_MAX]
        cdef Py_ssize_t index, row
        cdef PodBase pod
        for index in range(self.node_count):
            row = self.rows[index]
            was_in_search[index] = self.search.set_open(row, False)  # excludes the row, and returns whether it was included
            was_in_everywhere[index] = self.everywhere.set_open(row, False)
        try:
            return self.place_all()
        finally:
            for pod in self.placed_pods:
                add_usage(self.search.rows, pod.tentative_row, pod.demand, -1)
            del self.placed_pods[:]
            for index in range(self.node_count - 1, -1, -1):
                row = self.rows[index]
                self.search.open_N[row] = was_in_search[index]  # undoes ``set_open``
                self.everywhere.open_N[row] = was_in_everywhere[index]

    cdef PodBase next_pod(self):
        """Return the largest Pod of the set that was not returned yet, or None. This merges the nodes' sorted lists of Pods.

        The Pods are held as ``void *`` to avoid reference counting. ``a.is_before(b)`` means that ``a`` comes first, as the larger Pod.
        """
        cdef Py_ssize_t index, best = -1
        cdef void *largest = NULL
        cdef void *pod
        for index in range(self.node_count):
            if self.next_pods[index] < len(<list> self.pod_lists[index]):
                pod = <void *> (<list> self.pod_lists[index])[self.next_pods[index]]
                if best < 0 or (<PodBase> pod).is_before(<PodBase> largest):
                    best, largest = index, pod
        if best < 0:
            return None
        self.next_pods[best] += 1
        return <PodBase> largest

    cdef bint place_all(self) except -1:
        """Place the set's Pods. Return False if one needs a node that is not ready yet, or if no replacement fits those left over."""
        cdef PodBase pod = self.next_pod()
        cdef Py_ssize_t index, row, next_other = 0
        for index in range(self.choices.width):
            self.leftover_R[index] = 0
        while pod is not None:
            if self.is_exact:
                # First place the competing Pods that are larger than this one, as the full simulation does.
                while next_other < len(self.others) and (<PodBase?> self.others[next_other]).is_before(pod):
                    self.place_pod(self.everywhere, self.others[next_other])
                    next_other += 1
                row = self.place_pod(self.search, pod)
                if row >= 0 and self.columns.phase[row] == UPCOMING:  # the node was launched, but is not ready yet
                    return False
            else:  # only look for a row with enough free resources, without placing the Pod
                row = self.fit_index.first(self.search, pod, mask=None, tentative_pods=None)
            if row < 0:  # the Pod is left over, and must go on the replacement node
                for index in range(pod.demand.size):
                    self.leftover_R[pod.demand.columns[index]] += pod.demand.amounts[index]
                if not self.has_replacement():
                    return False
            pod = self.next_pod()
        return True

    cdef Py_ssize_t place_pod(self, Search search, PodBase pod) except -2:
        """Tentatively place a Pod on the first row of a search on which it fits. Return that row, or -1."""
        if pod.mask is None:
            raise ValueError("pods: each needs a mask")
        if pod.mask.position != self.node_log.end:
            pod.mask.refresh()
        cdef Py_ssize_t row = self.fit_index.first(search, pod, pod.mask, self.placed_pods)
        if row >= 0:
            add_usage(search.rows, row, pod.demand, 1)
            pod.tentative_row = row
            self.placed_pods.append(pod)
        return row

    cdef bint has_replacement(self) noexcept:
        """Return whether some replacement fits the leftover Pods, and is cheaper than the removed nodes together.

        It must also be cheaper than each removed node of its own instance type.
        """
        cdef Py_ssize_t choice, index
        cdef double price = 0
        cdef bint is_all_spot = True
        for index in range(self.node_count):
            price += self.columns.price[self.rows[index]]
            is_all_spot &= self.columns.is_spot[self.rows[index]]
        if self.keeps_spot and is_all_spot:
            return False
        for choice in range(self.choices.price_C.shape[0]):
            if self.choices.price_C[choice] >= price:  # the choices are sorted by price
                break
            if self.leftover_fits_on(choice) and not self.has_same_type(choice):
                return True
        return False

    cdef inline bint leftover_fits_on(self, Py_ssize_t choice) noexcept:
        cdef Py_ssize_t column
        for column in range(self.choices.width):
            if self.leftover_R[column] > max(self.choices.free_CR[choice, column], 0):
                return False
        return True

    cdef bint has_same_type(self, Py_ssize_t choice) noexcept:
        """Return whether a node of the set has the same instance type as a replacement, and costs no more than it."""
        cdef Py_ssize_t index, row
        for index in range(self.node_count):
            row = self.rows[index]
            if self.columns.type[row] == self.choices.type_C[choice] and self.columns.price[row] <= self.choices.price_C[choice]:
                return True
        return False
