"""``Ranking``: call a user's rank function with the jobs of a batch queue, and keep the keys that it returns.

The usual answers are copied here: an array of numbers, or a pair of arrays of which the first has small whole numbers, such as
``(-jobs.priority, jobs.duration)``. The first array of a pair then acts as the priority of a ``Ranked`` job, and the second as its key.
Python code converts any other answer to one array of floats, or reports what is wrong with it.

The array suffix Q is by ranked job. Those are in ascending order, which is the order of arrival.
"""

cimport cython
from cpython.buffer cimport PyBUF_RECORDS_RO, PyBuffer_Release, PyObject_GetBuffer
from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.mem cimport PyMem_Free
from libc.math cimport INFINITY, fabs
from libc.stdint cimport INT32_MAX, INT32_MIN, uint8_t
from libc.string cimport memcpy, memmove

from kubesim._core.batch.memory cimport reallocate

from kubesim.interruptions import raise_if_interruption

import numpy as np

cdef object ndarray = np.ndarray
cdef object asarray = np.asarray
cdef object frombuffer = np.frombuffer
cdef object INT64 = np.dtype(np.int64)
cdef object FLOAT64 = np.dtype(np.float64)
cdef object SECOND = 1_000_000_000  # a Python int, whose division rounds only once
cdef double EXACT_INTEGER_LIMIT = 2.0**53


@cython.final
cdef class Ranking:
    """The jobs to rank, and the last answer.

    Args:
        job_count: The number of jobs in the trace.
        function: The user's ``rank(jobs, now)``.
        jobs_of: Returns its first argument, given a read-only array of jobs.
        as_floats: Given an answer and those jobs, returns a float64 array without NaN that sorts in the same order, or raises.
        failure: Given an exception of ``function`` or ``as_floats`` and the time in nanoseconds, returns the one to raise.
    """

    def __init__(self, Py_ssize_t job_count, function, jobs_of, as_floats, failure):
        self.function = function
        self.jobs_of = jobs_of
        self.as_floats = as_floats
        self.failure = failure
        self.members = <int64_t *> reallocate(NULL, job_count * sizeof(int64_t))
        self.key_Q = <double *> reallocate(NULL, job_count * sizeof(double))
        self.priority_Q = <int32_t *> reallocate(NULL, job_count * sizeof(int32_t))

    def __dealloc__(self):
        PyMem_Free(self.members)
        PyMem_Free(self.key_Q)
        PyMem_Free(self.priority_Q)

    cdef void set_member(self, Py_ssize_t job, bint is_member) noexcept:
        """Add a job that is no member, or remove one that is."""
        cdef Py_ssize_t position = count_below(self.members, self.member_count, job)
        cdef int64_t *place = &self.members[position]
        if is_member:
            memmove(place + 1, place, (self.member_count - position) * sizeof(int64_t))
            place[0] = job
        else:
            memmove(place, place + 1, (self.member_count - position - 1) * sizeof(int64_t))
        self.member_count += 1 if is_member else -1

    cdef int call(self, int64_t now_ns) except -1:
        """Rank the members."""
        self.count = self.member_count
        self.shown = PyBytes_FromStringAndSize(<char *> self.members, self.count * sizeof(int64_t))
        self.job_Q = <const int64_t *> <char *> self.shown
        jobs_Q = frombuffer(self.shown, INT64)  # an array of immutable bytes is read-only
        try:
            answer = self.function(self.jobs_of(jobs_Q), <object> now_ns / SECOND)
            if not read_answer(self, answer):
                read_answer(self, self.as_floats(answer, jobs_Q))
        except Exception as error:
            raise_if_interruption(error)
            raise self.failure(error, now_ns) from error
        return 0

    cdef Py_ssize_t position_of(self, Py_ssize_t job) noexcept:
        """Return a job's position in the last call, or -1."""
        cdef Py_ssize_t position = count_below(self.job_Q, self.count, job)
        return position if position < self.count and self.job_Q[position] == job else -1


cdef bint read_answer(Ranking self, answer) except -1:
    """Copy the keys of a usual answer, and find the first job. Return False for any other answer."""
    self.has_priorities = type(answer) is tuple and len(<tuple> answer) == 2
    if not self.has_priorities:
        return copy_numbers(answer, self.key_Q, self.count) and find_first(self)
    leading, trailing = <tuple> answer
    if not (copy_numbers(leading, self.key_Q, self.count) and take_keys_as_priorities(self)):
        return False
    return copy_numbers(trailing, self.key_Q, self.count) and find_first_by_priority(self)


cdef bint take_keys_as_priorities(Ranking self) noexcept:
    """Fill ``priority_Q`` from ``key_Q``. Return False unless all keys are whole numbers that fit."""
    cdef const double *key_Q = self.key_Q
    cdef int32_t *priority_Q = self.priority_Q
    cdef Py_ssize_t position
    cdef double key
    for position in range(self.count):
        key = key_Q[position]
        if not fabs(key) < INT32_MAX or key != <int32_t> key:
            return False
        priority_Q[position] = -<int32_t> key
    return True


cdef bint find_first(Ranking self) noexcept:
    """Set ``first`` to the position of the smallest key. Return False if a key is NaN."""
    cdef const double *key_Q = self.key_Q
    cdef Py_ssize_t position
    cdef double smallest = INFINITY
    self.first = 0
    for position in range(self.count):
        if not key_Q[position] >= smallest:  # it is smaller, or NaN
            smallest = key_Q[position]
            self.first = position
            if smallest != smallest:
                return False
    return True


cdef bint find_first_by_priority(Ranking self) noexcept:
    """As ``find_first``, among the jobs of the highest priority."""
    cdef const double *key_Q = self.key_Q
    cdef const int32_t *priority_Q = self.priority_Q
    cdef Py_ssize_t position
    cdef int32_t highest = INT32_MIN
    cdef double key, smallest = INFINITY
    self.first = 0
    for position in range(self.count):
        key = key_Q[position]
        if key != key:
            return False
        # The operators ``|`` and ``&`` leave a single branch, which is rarely taken.
        if (priority_Q[position] > highest) | ((priority_Q[position] == highest) & (key < smallest)):
            highest = priority_Q[position]
            smallest = key
            self.first = position
    return True


cdef bint copy_numbers(values, double *target, Py_ssize_t count) except -1:
    """Copy a contiguous array, or a list, of ``count`` numbers that a double holds exactly. Return False for anything else."""
    if type(values) is list:
        values = asarray(values)
    if type(values) is not ndarray:
        return False
    dtype = values.dtype
    if dtype is not FLOAT64 and dtype.kind not in "fib":  # an array of dates has no buffer
        return False
    cdef Py_buffer view
    PyObject_GetBuffer(values, &view, PyBUF_RECORDS_RO)
    cdef bint is_plain = view.ndim == 1 and view.shape[0] == count and (count < 2 or view.strides[0] == view.itemsize)
    cdef bint is_native = not view.format[1]  # another byte order or alignment has a prefix
    cdef bint is_copied = is_plain and is_native and copy_items(&view, target, count)
    PyBuffer_Release(&view)
    return is_copied


cdef bint copy_items(const Py_buffer *view, double *target, Py_ssize_t count) noexcept:
    cdef char code = view.format[0]
    cdef const void *items = view.buf
    cdef Py_ssize_t position
    if code == b"d":
        memcpy(target, items, count * sizeof(double))
    elif code == b"f":
        for position in range(count):
            target[position] = (<const float *> items)[position]
    elif code == b"?":
        for position in range(count):
            target[position] = (<const uint8_t *> items)[position] != 0
    elif (code == b"l" or code == b"q") and view.itemsize == sizeof(int64_t):
        for position in range(count):
            target[position] = (<const int64_t *> items)[position]
            if fabs(target[position]) >= EXACT_INTEGER_LIMIT:
                return False
    else:
        return False
    return True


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
