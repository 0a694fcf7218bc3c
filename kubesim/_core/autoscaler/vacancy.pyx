"""Rule out removals that Karpenter's trial would refuse. The reference is ``Consolidation.consolidate``, in tests/autoscaler/test_survey.py.

Dimension key: C choices of a new node, R resources, L levels, W words.
"""

cimport cython
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from libc.stdint cimport int64_t, uint64_t

from kubesim._core.autoscaler.records cimport UPCOMING, Host, Movable, Tally
from kubesim._core.autoscaler.search cimport Search
from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.verdicts cimport Mask

cdef extern from *:
    int __builtin_ctzll(unsigned long long) nogil

cdef enum:
    LEVELS = 64
    NODES_MAX = 128  # of a set


cdef void *zeros(Py_ssize_t count, Py_ssize_t size) except NULL:
    cdef void *memory = PyMem_Calloc(count + 1, size)
    if not memory:
        raise MemoryError()
    return memory


cdef inline void shift(Rows rows, Py_ssize_t row, Demand demand, int sign) noexcept:
    """``Rows.take`` for a change that is taken back before anything but a search reads the row."""
    cdef Py_ssize_t index
    for index in range(demand.size):
        rows.used_NR[row, demand.columns[index]] += sign * demand.amounts[index]
    rows.count_N[row] += sign


@cython.final
cdef class Sieve:
    """A first fit that skips the rows with too little cpu or memory, 64 at a time. It holds while no row has more free than at first.

    For both resources and each of ``LEVELS`` amounts, a bit set has the positions in the search's order with at least that much free.
    """

    cdef Search order
    cdef uint64_t *bits_2LW
    cdef Py_ssize_t word_count
    cdef int shifts[2]  # an amount's level is its highest bits

    def __cinit__(self, Search search not None):
        self.order, self.word_count = search, search.count // 64 + 1
        self.bits_2LW = <uint64_t *> zeros(2 * LEVELS * self.word_count, sizeof(uint64_t))
        self.fill(search.rows, 0)
        self.fill(search.rows, 1)

    def __dealloc__(self):
        PyMem_Free(self.bits_2LW)

    cdef void fill(self, Rows rows, Py_ssize_t column) noexcept:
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
        for index in range((LEVELS - 1) * words - 1, -1, -1):
            bits_LW[index] |= bits_LW[index + words]

    cdef inline Py_ssize_t first(self, Search search, Movable pod, Mask mask, list screened) except -2:
        """The first row that a search over these rows, or over some of them in the same order, would find.

        ``screened`` are the Pods that were placed before. Without a mask, only amounts decide.
        """
        cdef int64_t cpu = max(pod.cpu, 0) >> self.shifts[0], memory = max(pod.memory, 0) >> self.shifts[1]
        cdef Py_ssize_t row, word, words = self.word_count
        cdef uint64_t bits
        for word in range(words if cpu < LEVELS and memory < LEVELS else 0):
            bits = self.bits_2LW[cpu * words + word] & self.bits_2LW[(LEVELS + memory) * words + word]
            while bits:
                row = self.order.order_K[64 * word + __builtin_ctzll(bits)]
                if search.takes(row, mask, pod.demand) and (mask is None or search.has_gpus(row, pod, screened)):
                    return row
                bits &= bits - 1
        return -1


cdef class Choices:
    """What each choice of a new node has free, by column of the table; their prices, ascending; and their types, as in ``type_N``."""

    cdef const int64_t[:, ::1] room_CR
    cdef const double[::1] price_C
    cdef const int64_t[::1] type_C
    cdef readonly Py_ssize_t width

    def __cinit__(self, room_CR not None, price_C not None, type_C not None):
        if not len(room_CR) == len(price_C) == len(type_C):
            raise ValueError("room_CR: expected a row for each price and type")
        self.room_CR, self.price_C, self.type_C, self.width = room_CR, price_C, type_C, room_CR.shape[1]


@cython.final
cdef class Vacancy:
    """Places Pods as a batch does, the largest first. What is left over of the removed nodes' Pods must fit one cheaper choice.

    If other filters may decide about any of the Pods, only those count as left over that no row has the amounts for.
    It never rules out a trial that would succeed, and every call leaves the rows as they were.

    Args:
        view: The autoscaler's view.
        search: The rows for the removed nodes' Pods.
        others: The Pods that take part in every trial, the largest first. They use ``everywhere``, which has all rows of ``search``
            in the same order. None if one of them is not plain.
        keeps_spot: No spot node can be replaced.
        is_plain: Says whether amounts and masks decide about a node's simple Pods; None if they do for all nodes.
    """

    cdef Search search, everywhere
    cdef Sieve sieve
    cdef Tally columns
    cdef ChangeLog node_log
    cdef Choices choices
    cdef dict at
    cdef list others, taken
    cdef bint keeps_spot
    cdef object is_plain
    cdef int64_t *left_R
    # The set of nodes that is being tried:
    cdef Py_ssize_t node_count
    cdef bint is_exact
    cdef Py_ssize_t rows[NODES_MAX]
    cdef Py_ssize_t next_pods[NODES_MAX]
    cdef void *pod_lists[NODES_MAX]  # the nodes keep them alive

    def __cinit__(
        self, view, Search search not None, Search everywhere not None, list others, Choices choices not None, bint keeps_spot,
        is_plain,
    ):
        if choices.width != search.rows.column_count:
            raise ValueError("choices: expected a column for each resource")
        self.columns, self.at, self.node_log = view.columns, view.at, view.table.node_log
        self.search, self.everywhere, self.others, self.choices = search, everywhere, others, choices
        self.keeps_spot, self.is_plain, self.sieve, self.taken = keeps_spot, is_plain, Sieve(everywhere), []
        self.left_R = <int64_t *> zeros(choices.width, sizeof(int64_t))

    def __dealloc__(self):
        PyMem_Free(self.left_R)

    def first_possible(self, list rows not None, Py_ssize_t start, explained):
        """The index from ``start`` on of the first row that may be removable alone, or their number.

        A node whose name is not in ``explained`` counts as such, unless that is None.
        """
        cdef Py_ssize_t index
        cdef Host node
        for index in range(start, len(rows)):
            node, self.node_count, self.is_exact = <Host?> self.at[rows[index]], 0, self.others is not None
            self.add(node)
            if (explained is not None and node.name not in explained) or self.tries():
                return index
        return len(rows)

    def is_possible(self, list nodes not None):
        """Whether these nodes may be removable together."""
        if len(nodes) > NODES_MAX:
            raise ValueError(f"nodes: at most {NODES_MAX}, got {len(nodes)}")
        self.node_count, self.is_exact = 0, self.others is not None
        for node in nodes:
            self.add(<Host?> node)
        return self.tries()

    cdef int add(self, Host node) except -1:
        if self.is_exact and (self.columns.intricate_count[node.row] or (self.is_plain is not None and not self.is_plain(node))):
            self.is_exact = False
        pods = node.largest_first()
        self.rows[self.node_count], self.next_pods[self.node_count], self.pod_lists[self.node_count] = node.row, 0, <void *> pods
        self.node_count += 1
        return 0

    cdef bint tries(self) except -1:
        cdef char flags[NODES_MAX]
        cdef Py_ssize_t index
        cdef Movable pod
        for index in range(self.node_count):
            flags[index] = self.search.set_open(self.rows[index], False) + 2 * self.everywhere.set_open(self.rows[index], False)
        try:
            return self.place()
        finally:
            for pod in self.taken:
                shift(self.search.rows, pod.screened_row, pod.demand, -1)
            del self.taken[:]
            for index in range(self.node_count - 1, -1, -1):
                self.search.open_N[self.rows[index]], self.everywhere.open_N[self.rows[index]] = flags[index] & 1, flags[index] >> 1

    cdef Movable next_pod(self):
        """The largest Pod of the set that was not yet returned, or None."""
        cdef Py_ssize_t index, best = -1
        cdef void *largest = NULL
        cdef void *pod
        for index in range(self.node_count):
            if self.next_pods[index] < len(<list> self.pod_lists[index]):
                pod = <void *> (<list> self.pod_lists[index])[self.next_pods[index]]
                if best < 0 or (<Movable> pod).is_before(<Movable> largest):
                    best, largest = index, pod
        if best < 0:
            return None
        self.next_pods[best] += 1
        return <Movable> largest

    cdef bint place(self) except -1:
        cdef Movable pod = self.next_pod()
        cdef Py_ssize_t index, row, other = 0
        for index in range(self.choices.width):
            self.left_R[index] = 0
        while pod is not None:
            while self.is_exact and other < len(self.others) and (<Movable?> self.others[other]).is_before(pod):
                self.take(self.everywhere, self.others[other])
                other += 1
            row = self.take(self.search, pod) if self.is_exact else self.sieve.first(self.search, pod, None, None)
            if self.is_exact and row >= 0 and self.columns.phase[row] == UPCOMING:
                return False
            if row < 0:
                for index in range(pod.demand.size):
                    self.left_R[pod.demand.columns[index]] += pod.demand.amounts[index]
                if not self.has_choice():
                    return False
            pod = self.next_pod()
        return True

    cdef Py_ssize_t take(self, Search search, Movable pod) except -2:
        if pod.mask is None:
            raise ValueError("pods: each needs a mask")
        if pod.mask.position != self.node_log.end:
            pod.mask.refresh()
        cdef Py_ssize_t row = self.sieve.first(search, pod, pod.mask, self.taken)
        if row >= 0:
            shift(search.rows, row, pod.demand, 1)
            pod.screened_row = row
            self.taken.append(pod)
        return row

    cdef bint has_choice(self) noexcept:
        """Whether a choice holds what is left over, costs less than the set, and less than each node of its own type."""
        cdef Py_ssize_t choice, column, index
        cdef double price = 0
        cdef bint is_all_spot = self.keeps_spot
        for index in range(self.node_count):
            price += self.columns.price[self.rows[index]]
            is_all_spot &= self.columns.is_spot[self.rows[index]]
        for choice in range(0 if is_all_spot else self.choices.price_C.shape[0]):
            if self.choices.price_C[choice] >= price:
                break
            for column in range(self.choices.width):
                if self.left_R[column] > max(self.choices.room_CR[choice, column], 0):
                    break
            else:
                if not self.has_equal(choice):
                    return True
        return False

    cdef bint has_equal(self, Py_ssize_t choice) noexcept:
        """Whether a node of the set has the type of a choice, and costs no more."""
        cdef Py_ssize_t index, row
        for index in range(self.node_count):
            row = self.rows[index]
            if self.columns.type[row] == self.choices.type_C[choice] and self.columns.price[row] <= self.choices.price_C[choice]:
                return True
        return False
