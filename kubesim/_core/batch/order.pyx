"""Yield the jobs of a batch queue in priority order, skipping those that certainly cannot start.

A queue may be long while the cluster is nearly full, so testing every job on every node would be slow. Instead:

- ``ParetoFront`` reduces the nodes' free resources to a few vectors.
- ``JobFilter`` compares them, and the remaining quota, with a job's *profile*. That is a vector of the job's *size* (its estimated run time
  and its requests), followed by its demand for quota.
- An ``Order`` yields its *members* (the jobs that are currently in it) that pass the filter. ``IndexedOrder`` is for priorities that are
  known in advance, and ``RankedOrder`` for priorities that are recomputed for each *decision* (one scheduling round of the queue).

Array suffixes give the dimensions: J jobs, Q members, O quota owners, K resources with a quota, X columns of a job's size, R resources,
F points of a Pareto front, T tree nodes. In ``IndexedOrder``, a "node" is always a node of its binary tree, never a Kubernetes node.
"""

cimport cython
from libc.stdint cimport INT64_MAX, int32_t
from libc.stdlib cimport qsort
from libc.string cimport memcpy, memmove

from kubesim._core.batch.heap cimport Item, precedes

import numpy as np

cdef enum:
    MOVES_PER_ITEM = 32  # insertion sort gives up after this many moves per item
    FRONT_MAX = 32       # further points of a Pareto front are merged into the last, which only makes the bound looser


@cython.final
cdef class ParetoFront:
    """A summary of the nodes' free resources: the few vectors (points) that no other node equals or exceeds in every resource.

    For nodes with (4, 8), (2, 16) and (2, 4) of free cpu and memory, the points are (4, 8) and (2, 16). A Pod can fit on a node only if it
    fits within a point. ``largest_R`` is the largest request of any job; capping the free amounts at it leaves fewer points.
    """

    def __init__(self, largest_R):
        self.largest_R = largest_R
        self.width = len(largest_R)
        self.points_FR = np.zeros((FRONT_MAX + 1, self.width), np.int64)
        self.total_R = np.zeros(self.width, np.int64)

    cdef void clear(self) noexcept:
        cdef Py_ssize_t column
        self.count = 0
        for column in range(self.width):
            self.total_R[column] = 0

    cdef void add(self, const int64_t *free_R) noexcept:
        """Add the free resources of one node, and drop the points that lie within them."""
        cdef int64_t *new = &self.points_FR[FRONT_MAX, 0]  # the extra last row is scratch space
        cdef int64_t free
        cdef Py_ssize_t column
        for column in range(self.width):
            free = max(free_R[column], 0)
            new[column] = min(free, self.largest_R[column])
            self.total_R[column] += min(free, INT64_MAX - self.total_R[column])  # a sum that saturates instead of overflowing
        if self.fits(new, has_totals=False):  # an existing point covers the new one
            return
        drop_points_within(self, new)
        if self.count < FRONT_MAX:  # append the new point
            for column in range(self.width):
                self.points_FR[self.count, column] = new[column]
            self.count += 1
        else:  # the front is full, so enlarge its last point to cover the new one
            for column in range(self.width):
                self.points_FR[FRONT_MAX - 1, column] = max(new[column], self.points_FR[FRONT_MAX - 1, column])

    cdef bint fits(self, const int64_t *size, bint has_totals) noexcept:
        """Return whether the Pod requests at the start of ``size`` fit within some point of the front.

        With ``has_totals``, they are followed by the summed requests of several Pods, which must fit within the sum over all nodes.
        """
        cdef Py_ssize_t position
        if has_totals and not is_within(size + self.width, &self.total_R[0], self.width):
            return False
        for position in range(self.count):
            if is_within(size, &self.points_FR[position, 0], self.width):
                return True
        return False


cdef inline void drop_points_within(ParetoFront front, const int64_t *bounds) noexcept:
    cdef Py_ssize_t position, kept_count = 0
    for position in range(front.count):
        if not is_within(&front.points_FR[position, 0], bounds, front.width):
            memmove(&front.points_FR[kept_count, 0], &front.points_FR[position, 0], front.width * sizeof(int64_t))
            kept_count += 1
    front.count = kept_count


@cython.final
cdef class JobFilter:
    """Necessary conditions for a job to start: enough free resources and enough quota.

    If a profile passes, so does every smaller one. Testing the elementwise minimum of many profiles can therefore rule out all of them.

    ``size_JX`` has each job's size. ``quota`` tracks how much each owner of jobs may still use, and is None without quotas. The caller
    fills two fronts: ``free_now`` with what is free now, and ``free_beyond`` with what stays free beyond ``until_reservation_ns``, when
    the resources that backfilling has reserved for a waiting job are needed.
    """

    def __init__(self, size_JX, Py_ssize_t resource_count, Quota quota):
        self.size_JX = size_JX
        self.quota = quota
        self.size_width = size_JX.shape[1]
        self.width = self.size_width + (0 if quota is None else quota.width)
        # The columns of a size: the run time, the requests of the job's smallest Pod, and optionally the summed requests of a gang.
        largest_R = size_JX[:, 1 : 1 + resource_count].max(axis=0)
        self.free_now = ParetoFront(largest_R)
        self.free_beyond = ParetoFront(largest_R)
        self.skipped_O = np.zeros(0 if quota is None else quota.left_OK.shape[0], np.int64)
        self.generation = 1  # an owner's jobs are skipped while its entry in ``skipped_O`` equals this number

    cdef void reset(self, bint checks_quota, bint may_borrow) noexcept:
        """Reset the conditions: stop checking free resources, and stop skipping the owners in ``skipped_O``."""
        self.generation += 1
        self.checks_resources = False
        self.checks_quota = checks_quota and self.quota is not None
        self.may_borrow = may_borrow

    cdef void skip_owner(self, Py_ssize_t owner) noexcept:
        """Let no job of an owner pass until ``reset``."""
        self.skipped_O[owner] = self.generation

    cdef void clear_free(self, int64_t until_reservation_ns) noexcept:
        """Check free resources from now on. The caller must fill both fronts, which this empties."""
        self.free_now.clear()
        self.free_beyond.clear()
        self.until_reservation_ns = until_reservation_ns
        self.checks_resources = True

    cdef void ignore_free(self) noexcept:
        self.checks_resources = False

    cdef void shorten(self, Py_ssize_t job, int64_t run_time_ns) noexcept:
        """Lower the run time in a job's size, which must not exceed that of any of its units. Call ``Order.update`` afterwards."""
        if self.size_width:  # a queue that never skips jobs by their size has no such columns
            self.size_JX[job, 0] = min(self.size_JX[job, 0], run_time_ns)

    cdef void write_profile(self, Py_ssize_t job, int64_t *profile) noexcept:
        """Write a job's profile to ``profile``. A job that already counts against its quota demands no more of it."""
        cdef Py_ssize_t column
        for column in range(self.size_width):
            profile[column] = self.size_JX[job, column]
        for column in range(self.width - self.size_width):
            profile[self.size_width + column] = 0 if self.quota.is_charged(job) else self.quota.demand_JK[job, column]

    cdef bint passes(self, const int64_t *profile, Py_ssize_t owner) noexcept:
        """Return whether a job with this profile may be able to start. ``owner`` is -1 for several owners, or without quotas."""
        if owner >= 0 and self.skipped_O[owner] == self.generation:
            return False
        if self.checks_quota and not self.quota.covers(profile + self.size_width, owner, self.may_borrow):
            return False
        if not self.checks_resources:
            return True
        cdef bint has_totals = self.size_width > 1 + self.free_now.width  # whether a size also has the summed requests of a gang
        cdef int64_t run_time_ns = profile[0]
        cdef const int64_t *requests = profile + 1
        # Backfilling reserves resources for a waiting job from some future time. Only a job that ends by then may use them.
        if run_time_ns <= self.until_reservation_ns:
            return self.free_now.fits(requests, has_totals)
        return self.free_beyond.fits(requests, has_totals)


cdef inline bint is_within(const int64_t *values, const int64_t *bounds, Py_ssize_t width) noexcept:
    cdef Py_ssize_t column
    for column in range(width):
        if values[column] > bounds[column]:
            return False
    return True


cdef class Order:
    """The interface of ``IndexedOrder`` and ``RankedOrder``. Between two calls of ``rewind``, the filter may only become stricter."""

    cdef int update(self, Py_ssize_t job, bint is_member) except -1:
        """Add or remove a job, or note that its profile has changed."""
        raise NotImplementedError

    cdef int begin(self, int64_t now_ns) except -1:
        """Begin a decision."""
        return self.rewind()

    cdef int rewind(self) except -1:
        """Put back the jobs that were taken."""
        raise NotImplementedError

    cdef int list_all(self) except -1:
        """Make ``take`` return every member, from the front."""
        self.job_filter.reset(checks_quota=False, may_borrow=False)
        return self.rewind()

    cdef Py_ssize_t peek(self) except -2:
        """Return the first job that passes the filter and was not taken, or -1."""
        raise NotImplementedError

    cdef bint has_any(self) except -1:
        """Return whether ``peek`` would find a job. This does not advance past any job, so the filter may be relaxed afterwards."""
        return self.peek() >= 0

    cdef Py_ssize_t take(self) except -2:
        """Like ``peek``, but the job is not returned again until ``rewind``. It remains a member."""
        raise NotImplementedError


@cython.final
cdef class IndexedOrder(Order):
    """An order that is known in advance: a binary tree in which each node has the minimum rank and profile of the members below it.

    A search descends only where the minimum passes the filter and may beat the best job so far, so it skips most of a long queue.

    Args:
        job_filter: Rules out jobs that cannot start.
        rank_J: Each job's position in the order.
        leaves_J: The jobs, sorted by owner if there are quotas. The search is fastest if neighbours have similar profiles.
    """

    # The root is tree node 1, and node i has the children 2i and 2i + 1. ``node_J`` is the leaf of each job.
    cdef int64_t[:, ::1] minimum_TX  # by tree node: the minimum rank (INT64_MAX without members), followed by the minimum profile
    cdef const int32_t[::1] owner_T  # the owner of all jobs below a tree node, or -1 if they have several
    cdef const int64_t[::1] rank_J, node_J, leaves_J
    cdef Py_ssize_t first_leaf       # the number of the first leaf: the job count, rounded up to a power of two
    cdef uint8_t[::1] is_taken_J
    cdef int64_t[::1] taken          # the jobs that ``take`` has returned since the last ``rewind``
    cdef Py_ssize_t taken_count
    cdef Py_ssize_t best_node        # the best leaf that the current search has found, and its rank
    cdef int64_t best_rank

    def __init__(self, JobFilter job_filter not None, rank_J, leaves_J):
        count = len(rank_J)
        self.job_filter = job_filter
        self.rank_J = rank_J
        self.leaves_J = leaves_J
        self.first_leaf = 1 << (count - 1).bit_length()
        self.node_J = self.first_leaf + np.argsort(leaves_J)  # argsort inverts the permutation: job -> its index in ``leaves_J``
        self.minimum_TX = np.full((2 * self.first_leaf, 1 + job_filter.width), INT64_MAX)
        self.is_member_J, self.is_taken_J = np.zeros((2, count), np.uint8)
        self.taken = np.empty(count, np.int64)
        owner_T = np.full(2 * self.first_leaf, -1, np.int32)
        if job_filter.quota is not None:
            owner_T[self.node_J] = job_filter.quota.owner_J
            # Fill the tree level by level, from the bottom up. ``start`` is the first node of a level.
            for start in self.first_leaf >> np.arange(1, self.first_leaf.bit_length()):
                children = owner_T[2 * start : 4 * start]
                left = children[0::2]
                right = children[1::2]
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
                self.set_leaf(job, is_shown=True)
        return 0

    cdef Py_ssize_t peek(self) except -2:
        self.best_rank = INT64_MAX
        self.search(1)  # from the root
        return -1 if self.best_rank == INT64_MAX else self.leaves_J[self.best_node - self.first_leaf]

    cdef Py_ssize_t take(self) except -2:
        cdef Py_ssize_t job = self.peek()
        if job >= 0:
            self.is_taken_J[job] = True
            self.taken[self.taken_count] = job
            self.taken_count += 1
            self.set_leaf(job, is_shown=False)
        return job

    cdef void search(self, Py_ssize_t node) noexcept:
        """Find the lowest rank below a tree node that passes the filter, and store it in ``best_rank`` and ``best_node``."""
        cdef const int64_t *minimum = &self.minimum_TX[node, 0]
        cdef int64_t min_rank = minimum[0]
        cdef const int64_t *min_profile = minimum + 1
        if min_rank >= self.best_rank or not self.job_filter.passes(min_profile, self.owner_T[node]):
            return
        if node >= self.first_leaf:
            self.best_rank = min_rank
            self.best_node = node
            return
        # Search the child with the lower rank first, since its result often rules out the other child.
        cdef Py_ssize_t left = 2 * node, right = 2 * node + 1
        if self.minimum_TX[left, 0] == min_rank:
            self.search(left)
            self.search(right)
        else:
            self.search(right)
            self.search(left)

    cdef void set_leaf(self, Py_ssize_t job, bint is_shown) noexcept:
        """Show a job to searches or hide it, and update the minima of its ancestors."""
        cdef Py_ssize_t column, node = self.node_J[job], width = self.minimum_TX.shape[1]
        cdef int64_t minimum
        cdef bint has_changed = True
        if is_shown:
            self.minimum_TX[node, 0] = self.rank_J[job]
            self.job_filter.write_profile(job, &self.minimum_TX[node, 0] + 1)
        else:
            for column in range(width):
                self.minimum_TX[node, column] = INT64_MAX
        while node > 1 and has_changed:
            node //= 2
            has_changed = False
            for column in range(width):
                minimum = min(self.minimum_TX[2 * node, column], self.minimum_TX[2 * node + 1, column])
                has_changed |= minimum != self.minimum_TX[node, column]
                self.minimum_TX[node, column] = minimum


@cython.final
cdef class RankedOrder(Order):
    """An order that is recomputed for each decision.

    ``keys(jobs, now_ns)`` receives the members in order of arrival, and returns a float sort key for each, which must not be NaN.

    The sort starts from the order of the last decision, which is usually almost right.
    """

    cdef object keys, members_array
    cdef int64_t[::1] members       # a typed view of ``members_array``, sorted by job index
    cdef Py_ssize_t member_count
    cdef int64_t[:, ::1] ranked_Q2  # sorted rows of (sort key, job), which are also accessed as ``Item`` structs of (key, value)
    cdef Py_ssize_t ranked_count
    cdef Py_ssize_t cursor          # the jobs before this index were taken, or have failed the filter
    cdef int64_t[::1] key_J         # each member's sort key, converted by ``sortable``
    cdef uint8_t[::1] is_ranked_J   # whether the job is in ``ranked_Q2``
    cdef int64_t[::1] profile       # scratch space for one job's profile

    def __init__(self, JobFilter job_filter not None, keys):
        count = job_filter.size_JX.shape[0]
        self.job_filter = job_filter
        self.keys = keys
        self.is_member_J, self.is_ranked_J = np.zeros((2, count), np.uint8)
        self.members = self.members_array = np.empty(count + 1, np.int64)
        self.ranked_Q2 = np.empty((count + 1, 2), np.int64)
        self.key_J = np.empty(count, np.int64)
        self.profile = np.zeros(job_filter.width + 1, np.int64)

    cdef int update(self, Py_ssize_t job, bint is_member) except -1:
        if is_member == self.is_member_J[job]:
            return 0
        # Keep ``members`` sorted by job index. Search from the end, where new jobs belong.
        cdef int64_t *members = &self.members[0]
        cdef Py_ssize_t position = self.member_count
        while position and members[position - 1] >= job:
            position -= 1
        if is_member:
            memmove(&members[position + 1], &members[position], (self.member_count - position) * sizeof(int64_t))
            members[position] = job
        else:
            memmove(&members[position], &members[position + 1], (self.member_count - position - 1) * sizeof(int64_t))
        self.is_member_J[job] = is_member
        self.member_count += 1 if is_member else -1
        return 0

    cdef int begin(self, int64_t now_ns) except -1:
        cdef const double[::1] key_Q = self.keys(self.members_array[: self.member_count].copy(), now_ns)
        cdef Item *ranked = <Item *> &self.ranked_Q2[0, 0]
        cdef Py_ssize_t position, job, count = 0
        for position in range(self.member_count):
            self.key_J[self.members[position]] = sortable(key_Q[position])
        # Keep the jobs of the last decision that are still members, in their old order but with their new keys.
        for position in range(self.ranked_count):
            job = ranked[position].value
            self.is_ranked_J[job] = self.is_member_J[job]
            if self.is_member_J[job]:
                ranked[count] = Item(self.key_J[job], job)
                count += 1
        # Append the new members.
        for position in range(self.member_count):
            job = self.members[position]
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
        if job >= 0:
            self.cursor += 1
        return job

    cdef Py_ssize_t next_passing(self) noexcept:
        """Return the position of the first member from ``cursor`` on that passes the filter, or ``ranked_count``."""
        cdef Py_ssize_t position, job
        cdef bint passes_all = not self.job_filter.checks_resources and self.job_filter.quota is None
        for position in range(self.cursor, self.ranked_count):
            job = self.ranked_Q2[position, 1]
            if self.is_member_J[job] and (passes_all or self.passes(job)):
                return position
        return self.ranked_count

    cdef bint passes(self, Py_ssize_t job) noexcept:
        self.job_filter.write_profile(job, &self.profile[0])
        cdef Py_ssize_t owner = -1 if self.job_filter.quota is None else self.job_filter.quota.owner_J[job]
        return self.job_filter.passes(&self.profile[0], owner)


cdef void sort(Item *items, Py_ssize_t count) noexcept:
    """Insertion sort, until it has moved so many items that a general sort is faster."""
    cdef Py_ssize_t position, target, moves_left = MOVES_PER_ITEM * count
    cdef Item item
    for position in range(1, count):
        item = items[position]
        target = position
        while target and precedes(item, items[target - 1]):
            items[target] = items[target - 1]
            target -= 1
        items[target] = item
        moves_left -= position - target
        if moves_left < 0:
            qsort(items, count, sizeof(Item), compare_items)
            return


cdef int compare_items(const void *first, const void *second) noexcept nogil:
    return -1 if precedes((<const Item *> first)[0], (<const Item *> second)[0]) else 1


cdef inline int64_t sortable(double key) noexcept:
    """Return an integer that sorts in the same order as the float ``key``."""
    cdef int64_t bits
    memcpy(&bits, &key, sizeof(double))
    # The bits of a non-negative double sort like its value. A negative double is a sign bit plus its magnitude, so negate the magnitude.
    return bits if bits >= 0 else -(bits & INT64_MAX)
