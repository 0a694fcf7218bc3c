# Declarations for backfill.pyx, which promises future start times (reservations) to the units that cannot start now.
# A *unit* is a gang, or one Pod of any other job. A *trial* is a dry run of the scheduler. ENDLESS is the time "never".
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.node_resources cimport NodeResources, UnitRequest
from kubesim._core.batch.quota_timeline cimport QuotaTimeline
from kubesim._core.batch.strategy cimport FitTest
from kubesim._core.batch.timeline cimport Timeline
from kubesim._core.batch.timeline_search cimport TimelineSearch


@cython.final
cdef class Reservations:
    cdef Jobs jobs
    cdef NodeResources resources
    cdef FitTest fit
    cdef Timeline timeline
    cdef TimelineSearch search       # None without shortcuts
    cdef QuotaTimeline quotas        # None without quotas
    cdef bint is_conservative        # every blocked unit gets a reservation, and not only the first (EASY)
    cdef int64_t origin_ns           # the kernel's time at the timeline's time 0
    cdef list units                  # the blocked units that are entitled to a reservation, in order
    cdef Py_ssize_t booked_count     # how many of them ``timeline`` has
    cdef list promised               # with quotas: the jobs that have got a start time, until a later unit overtakes them
    cdef int64_t[::1] next_positions # by component of the partitions: its units before this position in ``units`` are booked
    cdef int64_t trial_start_ns      # the start of the first reservation if only a trial can tell where its unit fits, else ENDLESS
    cdef list trial_rows             # if that unit is a gang of unequal Pods: the nodes on which its amounts fit first; else None

    cdef int clear(self, int64_t now_ns) except -1
    cdef int add_pod(self, Py_ssize_t pod, int64_t now_ns) except -1
    cdef int follow_speeds(self) except -1
    cdef bint add(self, Py_ssize_t unit) except -1
    cdef int fits_around(self, Py_ssize_t unit, const UnitRequest *lower, int64_t *limit_N) except -1
    cdef list pack_around(self, Py_ssize_t unit, const UnitRequest *lower)
    cdef bint leaves_quota(self, Py_ssize_t unit) noexcept
    cdef bint needs_joint_trial(self, Py_ssize_t unit) noexcept
    cdef bint passes_joint_trial(self, Py_ssize_t unit, limits) except -1
