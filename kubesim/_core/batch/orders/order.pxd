# Declarations for order.pyx, which yields the jobs of a batch queue in order and skips those that a filter rules out.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t

from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.orders.job_filter cimport JobFilter
from kubesim._core.batch.orders.ranking cimport Ranked, Ranking, precedes


cdef class Order:
    cdef JobFilter job_filter
    cdef uint8_t[::1] is_member_J  # whether the job is in the order

    cdef int update(self, Py_ssize_t job, bint is_member) except -1
    cdef int begin(self, int64_t now_ns) except -1
    cdef bint rank_again(self, int64_t now_ns) except -1
    cdef int rewind(self) except -1
    cdef int list_all(self) except -1
    cdef Py_ssize_t peek(self) except -2
    cdef Py_ssize_t take(self) except -2


cdef struct Reading:  # a job's key, as it was first measured in a decision
    double key
    int64_t decision


@cython.final
cdef class RankedOrder(Order):
    cdef Jobs jobs
    cdef Ranked *ranked             # the members of the last decision, sorted, and then the jobs that have joined since
    cdef Py_ssize_t ranked_count    # the number of the former
    cdef Py_ssize_t listed_count    # the number of both
    cdef Py_ssize_t cursor          # the jobs before this index were taken, or have failed the filter
    cdef Ranked *moved              # scratch space for the jobs that need a new place
    cdef uint8_t *key_state_J       # UNLISTED, KEY_VALID or KEY_STALE

    # The source of the keys:
    cdef int measure                # what ``Jobs.mean_seconds`` is to measure, or -1 if the keys are in ``key_J`` or ``ranking``
    cdef double[::1] key_J
    cdef Ranking ranking            # None without a rank function
    cdef int32_t *position_J        # each job's position in ``ranking``; any value for a job that is not there

    # For ``as_ranked``:
    cdef int64_t decision           # counts the decisions, from 1
    cdef Reading *reading_J
    cdef bint is_resumed            # whether ``resume`` was called in this decision

    cdef int sort_ranking(self) except -1
    cdef int resume(self) except -1
    cdef Ranked as_ranked(self, Py_ssize_t job) noexcept
