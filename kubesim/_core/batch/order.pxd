# Declarations for order.pyx, which yields the jobs of a batch queue in order and skips those that a filter rules out.
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.job_filter cimport JobFilter


cdef class Order:
    cdef JobFilter job_filter
    cdef uint8_t[::1] is_member_J  # whether the job is in the order

    cdef int update(self, Py_ssize_t job, bint is_member) except -1
    cdef int begin(self, int64_t now_ns) except -1
    cdef int rewind(self) except -1
    cdef int list_all(self) except -1
    cdef Py_ssize_t peek(self) except -2
    cdef bint has_any(self) except -1
    cdef Py_ssize_t take(self) except -2
