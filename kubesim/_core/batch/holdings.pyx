"""``Holdings``: what the Pods of each owner (a user or team) request together. Fair share orders a batch queue by this.

Array suffixes: J jobs, P Pods, O owners, R resources, and Q the jobs that a caller asks about.
"""

cimport cython

from kubesim._core.replay.buffers cimport memory_of

import numpy as np

cdef object empty = np.empty


@cython.final
cdef class Holdings:
    """The sums of the requests of the Pods that were added. They are doubles, which cannot overflow, and are exact below 2^53."""

    def __init__(self, owner_J, owner_P, request_PR, Py_ssize_t owner_count):
        self.owner_J = owner_J
        self.owner_P = owner_P
        self.request_PR = request_PR
        self.width = request_PR.shape[1]
        self.held_OR = np.zeros((owner_count, self.width))
        self.pod_count_O = np.zeros(owner_count, np.int64)

    cpdef void add(self, Py_ssize_t pod, int sign) noexcept:
        """Add a Pod with a ``sign`` of 1, or remove it with -1."""
        cdef Py_ssize_t resource, owner = self.owner_P[pod]
        cdef double *held_R = &self.held_OR[owner, 0]
        self.pod_count_O[owner] += sign
        if self.pod_count_O[owner]:
            for resource in range(self.width):
                held_R[resource] += sign * self.request_PR[pod, resource]
        else:  # this also drops the rounding errors of huge sums
            for resource in range(self.width):
                held_R[resource] = 0

    def of_owners(self, Py_ssize_t resource, double unit):
        """Return what each owner holds of a resource, divided by ``unit``."""
        cdef Py_ssize_t owner, count = self.held_OR.shape[0]
        amounts = empty(count)
        cdef double *amount_O = <double *> memory_of(amounts, count * sizeof(double))
        for owner in range(count):
            amount_O[owner] = self.held_OR[owner, resource] / unit
        return amounts

    def of_jobs(self, jobs_Q, Py_ssize_t resource, double unit):
        """Return the same for the owner of each job. ``jobs_Q`` is contiguous int64."""
        cdef Py_ssize_t position, count = len(jobs_Q)
        cdef size_t job_count = self.owner_J.shape[0]
        cdef const int64_t *job_Q = <const int64_t *> memory_of(jobs_Q, count * sizeof(int64_t))
        cdef const int64_t *owner_J = &self.owner_J[0]
        cdef const double *column = &self.held_OR[0, resource]
        cdef Py_ssize_t width = self.width
        amounts = empty(count)
        cdef double *amount_Q = <double *> memory_of(amounts, count * sizeof(double))
        for position in range(count):
            if <size_t> job_Q[position] >= job_count:
                raise IndexError(f"there is no job {job_Q[position]}")
            amount_Q[position] = column[owner_J[job_Q[position]] * width]
        if unit != 1:
            amounts /= unit
        return amounts
