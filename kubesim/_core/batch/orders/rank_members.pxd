# Array suffixes: J jobs, O owners, Q the members.
cimport cython
from libc.stdint cimport int64_t

cdef enum:
    NO_HEAD = -1
    CHANGES_MAX = 64  # shrinks to 2


@cython.final
cdef class Members:
    cdef int64_t *buffer     # has room for twice the jobs
    cdef int64_t *buffer_end
    cdef int64_t *job_Q      # in ascending order, somewhere in the buffer
    cdef Py_ssize_t count
    cdef const int64_t[::1] owner_J
    cdef int64_t[::1] count_O
    cdef int64_t[::1] head_O  # each owner's first member, or NO_HEAD
    cdef int64_t changes[CHANGES_MAX]  # the jobs that have joined or left since some moment; the user of this class lists them
    cdef Py_ssize_t change_count

    cdef void flip(self, int64_t job) noexcept
    cdef bytes copy(self)


cdef inline Py_ssize_t count_below(const int64_t *values, Py_ssize_t count, int64_t limit) noexcept:
    """Return how many of the sorted values are less than ``limit``, by binary search."""
    cdef Py_ssize_t middle, low = 0, high = count
    while low < high:
        middle = (low + high) // 2
        if values[middle] < limit:
            low = middle + 1
        else:
            high = middle
    return low
