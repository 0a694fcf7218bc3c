# Declarations for forecast.pyx, which predicts when a unit can start, for both kinds of backfilling.
# A *trial* is a dry run of the scheduler. ENDLESS is the time "never". A unit is a gang, or one Pod of any other job.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.nodes.node_resources cimport NodeResources, UnitRequest
from kubesim._core.batch.reservations.domain_search cimport DomainSearch
from kubesim._core.batch.reservations.quota_timeline cimport QuotaTimeline
from kubesim._core.batch.reservations.timeline cimport Timeline
from kubesim._core.batch.reservations.timeline_search cimport TimelineSearch
from kubesim._core.batch.strategy cimport FitTest
from kubesim._core.replay.position cimport ENDLESS


@cython.final
cdef class Forecast:
    cdef Jobs jobs
    cdef NodeResources resources
    cdef FitTest fit
    cdef Timeline timeline
    cdef TimelineSearch search   # None without shortcuts
    cdef DomainSearch domain_search  # likewise, and unless some job has a topology
    cdef QuotaTimeline quotas    # None without quotas
    cdef int64_t origin_ns       # the kernel's time at the timeline's time 0
    cdef int64_t interval_ns     # every expected end is rounded up to a multiple of this, unless it is 0
    cdef list moved_ends         # (Pod, its former expected end) for each change by a speed; None if no one reads that

    # The reservation that only a trial can check:
    cdef Py_ssize_t trial_unit
    cdef int64_t trial_start_ns  # ENDLESS if there is none
    cdef list trial_rows         # the nodes that are reserved for its Pods

    cdef int begin(self, int64_t now_ns) except -1
    cdef int add_pod(self, Py_ssize_t pod, int64_t now_ns) except -1
    cdef int follow_speeds(self) except -1
    cdef bint will_fit(self, Py_ssize_t unit) except -1

    cdef int fits_around(self, Py_ssize_t unit, const UnitRequest *lower, int64_t *limit_N) except -1
    cdef list pack_from(self, Py_ssize_t unit, const UnitRequest *lower, int64_t start_ns)
    cdef bint leaves_quota(self, Py_ssize_t unit) except -1
    cdef bint needs_joint_trial(self, Py_ssize_t unit) noexcept
    cdef bint passes_joint_trial(self, Py_ssize_t unit, limits) except -1
    cdef list pods_ending_by(self, int64_t time_ns)

    cdef int64_t book_earliest(self, Py_ssize_t unit, const UnitRequest *lower, int64_t from_ns, int64_t before_ns) except -1
    cdef tuple first_trial(self, Py_ssize_t unit, const UnitRequest *lower)
    cdef bint has_room_on(self, Py_ssize_t unit, list rows, int64_t start_ns) except -1
    cdef int book_rows(self, Py_ssize_t unit, list rows, int64_t start_ns) except -1


cdef inline int64_t trace_time(Forecast forecast) noexcept:
    """Return the present time on the trace's clock. With a latency, it is ahead of ``Timeline.now_ns`` during a decision."""
    return forecast.jobs.progress.kernel.now_ns - forecast.origin_ns


cdef inline int64_t rounded_up(Forecast forecast, int64_t time_ns) noexcept:
    if forecast.interval_ns and time_ns < ENDLESS:
        time_ns = (time_ns + forecast.interval_ns - 1) // forecast.interval_ns * forecast.interval_ns
    return min(time_ns, ENDLESS)


cdef inline int64_t length_of(Forecast forecast, Py_ssize_t unit) noexcept:
    """Return for how long a unit is expected to keep others from its nodes."""
    return rounded_up(forecast, forecast.jobs.estimate_ns_P[unit])
