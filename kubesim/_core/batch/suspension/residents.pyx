"""``ResidentIndex``: find the node on which a Pod displaces only the least important running Pods.

The Pods that run on a node give way from the last in the queue's order on. For example, the order is A, B, C, D, and each has 4 cores. A
and D fill one node, and B and C another. A Pod of 4 cores goes to the first node, where it displaces D. A Pod of 8 cores goes to the
second, since B comes after A.

The order is by priority, and then by a key, such as the remaining time. The search minimises the importance of the first Pod in that order
that must give way. Among jobs of priority 0, that importance is minus the key of the Pod's job.

The keys of running jobs change all the time. The index only needs lower bounds, so it uses the key extrapolated to time 0, at the highest
rate at which it can grow. The exact keys then decide among the few nodes that the bounds do not rule out.

- An elapsed time grows by at most a second in a second.
- If all jobs work steadily at speed 1, each remaining time falls at that rate. A job that has 50 s left at t=100 has the bound -150, and
  still has it at t=120, with 30 s left. The index thus reads a node again only when its Pods change.
- Otherwise a remaining time may stand still. That job then has the bound -50, which is loose by t=120. So the node is read again once a
  search has come to it.

Array suffixes: N nodes, C columns of a node.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.math cimport INFINITY
from libc.string cimport memmove

from kubesim._core.batch.jobs cimport unit_of
from kubesim._core.batch.memory cimport zeroed
from kubesim._core.batch.nodes.node_index cimport FREE_NOW
from kubesim._core.batch.nodes.node_resources cimport NodeResources, add_scaled

from kubesim._core.batch.jobs import ELAPSED, REMAINING

cdef double KEY_MAX = 2.0**27        # larger keys, of over four years, share one bound
cdef double ROUNDING_SECONDS = 1e-4  # more than the error of an extrapolated key


@cython.final
cdef class ResidentIndex(NodeIndex):
    """An index of the nodes by the most important Pod that a request would displace there.

    The caller keeps ``now_ns`` up to date, and calls ``note_change`` for the nodes of a job that has lost work. ``is_steady`` says that
    each job with a node works at speed 1, without a break. Nodes may close and open again, but none may be added.
    """

    def __init__(self, NodeResources resources not None, RankedOrder order not None, bint is_steady):
        NodeIndex.__init__(self, resources)
        self.order = order
        self.bounds_age = not is_steady
        if order.measure == ELAPSED:
            self.drift = 1
        elif order.measure == REMAINING and is_steady:
            self.drift = -1
        elif order.measure == REMAINING and resources.jobs.progress.checkpoint_cost_ns:
            self.jump = resources.jobs.progress.checkpoint_cost_ns * 1e-9 + ROUNDING_SECONDS
        self.residents_N = <Residents *> zeroed(resources.row_count * sizeof(Residents))
        self.row_count = resources.row_count
        self.planned_NC = <int64_t *> zeroed(resources.row_count * resources.width * sizeof(int64_t))
        self.room_C = <int64_t *> zeroed(resources.width * sizeof(int64_t))

    def __dealloc__(self):
        cdef Py_ssize_t row
        for row in range(self.row_count):
            PyMem_Free(self.residents_N[row].stack.items)
        PyMem_Free(self.residents_N)
        PyMem_Free(self.planned_NC)
        PyMem_Free(self.room_C)

    cdef int add(self, Py_ssize_t pod) except -1:
        """Record that a Pod is on its node."""
        cdef Py_ssize_t row = self.resources.row_P[pod]
        cdef RankedPod resident = ranked_unit(self.order.as_ranked(self.resources.jobs.job_P[pod]), unit_of(self.resources.jobs, pod))
        resident.pod = pod
        self.note_change(row)
        return insert(&self.residents_N[row].stack, resident)

    cdef void discard(self, Py_ssize_t pod) noexcept:
        """Remove a Pod from the residents of its node, if it is one."""
        cdef Py_ssize_t position, row = self.resources.row_P[pod]
        cdef RankedStack *residents = &self.residents_N[row].stack
        self.note_change(row)
        for position in range(residents.count):
            if residents.items[position].pod == pod:
                residents.count -= 1
                memmove(&residents.items[position], &residents.items[position + 1], (residents.count - position) * sizeof(RankedPod))
                return

    cdef const RankedStack *residents_of(self, Py_ssize_t row) noexcept:
        """Return a node's residents with the keys of this decision."""
        cdef Residents *residents = &self.residents_N[row]
        cdef Py_ssize_t position
        cdef RankedPod resident
        if has_old_keys(self, row):
            residents.decision = self.order.decision
            residents.ranked_ns = self.now_ns
            for position in range(residents.stack.count):
                resident = residents.stack.items[position]
                resident.place = self.order.as_ranked(resident.place.job)
                sink(residents.stack.items, position, resident)
        return &residents.stack

    cdef Py_ssize_t count_from(self, Py_ssize_t row, const RankedPod *first) noexcept:
        """Return how many residents of a node are not ahead of a Pod."""
        cdef const RankedStack *residents = self.residents_of(row)
        cdef Py_ssize_t count = 0
        while count < residents.count and not is_ahead(&residents.items[count], first):
            count += 1
        return count

    cdef int64_t *room_without(self, Py_ssize_t row, Py_ssize_t displaced_count) except NULL:
        """Return what the plan leaves free on a node if its last residents give way. The result is valid until the next call."""
        cdef Py_ssize_t column, position, width = self.resources.width
        for column in range(width):
            self.room_C[column] = self.resources.free_NC[row, column] + self.planned_NC[row * width + column]
        for position in range(displaced_count):
            give_way(self, self.residents_N[row].stack.items[position].pod)
        return self.room_C

    cdef int64_t *room_for(self, Py_ssize_t row, const RankedPod *claimant) except NULL:
        """As ``room_without``, if all residents behind a Pod give way."""
        cdef const RankedStack *residents = self.residents_of(row)
        cdef Py_ssize_t later_count = 0
        while later_count < residents.count and is_ahead(claimant, &residents.items[later_count]):
            later_count += 1
        return self.room_without(row, later_count)

    cdef int find(self, const UnitRequest *request, RankedPod claimant, const RankedPod *good_enough) except -1:
        """Set ``best`` to the room for one Pod that displaces the latest Pods, all of them behind ``claimant``. The first node wins a tie.

        If ``good_enough`` is not NULL, take instead the first node that displaces no Pod ahead of that one. There must be one.
        """
        self.best = vacancy_of(-1, claimant)
        if good_enough == NULL:
            self.good_enough = behind_all()
            return self.search(request, bound_min=FREE_NOW, bound_max=bound_above(self, claimant.place))
        # With both limits equal, all nodes within that limit count as equal, and are visited in the order of their rows.
        self.good_enough = good_enough[0]
        cdef double accepted_bound = bound_above(self, good_enough.place)
        return self.search(request, bound_min=accepted_bound, bound_max=accepted_bound)

    cdef int find_among(self, const UnitRequest *request, RankedPod claimant, const int32_t *rows, Py_ssize_t row_count) except -1:
        """As ``find`` without ``good_enough``, for a Pod that has no room outside some rows. They may be in any order."""
        cdef Py_ssize_t row
        cdef bint has_free_room
        self.best = vacancy_of(-1, claimant)
        self.good_enough = behind_all()
        self.request = request
        for row in rows[:row_count]:
            has_free_room = self.best.row >= 0 and not self.best.displaced_count
            if request.allowed_N[row] and not (has_free_room and self.best.row < row):
                self.residents_of(row)  # the node may have changed since its bounds were read, so ``visit`` must not use them
                self.visit(row)
        return 0

    cdef int read_node(self, Py_ssize_t row) except -1:
        cdef const RankedStack *residents = self.residents_of(row)
        cdef RankedPod resident
        self.offer(self.room_without(row, 0), FREE_NOW)
        for resident in residents.items[: residents.count]:
            give_way(self, resident.pod)
            if self.offer(self.room_C, bound_of(self, resident.place, self.now_ns)):
                break
        return 0

    cdef int visit(self, Py_ssize_t row) except -1:
        cdef Vacancy vacancy = vacancy_of(row, behind_all())
        cdef const RankedStack *residents
        if has_old_keys(self, row):
            if not is_within_bound(self, row):
                self.resources.shortcuts.unread_nodes += 1
                return 0
            if self.bounds_age:  # or else every later search would come here too
                self.note_change(row)
        cdef const int64_t *room_C = self.room_without(row, 0)
        while not self.resources.count_on_node(room_C, self.request):
            residents = self.residents_of(row)
            if vacancy.displaced_count == residents.count:
                return 0
            vacancy.displaced = residents.items[vacancy.displaced_count]
            vacancy.displaced_count += 1
            if not is_better(&vacancy, &self.best):
                return 0
            give_way(self, vacancy.displaced.pod)
        self.best = vacancy
        if is_ahead(&vacancy.displaced, &self.good_enough):
            self.bound_max = min(self.bound_max, bound_above(self, vacancy.displaced.place))
        else:
            self.bound_max = -INFINITY  # ends the search
        return 0


cdef inline bint has_old_keys(ResidentIndex self, Py_ssize_t row) noexcept:
    return self.order.measure >= 0 and self.residents_N[row].decision != self.order.decision


cdef inline bint is_within_bound(ResidentIndex self, Py_ssize_t row) except -1:
    """Return whether a node's bound for the request is at most ``bound_max``, by the keys as last read. Reading them again is slow."""
    cdef const Residents *residents = &self.residents_N[row]
    cdef RankedPod resident
    self.room_without(row, 0)
    for resident in residents.stack.items[: residents.stack.count]:
        if bound_of(self, resident.place, residents.ranked_ns) > self.bound_max:
            break
        give_way(self, resident.pod)
    return self.resources.count_on_node(self.room_C, self.request) > 0


cdef inline Vacancy vacancy_of(Py_ssize_t row, RankedPod displaced) noexcept:
    cdef Vacancy vacancy
    vacancy.row = row
    vacancy.displaced_count = 0
    vacancy.displaced = displaced
    return vacancy


cdef inline bint is_better(const Vacancy *one, const Vacancy *other) noexcept:
    if one.displaced.unit == other.displaced.unit:  # a gang on both nodes
        return one.row < other.row
    return is_ahead(&other.displaced, &one.displaced)


cdef inline int give_way(ResidentIndex self, Py_ssize_t pod) except -1:
    """Add the usage of a resident to ``room_C``."""
    add_scaled(self.room_C, self.resources.usage_of(pod), 1, self.resources.width)
    return 0


cdef inline double bound_of(ResidentIndex self, Ranked place, int64_t ranked_ns) noexcept:
    """Return the lower bound for displacing a job that had this place at ``ranked_ns``."""
    cdef double first_key = place.key - self.drift * ranked_ns * 1e-9
    return 2 * KEY_MAX * place.priority - min(max(first_key, -KEY_MAX), KEY_MAX)


cdef inline double bound_above(ResidentIndex self, Ranked place) noexcept:
    """Return the highest bound that the index can have for the jobs from this place on."""
    place.key -= ROUNDING_SECONDS + self.jump
    return bound_of(self, place, self.now_ns)
