"""``Holdings``: what the Pods of each owner (a user or team) request together. Fair share orders a batch queue by this.

Array suffixes: J jobs, P Pods, O owners, R resources, and Q the jobs that a caller asks about.
"""

cimport cython

from kubesim._core.replay.buffers cimport memory_of

import numpy as np

cdef object ascontiguousarray = np.ascontiguousarray
cdef object empty = np.empty
cdef object INT64 = np.dtype(np.int64)


@cython.final
cdef class Holdings:
    """The sums of the requests of the Pods that were added. They are doubles, which cannot overflow, and are exact below 2^53."""

    def __init__(self, owner_J, owner_P, request_PR, Py_ssize_t owner_count):
        self.owner_J = owner_J
        self.owner_P = owner_P
        self.request_PR = request_PR
        self.width = request_PR.shape[1]
        self.held_RO = np.zeros((self.width, owner_count))
        self.pod_count_O = np.zeros(owner_count, np.int64)

    cpdef void add(self, Py_ssize_t pod, int sign) noexcept:
        """Add a Pod with a ``sign`` of 1, or remove it with -1."""
        cdef Py_ssize_t resource, owner = self.owner_P[pod]
        self.pod_count_O[owner] += sign
        if self.pod_count_O[owner]:
            for resource in range(self.width):
                self.held_RO[resource, owner] += sign * self.request_PR[pod, resource]
        else:  # this also drops the rounding errors of huge sums
            for resource in range(self.width):
                self.held_RO[resource, owner] = 0


@cython.final
cdef class HeldResource:
    """Reads one resource of some ``Holdings`` for a user, and divides it by ``unit``."""

    cdef Holdings holdings
    cdef Py_ssize_t resource
    cdef readonly double unit

    def __init__(self, Holdings holdings not None, Py_ssize_t resource, double unit):
        self.holdings = holdings
        self.resource = resource
        self.unit = unit

    def view(self):
        """Return what each owner holds, before the division by ``unit``, as an array that stays up to date."""
        return np.asarray(self.holdings.held_RO)[self.resource]

    def of_owners(self):
        """Return what each owner holds."""
        cdef Py_ssize_t owner, count = self.holdings.held_RO.shape[1]
        amounts = empty(count)
        cdef double *amount_O = <double *> memory_of(amounts, count * sizeof(double))
        for owner in range(count):
            amount_O[owner] = self.holdings.held_RO[self.resource, owner] / self.unit
        return amounts

    def of_jobs(self, jobs):
        """Return what the owner of each job holds."""
        jobs_Q = ascontiguousarray(jobs, INT64)
        cdef Py_ssize_t count = len(jobs_Q)
        cdef const int64_t *job_Q = <const int64_t *> memory_of(jobs_Q, count * sizeof(int64_t))
        amounts = empty(count)
        cdef double *amount_Q = <double *> memory_of(amounts, count * sizeof(double))
        cdef Py_ssize_t done_count = gather(self.holdings, self.resource, job_Q, count, amount_Q)
        if done_count < count:
            raise IndexError(f"there is no job {job_Q[done_count]}")
        if self.unit != 1:
            amounts /= self.unit
        return amounts


cdef Py_ssize_t gather(Holdings holdings, Py_ssize_t resource, const int64_t *job_Q, Py_ssize_t count, double *amount_Q) noexcept:
    """Write what the owner of each job holds, up to the first job that does not exist. Return how many were written."""
    cdef const double *held_O = &holdings.held_RO[resource, 0]
    cdef const int64_t *owner_J = &holdings.owner_J[0]
    cdef size_t job_count = holdings.owner_J.shape[0]
    cdef Py_ssize_t position = 0
    while position < count and <size_t> job_Q[position] < job_count:
        amount_Q[position] = held_O[owner_J[job_Q[position]]]
        position += 1
    return position
