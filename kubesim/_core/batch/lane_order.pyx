"""``LaneOrder``: the order of a batch queue that cannot know its jobs in advance, because they are submitted during the run.

The order is by priority, by the fair shares of the owners if there are any, by a fixed time such as the duration, and by arrival.

A *lane* has the members with one owner, partition and class of size. A new share changes nothing within a lane, so each is a search tree,
a treap. Each subtree has the minimum of its jobs' *profiles* (job_filter.pyx), by which the filter rules them out together. The next job is
the best of those that the lanes offer. With shares, each priority has its own lanes, since a share counts only between equal priorities.

Array suffixes: J jobs, O owners, X columns of a profile, Q members.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.stdint cimport int32_t, int64_t, uint8_t, uint64_t
from libc.stdlib cimport qsort
from libc.string cimport memcpy

from kubesim._core.batch.job_filter cimport PASSES, SEVERAL, JobFilter, passes_all
from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.memory cimport reallocate, zeroed
from kubesim._core.batch.node_resources cimport partition_of
from kubesim._core.batch.order cimport Order
from kubesim._core.batch.shares cimport FairShares
from kubesim._core.batch.summaries cimport POD_COUNT, REQUESTS

import numpy as np

cdef extern from *:
    int leading_zeros "__builtin_clzll"(unsigned long long) noexcept nogil

cdef enum:
    NO_JOB = -1


cdef struct Key:  # the higher priority goes first, and then the lower value of each other field in turn
    int64_t priority
    float used_share, held_share
    double seconds
    int64_t job


cdef struct Member:  # a job in the tree of its lane
    int64_t priority
    double seconds
    int32_t left, right
    int32_t lane


cdef struct Lane:
    int64_t priority          # of all its members if there are shares, and otherwise 0
    int32_t owner, partition  # SEVERAL if they do not matter
    int32_t root
    int32_t position    # in ``filled_lanes``
    int32_t cursor      # the jobs before this one are passed, or have failed the filter; NO_JOB if all have
    int64_t scan        # the value of ``LaneOrder.scan`` for which that holds


@cython.final
cdef class LaneOrder(Order):
    """The waiting jobs, which are its *members*. A job may join only between two decisions.

    Args:
        job_filter: Rules out jobs that cannot start.
        jobs: Has the priorities and the times.
        measure: The time that ``Jobs.mean_seconds`` is to measure, which must not change.
        shares: The shares of the owners, or None.
    """

    cdef Jobs jobs
    cdef int measure
    cdef FairShares shares
    cdef Member *member_J
    cdef int64_t *minimum_JX     # of the subtree under each member
    cdef Py_ssize_t member_count
    cdef dict lane_numbers       # the index in ``lanes``, by priority, owner, partition and class of size
    cdef Lane *lanes
    cdef int32_t *filled_lanes   # those that have members
    cdef Py_ssize_t filled_count
    cdef int64_t scan            # grows whenever the cursors become invalid
    cdef Key last_key            # that of the last job that was taken since ``rewind``, at that moment
    cdef Py_ssize_t last_owner   # its owner

    def __init__(self, JobFilter job_filter not None, Jobs jobs not None, int measure, FairShares shares):
        cdef Py_ssize_t count = job_filter.size_JX.shape[0]
        self.job_filter = job_filter
        self.jobs = jobs
        self.measure = measure
        self.shares = shares
        self.is_member_J = np.zeros(count, np.uint8)
        self.member_J = <Member *> zeroed(count * sizeof(Member))
        self.minimum_JX = <int64_t *> zeroed(count * job_filter.width * sizeof(int64_t))
        self.lane_numbers = {}
        self.lanes = <Lane *> zeroed(count * sizeof(Lane))
        self.filled_lanes = <int32_t *> zeroed(count * sizeof(int32_t))
        self.rewind()

    def __dealloc__(self):
        PyMem_Free(self.member_J)
        PyMem_Free(self.minimum_JX)
        PyMem_Free(self.lanes)
        PyMem_Free(self.filled_lanes)

    cdef int update(self, Py_ssize_t job, bint is_member) except -1:
        if self.is_member_J[job] and is_member and self.job_filter.quota is None and is_within_minimum(self, job):
            return 0
        if self.is_member_J[job]:
            leave(self, job)
        elif is_member:
            self.member_J[job].priority = self.jobs.priority_J[job]
            self.member_J[job].seconds = self.jobs.mean_seconds(job, self.measure)
            self.member_J[job].lane = lane_of(self, job)
            self.has_joined = self.shares is not None
        if is_member:
            join(self, job)
        self.is_member_J[job] = is_member
        return 0

    cdef int begin(self, int64_t now_ns) except -1:
        cdef float old_share = 0
        if self.shares is not None:
            self.shares.advance(now_ns)
            while self.shares.update_held_share(&old_share) >= 0:  # each call updates one owner
                pass
        self.has_joined = False
        return self.rewind()

    cdef bint rank_again(self, int64_t now_ns) except -1:
        cdef float old_share = 0
        cdef Py_ssize_t owner
        cdef bint has_changed = self.has_joined or self.shares.have_nodes_changed
        while not has_changed and (owner := self.shares.update_held_share(&old_share)) >= 0:
            has_changed = swaps_jobs(self, owner, old_share)
        if has_changed:
            self.begin(now_ns)
        return has_changed

    cdef int rewind(self) except -1:
        self.scan += 1
        self.last_key.job = NO_JOB
        return 0

    cdef Py_ssize_t peek(self) except -2:
        cdef Key key, best = Key(0, 0, 0, 0, NO_JOB)
        cdef Py_ssize_t position
        cdef Lane *lane
        if self.job_filter.quota is not None:  # a job that has failed may pass once it is the first of its owner
            self.scan += 1
        for position in range(self.filled_count):
            lane = &self.lanes[self.filled_lanes[position]]
            if lane.scan != self.scan:
                lane.scan = self.scan
                lane.cursor = first_of(self, lane)
            if lane.cursor == NO_JOB:
                continue
            key = key_of(self, lane, lane.cursor)
            if best.job != NO_JOB and compare_keys(&key, &best) > 0:
                continue
            lane.cursor = first_passing(self, lane, lane.root)
            if lane.cursor != NO_JOB:
                key = key_of(self, lane, lane.cursor)
                if best.job == NO_JOB or compare_keys(&key, &best) < 0:
                    best = key
        return best.job

    cdef Py_ssize_t take(self) except -2:
        cdef Py_ssize_t job = self.peek()
        if job != NO_JOB:
            self.last_key = key_of(self, &self.lanes[self.member_J[job].lane], job)
            self.last_owner = self.lanes[self.member_J[job].lane].owner
        return job

    def members_Q(self):
        cdef Py_ssize_t position
        cdef Lane *lane
        cdef int64_t[::1] job_Q = np.empty(self.member_count, np.int64)
        cdef Key *key_Q = <Key *> reallocate(NULL, (self.member_count + 1) * sizeof(Key))
        cdef Key *end = key_Q
        for position in range(self.filled_count):
            lane = &self.lanes[self.filled_lanes[position]]
            end = write_keys(self, lane, lane.root, end)
        qsort(key_Q, self.member_count, sizeof(Key), compare_keys)
        for position in range(self.member_count):
            job_Q[position] = key_Q[position].job
        PyMem_Free(key_Q)
        return np.asarray(job_Q)


# ---- keys ------------------------------------------------------------------------------------------------------------------------

cdef inline Key key_of(LaneOrder self, const Lane *lane, Py_ssize_t job) noexcept:
    cdef Key key = Key(self.member_J[job].priority, 0, 0, self.member_J[job].seconds, job)
    if self.shares is not None:
        key.used_share = self.shares.used_share(lane.owner) if self.shares.counts_usage else 0
        key.held_share = self.shares.accounts[lane.owner].held_share
    return key


cdef inline int compare_keys(const void *first, const void *second) noexcept nogil:
    cdef const Key *one = <const Key *> first
    cdef const Key *other = <const Key *> second
    if one.priority != other.priority:
        return -1 if one.priority > other.priority else 1
    if one.used_share != other.used_share:
        return -1 if one.used_share < other.used_share else 1
    if one.held_share != other.held_share:
        return -1 if one.held_share < other.held_share else 1
    if one.seconds != other.seconds:
        return -1 if one.seconds < other.seconds else 1
    return -1 if one.job < other.job else 1


cdef inline bint is_passed(LaneOrder self, const Lane *lane, Py_ssize_t job) noexcept:
    """Return whether a job is the last one taken, or precedes it. The owner of that one may have a new share by now."""
    if self.last_key.job == NO_JOB:
        return False
    cdef Key key = key_of(self, lane, job)
    if lane.owner == self.last_owner:
        key.held_share = self.last_key.held_share
    return job == self.last_key.job or compare_keys(&key, &self.last_key) < 0


cdef Key *write_keys(LaneOrder self, const Lane *lane, Py_ssize_t job, Key *keys) noexcept:
    """Write the keys of a subtree, and return the address after the last."""
    if job == NO_JOB:
        return keys
    keys = write_keys(self, lane, self.member_J[job].left, keys)
    keys[0] = key_of(self, lane, job)
    return write_keys(self, lane, self.member_J[job].right, keys + 1)


cdef bint swaps_jobs(LaneOrder self, Py_ssize_t owner, float old_share) noexcept:
    """Return whether an owner's new share has changed the order of two members. Comparing the ends of their lanes is enough."""
    cdef int32_t number, other_number
    cdef Lane *lane
    cdef Lane *other
    for number in self.filled_lanes[: self.filled_count]:
        lane = &self.lanes[number]
        if lane.owner != owner:
            continue
        for other_number in self.filled_lanes[: self.filled_count]:
            other = &self.lanes[other_number]
            if other.owner != owner and other.priority == lane.priority:
                if is_swapped(self, lane, first_of(self, lane), old_share, other, last_of(self, other)):
                    return True
                if is_swapped(self, lane, last_of(self, lane), old_share, other, first_of(self, other)):
                    return True
    return False


cdef inline bint is_swapped(LaneOrder self, Lane *lane, Py_ssize_t job, float old_share, Lane *other, Py_ssize_t other_job) noexcept:
    cdef Key their_key = key_of(self, other, other_job)
    cdef Key new_key = key_of(self, lane, job)
    cdef Key old_key = new_key
    old_key.held_share = old_share
    return compare_keys(&old_key, &their_key) != compare_keys(&new_key, &their_key)


# ---- lanes -----------------------------------------------------------------------------------------------------------------------

cdef Py_ssize_t lane_of(LaneOrder self, Py_ssize_t job) except -1:
    cdef Lane lane = Lane(priority=0, owner=SEVERAL, partition=SEVERAL, root=NO_JOB, position=0, cursor=NO_JOB, scan=0)
    cdef const int64_t *size_X
    cdef uint64_t total_cpu
    cdef int size_class = 0
    if self.shares is not None:
        lane.priority = self.jobs.priority_J[job]
        lane.owner = self.shares.holdings.owner_J[job]
    elif self.job_filter.quota is not None:
        lane.owner = self.job_filter.quota.owner_J[job]
    if self.job_filter.size_width:  # the minimum of similar jobs rules out more of them
        size_X = self.job_filter.profile_of(job)
        total_cpu = <uint64_t> size_X[<int> POD_COUNT] * size_X[<int> REQUESTS]
        size_class = leading_zeros(total_cpu | 1)  # one class for each power of two
        lane.partition = partition_of(self.job_filter.resources, job)
    cdef Py_ssize_t count = len(self.lane_numbers)
    cdef Py_ssize_t number = self.lane_numbers.setdefault((lane.priority, lane.owner, lane.partition, size_class), count)
    if number == count:
        self.lanes[number] = lane
    return number


cdef void join(LaneOrder self, Py_ssize_t job) noexcept:
    cdef Lane *lane = &self.lanes[self.member_J[job].lane]
    if lane.root == NO_JOB:
        lane.position = self.filled_count
        self.filled_lanes[self.filled_count] = self.member_J[job].lane
        self.filled_count += 1
    self.member_J[job].left = NO_JOB
    self.member_J[job].right = NO_JOB
    set_minimum(self, job)
    lane.root = insert(self, lane.root, job)
    self.member_count += 1


cdef void leave(LaneOrder self, Py_ssize_t job) noexcept:
    cdef Lane *lane = &self.lanes[self.member_J[job].lane]
    lane.root = remove(self, lane.root, job)
    self.member_count -= 1
    if lane.root == NO_JOB:  # fill its place with the last lane
        self.filled_count -= 1
        self.filled_lanes[lane.position] = self.filled_lanes[self.filled_count]
        self.lanes[self.filled_lanes[lane.position]].position = lane.position


# ---- the tree of a lane. The functions that change a subtree return its new root ------------------------------------------------

cdef inline bint is_earlier(LaneOrder self, Py_ssize_t job, Py_ssize_t other) noexcept:
    if self.member_J[job].priority != self.member_J[other].priority:
        return self.member_J[job].priority > self.member_J[other].priority
    if self.member_J[job].seconds != self.member_J[other].seconds:
        return self.member_J[job].seconds < self.member_J[other].seconds
    return job < other


@cython.overflowcheck(False)
cdef inline uint64_t height_of(uint64_t job) noexcept:
    """Return a number that looks random. A job is above all those with lower numbers, which keeps the tree balanced."""
    cdef uint64_t mixed = (job + 1) * 0x9E3779B97F4A7C15ULL
    return (mixed ^ mixed >> 32) * 0xD6E8FEB86659FD93ULL


cdef inline Py_ssize_t first_of(LaneOrder self, const Lane *lane) noexcept:
    cdef Py_ssize_t job = lane.root
    while self.member_J[job].left != NO_JOB:
        job = self.member_J[job].left
    return job


cdef inline Py_ssize_t last_of(LaneOrder self, const Lane *lane) noexcept:
    cdef Py_ssize_t job = lane.root
    while self.member_J[job].right != NO_JOB:
        job = self.member_J[job].right
    return job


cdef Py_ssize_t first_passing(LaneOrder self, const Lane *lane, Py_ssize_t job) except -2:
    """Return the first job of a subtree from the lane's cursor on that is not passed, and passes the filter; or NO_JOB."""
    cdef bint is_filtered = not passes_all(self.job_filter)
    cdef Py_ssize_t found, owner = SEVERAL if self.job_filter.quota is None else lane.owner
    while job != NO_JOB:
        if is_earlier(self, job, lane.cursor) or is_passed(self, lane, job):
            job = self.member_J[job].right
            continue
        if is_filtered and self.job_filter.judge(minimum_of(self, job), owner, lane.partition) != PASSES:
            return NO_JOB
        found = NO_JOB if job == lane.cursor else first_passing(self, lane, self.member_J[job].left)
        if found != NO_JOB:
            return found
        if not is_filtered or self.job_filter.judge_job(job) == PASSES:
            return job
        job = self.member_J[job].right
    return NO_JOB


cdef Py_ssize_t insert(LaneOrder self, Py_ssize_t root, Py_ssize_t job) noexcept:
    if root == NO_JOB:
        return job
    cdef Member *top = &self.member_J[root]
    cdef bint goes_left = is_earlier(self, job, root)
    cdef int32_t *link = &top.left if goes_left else &top.right
    link[0] = insert(self, link[0], job)
    if link[0] != job or height_of(job) < height_of(root):
        lower_minimum(self, root, link[0])
        return root
    # Rotate the new job above the root.
    cdef int32_t *inner_link = &self.member_J[job].right if goes_left else &self.member_J[job].left
    link[0] = inner_link[0]
    inner_link[0] = root
    set_minimum(self, root)
    set_minimum(self, job)
    return job


cdef Py_ssize_t remove(LaneOrder self, Py_ssize_t root, Py_ssize_t job) noexcept:
    cdef Member *top = &self.member_J[root]
    if root == job:
        return merge(self, top.left, top.right)
    cdef int32_t *link = &top.left if is_earlier(self, job, root) else &top.right
    link[0] = remove(self, link[0], job)
    set_minimum(self, root)
    return root


cdef Py_ssize_t merge(LaneOrder self, Py_ssize_t earlier, Py_ssize_t later) noexcept:
    if earlier == NO_JOB or later == NO_JOB:
        return later if earlier == NO_JOB else earlier
    if height_of(earlier) > height_of(later):
        self.member_J[earlier].right = merge(self, self.member_J[earlier].right, later)
        set_minimum(self, earlier)
        return earlier
    self.member_J[later].left = merge(self, earlier, self.member_J[later].left)
    set_minimum(self, later)
    return later


cdef inline int64_t *minimum_of(LaneOrder self, Py_ssize_t job) noexcept:
    return self.minimum_JX + job * self.job_filter.width


cdef inline void set_minimum(LaneOrder self, Py_ssize_t job) noexcept:
    if self.job_filter.width:
        memcpy(minimum_of(self, job), self.job_filter.profile_of(job), self.job_filter.width * sizeof(int64_t))
        lower_minimum(self, job, self.member_J[job].left)
        lower_minimum(self, job, self.member_J[job].right)


cdef inline void lower_minimum(LaneOrder self, Py_ssize_t job, Py_ssize_t child) noexcept:
    cdef int64_t *minimum_X = minimum_of(self, job)
    cdef Py_ssize_t column
    for column in range(0 if child == NO_JOB else self.job_filter.width):
        minimum_X[column] = min(minimum_X[column], minimum_of(self, child)[column])


cdef inline bint is_within_minimum(LaneOrder self, Py_ssize_t job) noexcept:
    """Return whether the minimum of a member's subtree still covers its profile, which may have become smaller."""
    cdef const int64_t *profile_X = self.job_filter.profile_of(job)
    cdef Py_ssize_t column
    for column in range(self.job_filter.width):
        if profile_X[column] < minimum_of(self, job)[column]:
            return False
    return True
