cimport cython
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.quota cimport Quota


@cython.final
cdef class Front:
    cdef int64_t[:, ::1] level_FR      # the levels that no other is above in every resource
    cdef Py_ssize_t count, width
    cdef int64_t[::1] total_R          # of all levels
    cdef const int64_t[::1] largest_R  # request of any job; a node with more is no better

    cdef void clear(self) noexcept
    cdef void add(self, const int64_t *level) noexcept
    cdef bint holds(self, const int64_t *size, bint has_totals) noexcept


@cython.final
cdef class Sieve:
    cdef const int64_t[:, ::1] size_JX  # the estimate, the requests of the smallest Pod, and optionally those of a whole unit
    cdef Py_ssize_t size_width, width   # a profile is a row of ``size_JX``, and then the job's demand for quota
    cdef Quota quota                    # or None
    cdef bint checks_room, checks_quota, may_borrow
    cdef Front present, lasting         # what is free now, and what stays free beyond ``short_ns``
    cdef int64_t short_ns
    cdef int64_t[::1] closed_O          # ``round`` for an owner none of whose jobs passes
    cdef int64_t round

    cdef void open(self, bint checks_quota, bint may_borrow) noexcept
    cdef void describe(self, Py_ssize_t job, int64_t *profile) noexcept
    cdef bint passes(self, const int64_t *profile, Py_ssize_t owner) noexcept


cdef class Order:
    cdef Sieve sieve
    cdef uint8_t[::1] is_member_J

    cdef int update(self, Py_ssize_t job, bint is_member) except -1
    cdef int begin(self, int64_t now_ns) except -1
    cdef int rewind(self) except -1
    cdef Py_ssize_t peek(self) except -2
    cdef bint has_any(self) except -1
    cdef Py_ssize_t take(self) except -2
