# Declarations for job_filter.pyx, a quick test that rules out the jobs of a batch queue that certainly cannot start.
# A job's size is a vector of its estimated run time and its requests. Its profile is its size followed by its demand for quota.
# A reservation is a future start time that backfilling has promised to a waiting job.
# Array suffixes: J jobs, O quota owners, X columns of a job's size, R resources, F points of a Pareto front.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.quota cimport Quota


@cython.final
cdef class ParetoFront:
    cdef int64_t[:, ::1] points_FR     # the nodes' vectors of free resources that no other vector dominates
    cdef Py_ssize_t count, width       # the number of points, and the number of resources
    cdef int64_t[::1] total_R          # the sum over all nodes
    cdef const int64_t[::1] largest_R  # the largest request of any job; free amounts are capped at it

    cdef void clear(self) noexcept
    cdef void add(self, const int64_t *free_R) noexcept
    cdef bint fits(self, const int64_t *size, bint has_totals) noexcept


@cython.final
cdef class JobFilter:
    cdef int64_t[:, ::1] size_JX            # estimated run time, the smallest Pod's requests, and optionally the sum for a whole gang
    cdef Py_ssize_t size_width, width       # the lengths of a job's size and of its profile
    cdef Quota quota                        # None without quotas
    cdef bint checks_resources, checks_quota
    cdef bint may_borrow                    # whether a job may use the unused quota of other owners
    cdef ParetoFront free_now, free_beyond  # what is free now, and what remains free for longer than ``until_reservation_ns``
    cdef int64_t until_reservation_ns       # the time until the first reservation begins
    cdef int64_t[::1] skipped_O             # equals ``generation`` for an owner whose jobs are all skipped
    cdef int64_t generation                 # incremented to clear ``skipped_O`` in O(1)

    cdef void reset(self, bint checks_quota, bint may_borrow) noexcept
    cdef void skip_owner(self, Py_ssize_t owner) noexcept
    cdef void clear_free(self, int64_t until_reservation_ns) noexcept
    cdef void ignore_free(self) noexcept
    cdef void shorten(self, Py_ssize_t job, int64_t run_time_ns) noexcept
    cdef void write_profile(self, Py_ssize_t job, int64_t *profile) noexcept
    cdef bint passes(self, const int64_t *profile, Py_ssize_t owner) noexcept
