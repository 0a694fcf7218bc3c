"""A fast check that rules out node removals before Karpenter's consolidation simulates them in full. Most such simulations would fail.

The check places the Pods of the removed nodes on the other nodes by first fit. The Pods that are left over must fit on one cheaper
replacement node. tests/autoscaler/test_survey.py compares it with ``Consolidation.consolidate``.

A *row* is a node's index in the scheduler's node table. A ``Search`` is an ordered list of rows to try, each of which can be switched off
with ``set_open``. A Pod's ``demand`` is its resource requests, and its ``mask`` marks the rows that its node selector, node affinity and
tolerations allow.

The suffix of an array gives its shape: N rows, K rows of a search, C choices for the replacement node, R resources, L levels of free
amounts, W 64-bit words of a bit set.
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
    int __builtin_ctzll(unsigned long long) nogil

cdef enum:
    LEVELS = 64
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

    Free amounts are rounded down to one of ``LEVELS`` levels. For each of the two resources and each level, a bit set marks the positions
    in the search's order that have at least that much free. The index is valid as long as no row has more free than when it was built.
    """

    cdef Search order
    cdef uint64_t *bits_2LW
    cdef Py_ssize_t word_count
    cdef int shifts[2]  # for cpu and memory: level = amount >> shift

    def __cinit__(self, Search search not None):
        self.order, self.word_count = search, search.count // 64 + 1
        self.bits_2LW = <uint64_t *> zeros(2 * LEVELS * self.word_count, sizeof(uint64_t))
        self.fill(search.rows, 0)
        self.fill(search.rows, 1)

    def __dealloc__(self):
        PyMem_Free(self.bits_2LW)

    cdef void fill(self, Rows rows, Py_ssize_t column) noexcept:
        """Build the bit sets of one resource column."""
        cdef Py_ssize_t index, row, words = self.word_count
        cdef int64_t free, largest = 0
        cdef uint64_t *bits_LW = self.bits_2LW + column * LEVELS * words
        cdef int bits = 0
        for index in range(self.order.count):
            row = self.order.order_K[index]
            largest = max(largest, rows.allocatable_NR[row, column] - rows.used_NR[row, column])
        while largest >> bits >= LEVELS:
            bits += 1
        self.shifts[column] = bits
        for index in range(self.order.count):
            row = self.order.order_K[index]
            free = max(rows.allocatable_NR[row, column] - rows.used_NR[row, column], 0)
            bits_LW[(free >> bits) * words + (index >> 6)] |= <uint64_t> 1 << (index & 63)
        # So far each position is marked only at its own level. Mark it at all lower levels too.
        for index in range((LEVELS - 1) * words - 1, -1, -1):
            bits_LW[index] |= bits_LW[index + words]

    cdef inline Py_ssize_t first(self, Search search, PodBase pod, Mask mask, list tentative_pods) except -2:
        """Return the first row of ``search`` on which a Pod fits, or -1. ``search`` may have fewer rows than the index, in the same order.

        ``tentative_pods`` has the Pods that were tentatively placed before. If ``mask`` is None, only resource amounts are checked.
        """
        cdef int64_t cpu = max(pod.cpu, 0) >> self.shifts[0], memory = max(pod.memory, 0) >> self.shifts[1]
        cdef Py_ssize_t row, word, words = self.word_count
        cdef uint64_t bits
        if cpu >= LEVELS or memory >= LEVELS:
            return -1
        for word in range(words):
            bits = self.bits_2LW[cpu * words + word] & self.bits_2LW[(LEVELS + memory) * words + word]
            while bits:
                row = self.order.order_K[64 * word + __builtin_ctzll(bits)]
                if search.fits(row, mask, pod.demand) and (mask is None or search.has_gpus(row, pod, tentative_pods)):
                    return row
                bits &= bits - 1  # clear the lowest set bit
        return -1


cdef class ReplacementNodes:
    """The nodes that could be launched as a replacement, the cheapest first.

    ``free_CR`` has their free resources, by column of the node table. ``type_C`` has their instance types, numbered like those of the
    existing nodes (``Columns.type_N``).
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
        view: The autoscaler's model of the cluster.
        search: The rows that may receive the Pods of the removed nodes.
        everywhere: The rows that may receive ``others``. It must contain all rows of ``search``, in the same order.
        others: The Pods that compete for the same space: pending Pods, and those of nodes that are already being removed. The largest
            comes first. None if the check cannot be exact for them.
        choices: The possible replacement nodes.
        keeps_spot: Whether to refuse a replacement if all removed nodes are spot nodes.
        is_plain: A function that returns whether the check can be exact for the Pods of a node. None skips this test.
    """

    cdef Search search, everywhere
    cdef FirstFitIndex fit_index
    cdef ColumnsBase columns  # the autoscaler's per-node arrays, such as prices
    cdef ChangeLog node_log   # the log of node changes; a mask that has not read up to its end is stale
    cdef ReplacementNodes choices
    cdef dict at              # row -> node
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
        self.columns, self.at, self.node_log = view.columns, view.at, view.table.node_log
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
        for index in range(start, len(rows)):
            node = <NodeBase?> self.at[rows[index]]
            self.node_count = 0
            self.is_exact = self.others is not None
            self.add(node)
            if (explained is not None and node.name not in explained) or self.check_removal():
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
        # A Pod is "simple" if it has a mask, no preferred node affinity, and at most one required node affinity term.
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
        cdef char flags[NODES_MAX]  # whether each row was included: bit 0 in ``search``, bit 1 in ``everywhere``
        cdef Py_ssize_t index
        cdef PodBase pod
        for index in range(self.node_count):
            flags[index] = self.search.set_open(self.rows[index], False) + 2 * self.everywhere.set_open(self.rows[index], False)
        try:
            return self.place_all()
        finally:
            for pod in self.placed_pods:
                add_usage(self.search.rows, pod.tentative_row, pod.demand, -1)
            del self.placed_pods[:]
            for index in range(self.node_count - 1, -1, -1):
                self.search.open_N[self.rows[index]], self.everywhere.open_N[self.rows[index]] = flags[index] & 1, flags[index] >> 1

    cdef PodBase next_pod(self):
        """Return the largest Pod of the set that was not returned yet, or None."""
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
        cdef Py_ssize_t index, row, other = 0
        for index in range(self.choices.width):
            self.leftover_R[index] = 0
        while pod is not None:
            # First place the competing Pods that are larger than this one, as the full simulation does.
            while self.is_exact and other < len(self.others) and (<PodBase?> self.others[other]).is_before(pod):
                self.place_pod(self.everywhere, self.others[other])
                other += 1
            row = self.place_pod(self.search, pod) if self.is_exact else self.fit_index.first(self.search, pod, None, None)
            if self.is_exact and row >= 0 and self.columns.phase[row] == UPCOMING:
                return False
            if row < 0:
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
        cdef Py_ssize_t choice, column, index
        cdef double price = 0
        cdef bint is_all_spot = self.keeps_spot
        for index in range(self.node_count):
            price += self.columns.price[self.rows[index]]
            is_all_spot &= self.columns.is_spot[self.rows[index]]
        if is_all_spot:
            return False
        for choice in range(self.choices.price_C.shape[0]):
            if self.choices.price_C[choice] >= price:
                break
            for column in range(self.choices.width):
                if self.leftover_R[column] > max(self.choices.free_CR[choice, column], 0):
                    break
            else:
                if not self.has_same_type(choice):
                    return True
        return False

    cdef bint has_same_type(self, Py_ssize_t choice) noexcept:
        """Return whether a node of the set has the same instance type as a replacement, and costs no more than it."""
        cdef Py_ssize_t index, row
        for index in range(self.node_count):
            row = self.rows[index]
            if self.columns.type[row] == self.choices.type_C[choice] and self.columns.price[row] <= self.choices.price_C[choice]:
                return True
        return False
