# Declarations for quota_timeline.pyx, which predicts the unused quota of each owner of jobs over time, for backfilling.
# An *account* is a quota that a job must fit. ENDLESS is the time "never". Array suffixes: J jobs, K limited resources.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.quota cimport Quota
from kubesim._core.batch.timeline cimport Track


@cython.final
cdef class QuotaTimeline:
    cdef Quota quota
    cdef Track *tracks              # one per account; only the changes, ``first_ns`` and ``last_ns`` are used
    cdef Py_ssize_t account_count
    cdef int64_t[::1] release_ns_J  # when a job that runs is expected to return its quota; -1 for any other job
    cdef list bookings              # (job, start, end) for each reservation
    cdef dict booked_until_ns       # by job: the end of its last booking
    cdef int64_t[::1] left_K        # scratch space while an account's changes are scanned

    cdef int expect_release(self, Py_ssize_t job, int64_t release_ns) except -1
    cdef int clear(self) except -1
    cdef bint leaves_bookings(self, Py_ssize_t job, int64_t now_ns, int64_t length_ns) noexcept
    cdef int64_t earliest(self, Py_ssize_t job, int64_t from_ns, int64_t length_ns) except -1
    cdef int book(self, Py_ssize_t job, int64_t start_ns, int64_t length_ns) except -1
