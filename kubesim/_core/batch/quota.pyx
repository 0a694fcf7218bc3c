"""Track how much of its resource quota each job owner has left, for the batch queue that is used when a job trace is replayed.

With ``borrowing``, an owner may exceed its quota by using what the others leave unused, as if all were in one of Kueue's cohorts.

The suffix of an array names its dimensions: J jobs, O owners, K limited resources.
"""

cimport cython

import numpy as np


@cython.final
cdef class Quota:
    """The quotas of all owners. While a job is charged to its owner, the requests of all its Pods count against that quota.

    ``left_OK`` is each owner's unused quota, which is negative while the owner borrows, and ``total_left_K`` is the cohort's.
    All arrays are contiguous int64.

    Args:
        owner_J: Each job's owner.
        demand_JK: The summed requests of each job's Pods, or 0 where its owner has no limit.
        nominal_OK: Each owner's quota without borrowing (Kueue's nominalQuota).
        total_K: The quota of the whole cohort.
        borrowing: Whether owners may borrow.
    """

    def __init__(self, owner_J, demand_JK, nominal_OK, total_K, bint borrowing):
        self.owner_J = owner_J
        self.demand_JK = demand_JK
        self.nominal_OK = nominal_OK
        self.total_K = total_K
        self.borrowing = borrowing
        self.width = len(total_K)  # the number of limited resources
        self.left_OK = nominal_OK.copy()
        self.total_left_K = total_K.copy()
        self.charged_generation_J = np.zeros(len(owner_J), np.int64)
        self.generation = 1
        self.claim_J = np.zeros(len(owner_J), np.uint8)

    cdef Quota copy(self):
        """Return the same quotas without charges."""
        return Quota(self.owner_J, self.demand_JK, np.array(self.nominal_OK), np.array(self.total_K), self.borrowing)

    cdef bint covers(self, const int64_t *demand, Py_ssize_t owner, bint may_borrow) noexcept:
        """Return whether a demand fits in the unused quota. With an owner of -1, only the cohort's quota is checked."""
        cdef Py_ssize_t column
        for column in range(self.width):
            if demand[column] > self.total_left_K[column]:
                return False
            if demand[column] and owner >= 0 and not may_borrow and demand[column] > self.left_OK[owner, column]:
                return False
        return True

    cpdef bint admits(self, Py_ssize_t job, bint may_borrow) noexcept:
        """Return whether a job is charged already, or fits in the unused quota."""
        return self.is_charged(job) or self.covers(&self.demand_JK[job, 0], self.owner_J[job], may_borrow)

    cdef bint is_within_own(self, Py_ssize_t job) noexcept:
        """Return whether a job is admitted, or would be, without its owner having to borrow."""
        cdef Py_ssize_t column
        if not self.is_charged(job):
            return self.admits(job, may_borrow=False)
        for column in range(self.width):
            if self.demand_JK[job, column] and self.left_OK[self.owner_J[job], column] < 0:
                return False
        return True

    cdef bint is_possible(self, Py_ssize_t job) noexcept:
        """Return whether a job would be admitted if no other job were charged."""
        cdef Py_ssize_t column
        cdef int64_t limit
        for column in range(self.width):
            limit = self.total_K[column] if self.borrowing else self.nominal_OK[self.owner_J[job], column]
            if self.demand_JK[job, column] > limit:
                return False
        return True

    cdef bint is_charged(self, Py_ssize_t job) noexcept:
        return self.charged_generation_J[job] == self.generation

    cdef void set_charged(self, Py_ssize_t job, bint is_charged) noexcept:
        """Charge a job to its owner's quota, or remove that charge."""
        cdef int64_t sign = <int> is_charged - <int> self.is_charged(job)  # 1 to charge, -1 to refund, 0 if nothing changes
        cdef Py_ssize_t column
        self.charged_generation_J[job] = self.generation if is_charged else 0
        for column in range(self.width):
            self.left_OK[self.owner_J[job], column] -= sign * self.demand_JK[job, column]
            self.total_left_K[column] -= sign * self.demand_JK[job, column]

    cdef void grant_claim(self, Py_ssize_t job) noexcept:
        """Let a waiting job keep its place in a backfilling queue, even while its quota does not admit it.

        A job that overtakes it may use its quota until its reservation begins. It must not lose that reservation in the meantime.
        """
        if self.claim_J[job] != OWN_CLAIM:
            self.claim_J[job] = OWN_CLAIM if self.admits(job, may_borrow=False) else BORROWED_CLAIM

    cdef bint has_claim(self, Py_ssize_t job, bint may_borrow) noexcept:
        return self.claim_J[job] == OWN_CLAIM or (may_borrow and self.claim_J[job] == BORROWED_CLAIM)

    cdef void reset(self) noexcept:
        """Remove the charges of all jobs."""
        self.generation += 1  # this invalidates every entry of ``charged_generation_J`` in O(1)
        self.left_OK[:, :] = self.nominal_OK
        self.total_left_K[:] = self.total_K
