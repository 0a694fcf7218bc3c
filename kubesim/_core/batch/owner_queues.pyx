"""``OwnerQueues``: the waiting jobs of each owner, which tell whether a new fair share changes the order of a batch queue.

That order is by priority, by the share of the job's owner, and by arrival. A job's *rank* is its position by priority and arrival alone,
and a *level* is the ranks of one priority. The *members* are the jobs that wait.

An owner whose share passes another's need not change the order. For example, if both have the share 0, and the other's only job has arrived
first, then that job is ahead both before and after.

Array suffixes: J jobs, O owners, K ranks.
"""

cimport cython
from cpython.mem cimport PyMem_Free

from kubesim._core.batch.bit_set cimport allocate_bits, next_member, set_member
from kubesim._core.batch.indexed_order cimport NO_RANK

import numpy as np


@cython.final
cdef class OwnerQueues:
    """The members, by owner."""

    def __init__(self, owner_J, rank_J, priority_J, Py_ssize_t owner_count):
        cdef Py_ssize_t count = len(owner_J)
        self.owner_J = owner_J
        jobs_by_slot = np.argsort(owner_J * count + rank_J)
        self.ranks = rank_J[jobs_by_slot]
        slot_J = np.empty(count, np.int64)
        slot_J[jobs_by_slot] = np.arange(count)
        self.slot_J = slot_J
        self.first_slot_O = owner_J[jobs_by_slot].searchsorted(np.arange(owner_count + 1))
        level_K = np.empty(count, np.int64)  # ascending
        level_K[rank_J] = -priority_J
        starts = np.flatnonzero(np.diff(level_K, prepend=level_K[0] - 1))
        lengths = np.diff(starts, append=count)
        self.level_start_K = starts.repeat(lengths)
        self.level_end_K = (starts + lengths).repeat(lengths)
        allocate_bits(&self.members, count)
        self.member_count_O, self.waiting, self.position_O = np.zeros((3, owner_count), np.int32)

    def __dealloc__(self):
        PyMem_Free(self.members.words)

    cpdef void add(self, Py_ssize_t job) noexcept:
        cdef Py_ssize_t owner = self.owner_J[job]
        set_member(&self.members, self.slot_J[job], True)
        self.member_count_O[owner] += 1
        if self.member_count_O[owner] == 1:
            self.waiting[self.waiting_count] = owner
            self.position_O[owner] = self.waiting_count
            self.waiting_count += 1

    cpdef void remove(self, Py_ssize_t job) noexcept:
        cdef Py_ssize_t last, owner = self.owner_J[job]
        set_member(&self.members, self.slot_J[job], False)
        self.member_count_O[owner] -= 1
        if not self.member_count_O[owner]:  # fill its place with the last waiting owner
            self.waiting_count -= 1
            last = self.waiting[self.waiting_count]
            self.waiting[self.position_O[owner]] = last
            self.position_O[last] = self.position_O[owner]

    cpdef bint swaps_jobs(self, Py_ssize_t owner, Py_ssize_t other, int tie) noexcept:
        """Return whether a member of ``other`` overtakes one of ``owner``, whose share rises from at most the other's to at least that."""
        cdef int64_t level_end, their_first, our_first = next_rank(self, owner, 0)
        while our_first != NO_RANK:
            level_end = self.level_end_K[our_first]
            # In a tie the ranks decide. So if a tie ends, the other's earlier jobs were ahead already.
            their_first = next_rank(self, other, our_first if tie == TIED_BEFORE else self.level_start_K[our_first])
            # If a tie begins, only our later jobs fall behind.
            if their_first < level_end and (tie != TIED_AFTER or next_rank(self, owner, their_first) < level_end):
                return True
            our_first = next_rank(self, owner, level_end)
        return False


cdef int64_t next_rank(OwnerQueues self, Py_ssize_t owner, int64_t rank_min) noexcept:
    """Return the lowest rank of an owner's members that is at least ``rank_min``, or NO_RANK."""
    cdef Py_ssize_t middle, low = self.first_slot_O[owner], high = self.first_slot_O[owner + 1]
    while low < high:
        middle = (low + high) // 2
        if self.ranks[middle] < rank_min:
            low = middle + 1
        else:
            high = middle
    cdef Py_ssize_t slot = next_member(&self.members, low)
    return self.ranks[slot] if 0 <= slot < self.first_slot_O[owner + 1] else NO_RANK
