"""``Members``: the jobs that the next call of a user's rank function gets, and the first of each owner."""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.mem cimport PyMem_Free
from libc.string cimport memmove

from kubesim._core.batch.memory cimport reallocate

import numpy as np


@cython.final
cdef class Members:
    """A sorted list. Jobs usually join at its end and leave near its front, and then few others move."""

    def __init__(self, const int64_t[::1] owner_J, Py_ssize_t owner_count):
        cdef Py_ssize_t size = 2 * owner_J.shape[0]
        self.buffer = <int64_t *> reallocate(NULL, size * sizeof(int64_t))
        self.buffer_end = self.buffer + size
        self.job_Q = self.buffer
        self.owner_J = owner_J
        self.count_O = np.zeros(owner_count, np.int64)
        self.head_O = np.full(owner_count, NO_HEAD, np.int64)

    def __dealloc__(self):
        PyMem_Free(self.buffer)

    cdef void flip(self, int64_t job) noexcept:
        """Add a job that is no member, or remove one that is."""
        cdef Py_ssize_t position = count_below(self.job_Q, self.count, job)
        if position < self.count and self.job_Q[position] == job:
            remove(self, position)
        else:
            insert(self, position, job)

    cdef bytes copy(self):
        """Return the members as they were before ``changes``."""
        cdef Py_ssize_t number
        for number in range(self.change_count):
            self.flip(self.changes[number])
        jobs = PyBytes_FromStringAndSize(<char *> self.job_Q, self.count * sizeof(int64_t))
        for number in range(self.change_count):
            self.flip(self.changes[number])
        return jobs


cdef inline void insert(Members self, Py_ssize_t position, int64_t job) noexcept:
    cdef int64_t owner = self.owner_J[job]
    if self.job_Q + self.count == self.buffer_end:
        self.job_Q = <int64_t *> memmove(self.buffer, self.job_Q, self.count * sizeof(int64_t))
    memmove(self.job_Q + position + 1, self.job_Q + position, (self.count - position) * sizeof(int64_t))
    self.job_Q[position] = job
    self.count += 1
    self.head_O[owner] = min(job, self.head_O[owner]) if self.count_O[owner] else job
    self.count_O[owner] += 1


cdef inline void remove(Members self, Py_ssize_t position) noexcept:
    cdef int64_t owner = self.owner_J[self.job_Q[position]]
    cdef Py_ssize_t later = position + 1
    self.count_O[owner] -= 1
    if not self.count_O[owner]:
        self.head_O[owner] = NO_HEAD
    elif self.head_O[owner] == self.job_Q[position]:
        while self.owner_J[self.job_Q[later]] != owner:
            later += 1
        self.head_O[owner] = self.job_Q[later]
    self.count -= 1
    if 2 * position < self.count:
        self.job_Q = <int64_t *> memmove(self.job_Q + 1, self.job_Q, position * sizeof(int64_t))
    else:
        memmove(self.job_Q + position, self.job_Q + position + 1, (self.count - position) * sizeof(int64_t))
