"""The jobs of a batch queue in their order. A decision takes them one by one, and leaves out those that a ``Sieve`` rules out.

Dimension key: J jobs, Q members, O owners, X columns of a job's size, R resources, F levels of a front, T nodes of a tree.
"""

cimport cython
from libc.stdint cimport INT64_MAX, int32_t, int64_t, uint8_t
from libc.stdlib cimport qsort
from libc.string cimport memcpy, memmove

from kubesim._core.batch.heap cimport Item, precedes
from kubesim._core.batch.quota cimport Quota

import numpy as np

cdef enum:
    MOVES_PER_ITEM = 32
    FRONT_MAX = 32  # further levels are merged into the last, which only makes the bound looser


@cython.final
cdef class Front:
    """The Pareto front of the nodes' free amounts: a Pod fits some node only if it fits one of these few levels."""

    def __init__(self, largest_R):
        self.largest_R = largest_R
        self.width = len(largest_R)
        self.level_FR = np.zeros((FRONT_MAX + 1, self.width), np.int64)
        self.total_R = np.zeros(self.width, np.int64)

    cdef void clear(self) noexcept:
        cdef Py_ssize_t column
        self.count = 0
        for column in range(self.width):
            self.total_R[column] = 0

    cdef void add(self, const int64_t *level) noexcept:
        cdef int64_t *new = &self.level_FR[FRONT_MAX, 0]
        cdef Py_ssize_t column, place, kept = 0
        for column in range(self.width):
            new[column] = min(max(level[column], 0), self.largest_R[column])
            self.total_R[column] += min(max(level[column], 0), INT64_MAX - self.total_R[column])
        if self.holds(new, False):
            return
        for place in range(self.count):
            if not is_within(&self.level_FR[place, 0], new, self.width):
                memmove(&self.level_FR[kept, 0], &self.level_FR[place, 0], self.width * sizeof(int64_t))
                kept += 1
        self.count = min(kept + 1, <Py_ssize_t> FRONT_MAX)
        for column in range(self.width):
            self.level_FR[self.count - 1, column] = new[column] if kept < FRONT_MAX else max(new[column], self.level_FR[kept - 1, column])

    cdef bint holds(self, const int64_t *size, bint has_totals) noexcept:
        """Whether some level holds a Pod, and all together the totals that follow its requests."""
        cdef Py_ssize_t place
        if has_totals and not is_within(size + self.width, &self.total_R[0], self.width):
            return False
        for place in range(self.count):
            if is_within(size, &self.level_FR[place, 0], self.width):
                return True
        return False


@cython.final
cdef class Sieve:
    """Bounds that a job must meet to start. A profile passes if a larger one does, so it can also be the minimum of many jobs."""

    def __init__(self, size_JX, Py_ssize_t resource_count, Quota quota):
        self.size_JX = size_JX
        self.quota = quota
        self.size_width = size_JX.shape[1]
        self.width = self.size_width + (0 if quota is None else quota.width)
        largest_R = size_JX[:, 1 : 1 + resource_count].max(axis=0)
        self.present, self.lasting = Front(largest_R), Front(largest_R)
        self.closed_O = np.zeros(0 if quota is None else quota.left_OK.shape[0], np.int64)
        self.round = 1

    cdef void open(self, bint checks_quota, bint may_borrow) noexcept:
        """Forget the bounds on room, and the closed owners."""
        self.round += 1
        self.checks_room = False
        self.checks_quota = checks_quota and self.quota is not None
        self.may_borrow = may_borrow

    cdef void describe(self, Py_ssize_t job, int64_t *profile) noexcept:
        cdef Py_ssize_t column
        for column in range(self.size_width):
            profile[column] = self.size_JX[job, column]
        for column in range(self.width - self.size_width):
            profile[self.size_width + column] = 0 if self.quota.is_charged(job) else self.quota.demand_JK[job, column]

    cdef bint passes(self, const int64_t *profile, Py_ssize_t owner) noexcept:
        """``owner`` is -1 for jobs of several owners, and without quotas."""
        if owner >= 0 and self.closed_O[owner] == self.round:
            return False
        if self.checks_quota and not self.quota.covers(profile + self.size_width, owner, self.may_borrow):
            return False
        if not self.checks_room:
            return True
        cdef bint has_totals = self.size_width > 1 + self.present.width
        if profile[0] <= self.short_ns:
            return self.present.holds(profile + 1, has_totals)
        return self.lasting.holds(profile + 1, has_totals)


cdef inline bint is_within(const int64_t *values, const int64_t *bounds, Py_ssize_t width) noexcept:
    cdef Py_ssize_t column
    for column in range(width):
        if values[column] > bounds[column]:
            return False
    return True


cdef class Order:
    """The interface of ``Index`` and ``Ranking``. Between two calls of ``rewind``, the sieve may only become stricter."""

    cdef int update(self, Py_ssize_t job, bint is_member) except -1:
        """Add or remove a job, or note that its profile has changed."""
        raise NotImplementedError

    cdef int begin(self, int64_t now_ns) except -1:
        """Begin a decision."""
        return self.rewind()

    cdef int rewind(self) except -1:
        """Put back the jobs that were taken."""
        raise NotImplementedError

    cdef Py_ssize_t peek(self) except -2:
        """The first job that passes the sieve and was not taken, or -1."""
        raise NotImplementedError

    cdef bint has_any(self) except -1:
        """Whether ``peek`` would find a job. The sieve may become looser afterwards."""
        return self.peek() >= 0

    cdef Py_ssize_t take(self) except -2:
        """Like ``peek``, and the job is not returned again. It stays a member."""
        raise NotImplementedError


@cython.final
cdef class Index(Order):
    """An order that is known in advance: a binary tree in which each node has the minimum rank and profile of the members below it.

    A search descends only where the minimum passes the sieve and may beat the best job so far, so it does not visit a long queue.

    Args:
        sieve: The bounds.
        rank_J: Each job's place in the order.
        leaves_J: The jobs, sorted by owner if there are quotas. The search is fastest if neighbours have similar profiles.
    """

    cdef int64_t[:, ::1] least_TX  # the rank, INT64_MAX without members, and then the profile; the children of i are 2i and 2i + 1
    cdef const int32_t[::1] owner_T
    cdef const int64_t[::1] rank_J, node_J, leaves_J
    cdef Py_ssize_t first_leaf
    cdef uint8_t[::1] is_taken_J
    cdef int64_t[::1] taken
    cdef Py_ssize_t taken_count, best_node
    cdef int64_t best_rank

    def __init__(self, Sieve sieve not None, rank_J, leaves_J):
        count = len(rank_J)
        self.sieve = sieve
        self.rank_J, self.leaves_J = rank_J, leaves_J
        self.first_leaf = 1 << (count - 1).bit_length()
        self.node_J = self.first_leaf + np.argsort(leaves_J)
        self.least_TX = np.full((2 * self.first_leaf, 1 + sieve.width), INT64_MAX)
        self.is_member_J, self.is_taken_J = np.zeros((2, count), np.uint8)
        self.taken = np.empty(count, np.int64)
        owner_T = np.full(2 * self.first_leaf, -1, np.int32)
        if sieve.quota is not None:
            owner_T[self.node_J] = sieve.quota.owner_J
            for start in self.first_leaf >> np.arange(1, self.first_leaf.bit_length()):
                left, right = owner_T[2 * start : 4 * start].reshape(-1, 2).T
                owner_T[start : 2 * start] = np.where(left == right, left, -1)
        self.owner_T = owner_T

    cdef int update(self, Py_ssize_t job, bint is_member) except -1:
        self.is_member_J[job] = is_member
        if not self.is_taken_J[job]:
            self.set_leaf(job, is_member)
        return 0

    cdef int rewind(self) except -1:
        cdef Py_ssize_t job
        while self.taken_count:
            self.taken_count -= 1
            job = self.taken[self.taken_count]
            self.is_taken_J[job] = False
            if self.is_member_J[job]:
                self.set_leaf(job, True)
        return 0

    cdef Py_ssize_t peek(self) except -2:
        self.best_rank = INT64_MAX
        self.search(1)
        return -1 if self.best_rank == INT64_MAX else self.leaves_J[self.best_node - self.first_leaf]

    cdef Py_ssize_t take(self) except -2:
        cdef Py_ssize_t job = self.peek()
        if job >= 0:
            self.is_taken_J[job] = True
            self.taken[self.taken_count] = job
            self.taken_count += 1
            self.set_leaf(job, False)
        return job

    cdef void search(self, Py_ssize_t node) noexcept:
        cdef const int64_t *least = &self.least_TX[node, 0]
        if least[0] >= self.best_rank or not self.sieve.passes(least + 1, self.owner_T[node]):
            return
        if node >= self.first_leaf:
            self.best_rank, self.best_node = least[0], node
            return
        cdef Py_ssize_t first = 2 * node + (self.least_TX[2 * node, 0] != least[0])
        self.search(first)
        self.search(first ^ 1)

    cdef void set_leaf(self, Py_ssize_t job, bint is_shown) noexcept:
        cdef Py_ssize_t column, node = self.node_J[job], width = self.least_TX.shape[1]
        cdef int64_t least
        cdef bint has_changed = True
        if is_shown:
            self.least_TX[node, 0] = self.rank_J[job]
            self.sieve.describe(job, &self.least_TX[node, 0] + 1)
        else:
            for column in range(width):
                self.least_TX[node, column] = INT64_MAX
        while node > 1 and has_changed:
            node //= 2
            has_changed = False
            for column in range(width):
                least = min(self.least_TX[2 * node, column], self.least_TX[2 * node + 1, column])
                has_changed |= least != self.least_TX[node, column]
                self.least_TX[node, column] = least


@cython.final
cdef class Ranking(Order):
    """An order that is computed at each decision. ``keys(jobs, now_ns)`` gets the members by arrival, and returns floats, no NaN.

    The sort starts from the order of the last decision, which is usually almost right.
    """

    cdef object keys, members_array
    cdef int64_t[::1] members
    cdef Py_ssize_t member_count
    cdef int64_t[:, ::1] ranked_Q2  # rows are ``Item``s of a key and a job, sorted
    cdef Py_ssize_t ranked_count
    cdef Py_ssize_t cursor          # the jobs before it were taken, or have failed the sieve
    cdef int64_t[::1] key_J
    cdef uint8_t[::1] is_ranked_J
    cdef int64_t[::1] profile

    def __init__(self, Sieve sieve not None, keys):
        count = sieve.size_JX.shape[0]
        self.sieve = sieve
        self.keys = keys
        self.is_member_J, self.is_ranked_J = np.zeros((2, count), np.uint8)
        self.members = self.members_array = np.empty(count + 1, np.int64)
        self.ranked_Q2 = np.empty((count + 1, 2), np.int64)
        self.key_J = np.empty(count, np.int64)
        self.profile = np.zeros(sieve.width + 1, np.int64)

    cdef int update(self, Py_ssize_t job, bint is_member) except -1:
        if is_member == self.is_member_J[job]:
            return 0
        cdef int64_t *place = &self.members[0] + self.member_count
        cdef int64_t *end = place
        while place != &self.members[0] and (place - 1)[0] >= job:
            place -= 1
        if is_member:
            memmove(place + 1, place, (end - place) * sizeof(int64_t))
            place[0] = job
        else:
            memmove(place, place + 1, (end - place - 1) * sizeof(int64_t))
        self.is_member_J[job] = is_member
        self.member_count += 1 if is_member else -1
        return 0

    cdef int begin(self, int64_t now_ns) except -1:
        cdef const double[::1] key_Q = self.keys(self.members_array[: self.member_count].copy(), now_ns)
        cdef Item *ranked = <Item *> &self.ranked_Q2[0, 0]
        cdef Py_ssize_t place, job, count = 0
        for place in range(self.member_count):
            self.key_J[self.members[place]] = sortable(key_Q[place])
        for place in range(self.ranked_count):
            job = ranked[place].value
            self.is_ranked_J[job] = self.is_member_J[job]
            ranked[count] = Item(self.key_J[job], job)
            count += self.is_member_J[job]
        for place in range(self.member_count):
            job = self.members[place]
            if not self.is_ranked_J[job]:
                self.is_ranked_J[job] = True
                ranked[count] = Item(self.key_J[job], job)
                count += 1
        self.ranked_count = count
        sort(ranked, count)
        return self.rewind()

    cdef int rewind(self) except -1:
        self.cursor = 0
        return 0

    cdef Py_ssize_t peek(self) except -2:
        self.cursor = self.next_passing()
        return self.ranked_Q2[self.cursor, 1] if self.cursor < self.ranked_count else -1

    cdef bint has_any(self) except -1:
        return self.next_passing() < self.ranked_count

    cdef Py_ssize_t take(self) except -2:
        cdef Py_ssize_t job = self.peek()
        self.cursor += job >= 0
        return job

    cdef Py_ssize_t next_passing(self) noexcept:
        cdef Py_ssize_t place, job
        cdef bint is_open = not self.sieve.checks_room and self.sieve.quota is None
        for place in range(self.cursor, self.ranked_count):
            job = self.ranked_Q2[place, 1]
            if self.is_member_J[job] and (is_open or self.passes(job)):
                return place
        return self.ranked_count

    cdef bint passes(self, Py_ssize_t job) noexcept:
        self.sieve.describe(job, &self.profile[0])
        return self.sieve.passes(&self.profile[0], -1 if self.sieve.quota is None else self.sieve.quota.owner_J[job])


cdef void sort(Item *items, Py_ssize_t count) noexcept:
    """Insertion sort, until it has moved so many items that a general sort is faster."""
    cdef Py_ssize_t place, target, moves_left = MOVES_PER_ITEM * count
    cdef Item item
    for place in range(1, count):
        item, target = items[place], place
        while target and precedes(item, items[target - 1]):
            items[target] = items[target - 1]
            target -= 1
        items[target] = item
        moves_left -= place - target
        if moves_left < 0:
            qsort(items, count, sizeof(Item), compared)
            return


cdef int compared(const void *first, const void *second) noexcept nogil:
    return -1 if precedes((<const Item *> first)[0], (<const Item *> second)[0]) else 1


cdef inline int64_t sortable(double key) noexcept:
    """An integer that sorts as the float does."""
    cdef int64_t bits
    memcpy(&bits, &key, sizeof(double))
    return bits if bits >= 0 else -(bits & INT64_MAX)
