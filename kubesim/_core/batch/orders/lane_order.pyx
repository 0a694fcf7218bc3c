"""``LaneOrder``: the order of a batch queue that sorts by fair shares, or whose jobs are submitted during the run.

The order is by priority, by the fair shares of the owners if there are any, by a fixed time such as the duration, and by arrival.
It searches a tree of similar jobs as an ``IndexedOrder`` does, whose file explains how. But its tree has only the *members*, the jobs that
wait now, and grows and shrinks with them (lane_tree.pxi). So it need not know the jobs in advance.

A *lane* is a subtree with similar jobs of one owner. When that owner's share changes, the order within the lane stays the same. The
subtrees above the lanes have lower bounds for the shares of their owners (lane_shares.pxi).

``take`` hides a member from later searches until ``rewind``. Searches see only the visible members.

Array suffixes: J jobs, O owners, T subtrees, X columns of a profile (job_filter.pyx), Q members.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.float cimport FLT_EPSILON, FLT_MAX, FLT_MIN
from libc.math cimport INFINITY
from libc.stdint cimport INT32_MAX, INT32_MIN, int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport qsort
from libc.string cimport memcpy, memset

from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.memory cimport reallocate, zeroed
from kubesim._core.batch.nodes.node_resources cimport partition_of
from kubesim._core.batch.nodes.partitions cimport Partitions
from kubesim._core.batch.nodes.summaries cimport POD_COUNT
from kubesim._core.batch.orders.job_filter cimport PASSES, SEVERAL, TOO_LARGE, JobFilter, passes_all
from kubesim._core.batch.orders.order cimport Order
from kubesim._core.batch.orders.ranking cimport Ranked, precedes
from kubesim._core.batch.orders.share_keys cimport Key, compare_keys, deflation_of, key_precedes, merge_bounds
from kubesim._core.batch.orders.shares cimport Account, FairShares
from kubesim._core.replay.buffers cimport memory_of
from kubesim._core.replay.steps cimport Fifo, is_empty, pop, push

import numpy as np

cdef enum:
    NO_JOB = 0x7FFFFFFF  # later than every job
    NO_SUBTREE = 0


cdef struct Subtree:
    Ranked first              # the first of its visible members, whatever the shares; or ``NO_MEMBER``
    int64_t too_large_at      # ``partitions.version`` when a search last found all its visible members too large, or 0
    int32_t bit               # the first bit in which its members' sort codes (lane_tree.pxi) differ; LEAF for a single member
    int32_t parent            # in an unused subtree, this links to the next unused one
    int32_t children[2]       # by the value of that bit
    int32_t owner, partition  # the one that all its members share, or SEVERAL
    int32_t earliest, latest  # within a lane, the lowest and the highest index of its members

    # Only with shares:
    int32_t previous_lane, next_lane  # of a lane, the neighbours in its owner's list


cdef Ranked NO_MEMBER = Ranked(INFINITY, INT32_MIN, NO_JOB)

include "lane_tree.pxi"
include "lane_shares.pxi"


@cython.final
cdef class LaneOrder(Order):
    """The waiting jobs.

    Args:
        job_filter: Rules out jobs that cannot start.
        jobs: Has the priorities and the times.
        measure: The time that ``Jobs.mean_seconds`` is to measure, which must not change. With shares it must be NOTHING.
        shares: The shares of the owners, or None.
    """

    cdef Jobs jobs
    cdef int measure
    cdef Partitions partitions   # None if the filter has no sizes

    cdef object memory           # the numpy array that owns the memory of ``records``
    cdef char *records           # each subtree, followed by the minimum profile of its members
    cdef Py_ssize_t record_bytes
    cdef int32_t root
    cdef int32_t last_index      # the highest index that a subtree has had so far
    cdef int32_t first_unused    # the head of the list of released subtrees; NO_SUBTREE if it is empty
    cdef int32_t *leaf_J         # NO_SUBTREE unless the job is in the tree
    cdef Py_ssize_t leaf_count

    cdef Fifo hidden_jobs        # since the last ``rewind``; they need not be members
    cdef uint8_t *is_hidden_J
    cdef Py_ssize_t last_job     # the last that was taken since ``rewind``, or -1. Only the next search hides it
    cdef Ranked best             # the best job so far in the current search that passes the filter

    # Only with shares:
    cdef FairShares shares
    cdef Key *bound_T            # above the lanes, a key that none of a subtree's visible members precedes
    cdef Fifo joined_jobs        # the members that enter the tree with the next ranking
    cdef int32_t *first_lane_O
    cdef int32_t *waiting        # the owners that have a lane, in no order
    cdef int32_t *position_O     # the index of each in that array
    cdef Py_ssize_t waiting_count
    cdef double deflation        # turns an inflated share (shares.pyx) into a little less than the present one
    cdef Key best_key            # the key of the best job so far. With shares, ``best`` is only the best within one lane
    cdef Key last_key            # that of ``last_job`` when it was taken

    def __init__(self, JobFilter job_filter not None, Jobs jobs not None, int measure, FairShares shares):
        cdef Py_ssize_t count = job_filter.size_JX.shape[0]
        self.job_filter = job_filter
        self.jobs = jobs
        self.measure = measure
        self.partitions = job_filter.resources.partitions if job_filter.size_width else None
        self.is_member_J = np.zeros(count, np.uint8)
        self.leaf_J = <int32_t *> zeroed(count * sizeof(int32_t))
        self.hidden_jobs = Fifo()
        self.is_hidden_J = <uint8_t *> zeroed(count)
        self.last_job = -1
        self.shares = shares
        allocate_subtrees(self, count)
        if shares is not None:
            self.joined_jobs = Fifo()
            self.first_lane_O = <int32_t *> zeroed(shares.owner_count * sizeof(int32_t))
            self.waiting = <int32_t *> zeroed(shares.owner_count * sizeof(int32_t))
            self.position_O = <int32_t *> zeroed(shares.owner_count * sizeof(int32_t))

    def __dealloc__(self):
        PyMem_Free(self.bound_T)
        PyMem_Free(self.leaf_J)
        PyMem_Free(self.is_hidden_J)
        PyMem_Free(self.first_lane_O)
        PyMem_Free(self.waiting)
        PyMem_Free(self.position_O)

    cdef inline Subtree *at(self, Py_ssize_t index) noexcept:
        return <Subtree *> (self.records + index * self.record_bytes)

    cdef int update(self, Py_ssize_t job, bint is_member) except -1:
        cdef bint joins = is_member and not self.is_member_J[job]
        self.is_member_J[job] = is_member
        if self.leaf_J[job] and is_member:
            read_profile(self, job)
        elif self.leaf_J[job]:
            remove(self, job)
        elif joins and self.shares is None:
            insert(self, job)
        elif joins:
            push(self.joined_jobs, job)
        return 0

    cdef int begin(self, int64_t now_ns) except -1:
        self.rewind()
        if self.shares is None:
            return 0
        if self.shares.advance(now_ns) and self.root:
            forget_bounds(self, self.root)
        self.deflation = deflation_of(self.shares.inflation)
        update_held_shares(self, detects_reordering=False)
        return insert_joined_jobs(self)

    cdef bint rank_again(self, int64_t now_ns) except -1:
        cdef bint has_usage_changed = self.shares.counts_usage and now_ns != self.shares.now_ns  # only with a latency
        if (has_usage_changed and self.waiting_count > 1) or self.shares.have_nodes_changed:  # usage orders only the owners
            self.begin(now_ns)
            return True
        if not update_held_shares(self, detects_reordering=True):
            return False
        self.rewind()
        return True

    cdef int rewind(self) except -1:
        cdef Py_ssize_t job
        self.last_job = -1
        while not is_empty(self.hidden_jobs):
            job = pop(self.hidden_jobs)
            self.is_hidden_J[job] = False
            if self.leaf_J[job]:
                show(self, job)
        return 0

    cdef Py_ssize_t peek(self) except -2:
        if self.shares is not None:
            return peek_by_shares(self)
        if self.last_job >= 0:
            hide(self, self.last_job)
        self.best = NO_MEMBER
        if self.root and passes_all(self.job_filter):
            self.best = self.at(self.root).first
        elif self.root:
            search(self, self.root)
        return -1 if self.best.job == NO_JOB else self.best.job

    cdef Py_ssize_t take(self) except -2:
        cdef Py_ssize_t job = self.peek()
        if job >= 0:
            self.last_job = job
            self.last_key = self.best_key
        return job

    def members_Q(self):
        cdef Py_ssize_t position
        cdef int64_t[::1] job_Q = np.empty(self.leaf_count, np.int64)
        cdef Key *key_Q = <Key *> reallocate(NULL, self.leaf_count * sizeof(Key))
        if self.root:
            write_keys(self, self.root, key_Q)
        qsort(key_Q, self.leaf_count, sizeof(Key), compare_keys)
        for position in range(self.leaf_count):
            job_Q[position] = key_Q[position].job
        PyMem_Free(key_Q)
        return np.asarray(job_Q)

    def would_swap(self, Py_ssize_t owner, Py_ssize_t other, bint was_tied, bint will_tie):
        """For tests: return whether a member of ``other`` overtakes one of ``owner`` if the share of ``owner`` rises past the other."""
        return swaps_owners(self, owner, other, Passing(was_tied, will_tie))


cdef inline Ranked as_ranked(LaneOrder self, Py_ssize_t job) noexcept:
    return Ranked(self.jobs.mean_seconds(job, self.measure), self.jobs.priority_J[job], job)


cdef Key *write_keys(LaneOrder self, Py_ssize_t index, Key *keys) noexcept:
    """Write a key for each member of a subtree, and return the address after the last. Without shares, ``used_share`` holds the time."""
    cdef const Subtree *subtree = self.at(index)
    if subtree.bit != LEAF:
        return write_keys(self, subtree.children[1], write_keys(self, subtree.children[0], keys))
    cdef Ranked item = as_ranked(self, subtree.earliest)
    keys[0] = Key(item.priority, item.key, 0, item.job) if self.shares is None else key_of(self, subtree.owner, item)
    return keys + 1


# ---- searching without regard to shares. The functions return whether all visible members of a subtree proved too large ----------

cdef inline bint search(LaneOrder self, Py_ssize_t index) except -1:
    """Lower ``best`` to the first job of a subtree that passes the filter."""
    cdef Subtree *subtree = self.at(index)
    if has_no_candidate(self, subtree):
        return True
    return precedes(&subtree.first, &self.best) and filter_and_search(self, index)


cdef bint filter_and_search(LaneOrder self, Py_ssize_t index) except -1:
    """Do the work of ``search`` for a subtree that it cannot skip. This is a call, while the tests that skip one are inlined."""
    cdef Subtree *subtree = self.at(index)
    prefetch_children(self, subtree)
    cdef int verdict = check_subtree(self, index)
    cdef bint are_all_too_large = search_within(self, subtree) if verdict == PASSES else verdict == TOO_LARGE
    if are_all_too_large:
        subtree.too_large_at = self.partitions.version
    return are_all_too_large


cdef inline bint search_within(LaneOrder self, const Subtree *subtree) except -1:
    """Search a subtree that passes the filter."""
    if subtree.bit == LEAF:
        self.best = subtree.first
        return False
    # Search the child with the first member first, since its result often rules out the other child.
    cdef bint side = self.at(subtree.children[1]).first.job == subtree.first.job
    cdef bint are_all_too_large = search(self, subtree.children[side])
    return search(self, subtree.children[not side]) and are_all_too_large


cdef inline bint has_no_candidate(LaneOrder self, const Subtree *subtree) noexcept:
    """Return whether a subtree has no visible member, or all were found too large and their partition has gained no room since."""
    if subtree.first.job == NO_JOB:
        return True
    if not self.job_filter.checks_resources or subtree.partition == SEVERAL:
        return False
    return subtree.too_large_at >= self.partitions.items[subtree.partition].gained_at


cdef inline int check_subtree(LaneOrder self, Py_ssize_t index) except -1:
    """Return the filter's verdict on a subtree's minimum profile."""
    cdef const Subtree *subtree = self.at(index)
    if subtree.bit == LEAF and self.job_filter.quota is not None:  # without quotas, a leaf's record has the job's present profile
        return self.job_filter.check_job(subtree.earliest)
    cdef Py_ssize_t owner = SEVERAL if self.job_filter.quota is None else subtree.owner
    return self.job_filter.check_profile(minimum_of(self, index), owner, subtree.partition)


cdef inline void prefetch_children(LaneOrder self, const Subtree *subtree) noexcept:
    """Begin to load the records that a search needs next, while the filter works."""
    cdef int side
    if subtree.bit != LEAF:
        for side in range(2):
            prefetch(self.at(subtree.children[side]))
            prefetch(minimum_of(self, subtree.children[side]))
