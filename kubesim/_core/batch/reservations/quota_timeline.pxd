# Declarations for quota_timeline.pyx, which predicts the unused quota of each owner of jobs over time, for backfilling.
# ENDLESS is the time "never". Array suffixes: J jobs, K limited resources. A unit is a gang, or one Pod of any other job.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.quota cimport Quota
from kubesim._core.batch.reservations.track cimport Track


cdef struct QuotaAccount:  # one owner's quota, or with borrowing that of all owners
    Track track               # only its changes and ``last_ns`` are used
    Py_ssize_t booking_count  # the units that have a reservation
    int64_t version           # grows whenever a job is charged or refunded, or is expected to end at another time
    int64_t gain_count        # grows whenever quota becomes free sooner than was expected


@cython.final
cdef class QuotaTimeline:
    cdef Quota quota
    cdef Jobs jobs
    cdef QuotaAccount *accounts
    cdef Py_ssize_t account_count
    cdef int64_t[::1] release_ns_J  # when a job that runs is expected to return its quota; -1 for any other job
    cdef dict spans                 # by job with several units, while any has a reservation: their ``Spans``
    cdef int64_t[::1] left_K        # scratch space while an account's changes are scanned

    cdef int expect_release(self, Py_ssize_t job, int64_t release_ns, int64_t now_ns) except -1
    cdef int book(self, Py_ssize_t job, int64_t start_ns, int64_t length_ns, int64_t sign) except -1
    cdef bint leaves_bookings(self, Py_ssize_t job, int64_t now_ns, int64_t length_ns) except -1
    cdef int64_t earliest(self, Py_ssize_t job, int64_t from_ns, int64_t length_ns) except -1
    cdef int64_t first_room(self, Py_ssize_t job, int64_t *spare_K) noexcept


cdef inline QuotaAccount *account_of(QuotaTimeline quotas, Py_ssize_t job) noexcept:
    return &quotas.accounts[0 if quotas.quota.borrowing else quotas.quota.owner_J[job]]
