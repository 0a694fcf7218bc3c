"""``ResidentIndex``: find the node on which a Pod displaces only the least important running jobs.

The *residents* of a node are the jobs that run there, with one entry for each Pod. They give way from the last in the queue's order on.
For example, the order is A, B, C, D, and each has 4 cores. A and D fill one node, and B and C another. A Pod of 4 cores goes to the first
node, where it displaces D. A Pod of 8 cores goes to the second, since B comes after A.

The order is by priority, and then by a *key*, such as the remaining time. The *price* of room is a number for the first job in the order
that must give way, and is lower for a later job. Among jobs of priority 0, it is minus that job's key.

The keys of running jobs change all the time, but at one rate: remaining times fall, and elapsed times grow. So a price uses the key
extrapolated to time 0. A job that has 50 s left at t=100 has the price -150, and still has it at t=120, with 30 s left. The index thus
reads a node again only when its Pods change. Prices are rounded, so the exact keys decide among the few nodes that are cheap enough.

Array suffixes: N nodes, C columns of a node.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.math cimport INFINITY
from libc.string cimport memmove

from kubesim._core.batch.memory cimport zeroed
from kubesim._core.batch.node_index cimport FREE
from kubesim._core.batch.node_resources cimport NodeResources, add_scaled

from kubesim._core.batch.jobs import ELAPSED, REMAINING

cdef double KEY_MAX = 2.0**27        # larger keys, of over four years, share one price
cdef double ROUNDING_SECONDS = 1e-4  # more than the error of an extrapolated key


@cython.final
cdef class ResidentIndex(NodeIndex):
    """An index in which the price of room is the rank of the first job that it displaces. The caller keeps ``now_ns`` up to date.

    A key may grow more slowly than ``drift`` says, as an elapsed time does during a restart. That only makes the bounds looser.
    """

    def __init__(self, NodeResources resources not None, RankedOrder order not None):
        NodeIndex.__init__(self, resources)
        self.order = order
        self.drift = {REMAINING: -1, ELAPSED: 1}.get(order.measure, 0)
        self.residents_N = <RankedStack *> zeroed(resources.row_count * sizeof(RankedStack))
        self.row_count = resources.row_count
        self.ranked_ns_N = <int64_t *> zeroed(resources.row_count * sizeof(int64_t))
        self.planned_NC = <int64_t *> zeroed(resources.row_count * resources.width * sizeof(int64_t))
        self.room_C = <int64_t *> zeroed(resources.width * sizeof(int64_t))

    def __dealloc__(self):
        cdef Py_ssize_t row
        for row in range(self.row_count):
            PyMem_Free(self.residents_N[row].items)
        PyMem_Free(self.residents_N)
        PyMem_Free(self.ranked_ns_N)
        PyMem_Free(self.planned_NC)
        PyMem_Free(self.room_C)

    cdef int add(self, Py_ssize_t row, Py_ssize_t job) except -1:
        """Record that a Pod of a job is on a node."""
        self.note_change(row)
        return insert(&self.residents_N[row], self.order.rank_of(job))

    cdef void discard(self, Py_ssize_t row, Py_ssize_t job) noexcept:
        """Remove one entry of a job from a node's residents, if it has one."""
        cdef RankedStack *residents = &self.residents_N[row]
        cdef Py_ssize_t position
        self.note_change(row)
        for position in range(residents.count):
            if residents.items[position].job == job:
                residents.count -= 1
                memmove(&residents.items[position], &residents.items[position + 1], (residents.count - position) * sizeof(Ranked))
                return

    cdef const RankedStack *residents_of(self, Py_ssize_t row) noexcept:
        """Return a node's residents with their present keys."""
        cdef RankedStack *residents = &self.residents_N[row]
        cdef Py_ssize_t position
        if self.drift and self.ranked_ns_N[row] != self.now_ns:
            self.ranked_ns_N[row] = self.now_ns
            for position in range(residents.count):
                sink(residents.items, position, self.order.rank_of(residents.items[position].job))
        return residents

    cdef int64_t *room_without(self, Py_ssize_t row, Py_ssize_t displaced_count) except NULL:
        """Return what the plan leaves free on a node if its last residents give way. The result is valid until the next call."""
        cdef Py_ssize_t column, position, width = self.resources.width
        for column in range(width):
            self.room_C[column] = self.resources.free_NC[row, column] + self.planned_NC[row * width + column]
        for position in range(displaced_count):
            give_way(self, self.residents_N[row].items[position].job)
        return self.room_C

    cdef int64_t *room_for(self, Py_ssize_t row, const Ranked *rank) except NULL:
        """As ``room_without``, if all residents behind a rank give way."""
        cdef const RankedStack *residents = self.residents_of(row)
        cdef Py_ssize_t later_count = 0
        while later_count < residents.count and precedes(rank, &residents.items[later_count]):
            later_count += 1
        return self.room_without(row, later_count)

    cdef int find(self, const UnitRequest *request, Ranked rank, const Ranked *good_enough) except -1:
        """Set ``best`` to the room for one Pod that displaces the latest jobs, all of them behind ``rank``. The first node wins a tie.

        If ``good_enough`` is not NULL, take instead the first node that displaces no job before that rank. There must be one.
        """
        self.best = vacancy_of(-1, rank)
        if good_enough == NULL:
            self.good_enough = behind_all()
            return self.search(request, price_min=FREE, price_max=price_above(self, rank))
        # With both limits at one price, all nodes that are cheap enough count as equal, and are visited in the order of their rows.
        self.good_enough = good_enough[0]
        cdef double accepted_price = price_above(self, self.good_enough)
        return self.search(request, price_min=accepted_price, price_max=accepted_price)

    cdef int find_among(self, const UnitRequest *request, Ranked rank, const int32_t *rows, Py_ssize_t row_count) except -1:
        """As ``find`` without ``good_enough``, for a Pod that has no room outside some rows. They may be in any order."""
        cdef Py_ssize_t row
        cdef bint has_free_room
        self.best = vacancy_of(-1, rank)
        self.good_enough = behind_all()
        self.request = request
        for row in rows[:row_count]:
            has_free_room = self.best.row >= 0 and not self.best.displaced_count
            if request.allowed_N[row] and not (has_free_room and self.best.row < row):
                self.residents_of(row)  # the node may have changed since its prices were read, so ``visit`` must not use them
                self.visit(row)
        return 0

    cdef int read_node(self, Py_ssize_t row) except -1:
        cdef const RankedStack *residents = self.residents_of(row)
        cdef Ranked resident
        self.offer(self.room_without(row, 0), FREE)
        for resident in residents.items[: residents.count]:
            give_way(self, resident.job)
            if self.offer(self.room_C, price_of(self, resident, self.now_ns)):
                break
        return 0

    cdef int visit(self, Py_ssize_t row) except -1:
        cdef Vacancy vacancy = vacancy_of(row, behind_all())
        cdef const RankedStack *residents
        if self.drift and self.ranked_ns_N[row] != self.now_ns and not is_cheap_enough(self, row):
            self.resources.shortcuts.unread_nodes += 1
            return 0
        cdef const int64_t *room_C = self.room_without(row, 0)
        while not self.resources.count_on_node(room_C, self.request):
            residents = self.residents_of(row)
            if vacancy.displaced_count == residents.count:
                return 0
            vacancy.displaced = residents.items[vacancy.displaced_count]
            vacancy.displaced_count += 1
            if not is_better(&vacancy, &self.best):
                return 0
            give_way(self, vacancy.displaced.job)
        self.best = vacancy
        if precedes(&vacancy.displaced, &self.good_enough):
            self.price_max = min(self.price_max, price_above(self, vacancy.displaced))
        else:
            self.price_max = -INFINITY  # ends the search
        return 0


cdef inline bint is_cheap_enough(ResidentIndex self, Py_ssize_t row) except -1:
    """Return whether the request may cost at most ``price_max`` on a node, by the keys as last read. To read them again costs far more."""
    cdef const RankedStack *residents = &self.residents_N[row]
    cdef Ranked resident
    self.room_without(row, 0)
    for resident in residents.items[: residents.count]:
        if price_of(self, resident, self.ranked_ns_N[row]) > self.price_max:
            break
        give_way(self, resident.job)
    return self.resources.count_on_node(self.room_C, self.request) > 0


cdef inline Vacancy vacancy_of(Py_ssize_t row, Ranked displaced) noexcept:
    cdef Vacancy vacancy
    vacancy.row = row
    vacancy.displaced_count = 0
    vacancy.displaced = displaced
    return vacancy


cdef inline bint is_better(const Vacancy *one, const Vacancy *other) noexcept:
    if one.displaced.job == other.displaced.job:  # a gang on both nodes
        return one.row < other.row
    return precedes(&other.displaced, &one.displaced)


cdef inline int give_way(ResidentIndex self, Py_ssize_t job) except -1:
    """Add the usage of one Pod of a job to ``room_C``."""
    add_scaled(self.room_C, self.resources.usage_of(self.resources.jobs.first_pod_J[job]), 1, self.resources.width)
    return 0


cdef inline double price_of(ResidentIndex self, Ranked rank, int64_t ranked_ns) noexcept:
    """Return the price of displacing a job that had this rank at ``ranked_ns``."""
    cdef double first_key = rank.key - self.drift * ranked_ns * 1e-9
    return 2 * KEY_MAX * rank.priority - min(max(first_key, -KEY_MAX), KEY_MAX)


cdef inline double price_above(ResidentIndex self, Ranked rank) noexcept:
    """Return an upper bound of the prices in the index of the jobs from this rank on."""
    rank.key -= ROUNDING_SECONDS
    return price_of(self, rank, self.now_ns)
