# Declarations for jobs.pyx, which has the state of each job and unit of a batch queue.
# The suffix of an array's name gives its length: J jobs, P Pods. A unit is a gang, or one Pod of any other job.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t

from kubesim._core.batch.bit_set cimport BitSet
from kubesim._core.batch.orders.holdings cimport Holdings
from kubesim._core.replay.position cimport ENDLESS
from kubesim._core.replay.progress cimport Progress

cdef enum:  # the state of a unit
    ABSENT     # it has not arrived, or has ended
    WAITING    # it is in the batch queue, and has no Pods
    SUBMITTED  # the scheduler has its Pods; it keeps its place in the queue until all are bound
    RUNNING    # all its Pods are bound. On a node without power it does no work, and is evicted later
    GIVEN_UP   # the scheduler has its Pods, and the queue no longer waits for them
    PARKED     # it has no Pods, and is out of the queue until there are nodes that can hold it, or until it is given up


@cython.final
cdef class Jobs:
    cdef Progress progress
    cdef const int64_t[::1] first_pod_J, size_J, job_P, priority_J  # a job is ``size`` consecutive Pods, from ``first_pod`` on
    cdef const int64_t[::1] done_ns_J      # how long the job had already run when the replay began
    cdef const int64_t[::1] limit_ns_J     # its time limit; negative if it has none
    cdef const uint8_t[::1] gang_J         # whether its Pods must start together
    cdef bint has_deletion_times           # whether the trace records when its Pods were deleted, so that every job ends
    cdef uint8_t[::1] state_P              # this and the next three arrays describe a unit, at the index of its first Pod
    cdef int32_t[::1] bound_P              # how many of its Pods have a node
    cdef int64_t[::1] estimate_ns_P        # how long backfilling expects its current or next attempt to run; at least 1
    cdef int64_t[::1] remaining_ns_P       # while it is WAITING: its work left, cached because a sort reads it for the whole queue
    cdef int32_t[::1] queued_J             # the number of the job's units that are WAITING or SUBMITTED
    cdef int32_t[::1] active_J             # the number of the job's units that are SUBMITTED or RUNNING
    cdef int32_t[::1] bound_J              # the number of the job's Pods that have a node
    cdef int64_t[::1] search_start_J       # where the search for the job's queued units starts; none before it is queued
    cdef int64_t[::1] started_ns_J         # when its first unit first started, or -1
    cdef int64_t[::1] ended_ns_J           # when its last unit ended, or -1
    cdef int64_t[::1] ended_jobs           # the first ``ended_count`` entries are the jobs that have ended, in that order
    cdef Py_ssize_t ended_count
    cdef BitSet queued_jobs, bound_jobs    # those whose ``queued_J`` or ``bound_J`` is not 0
    cdef public Holdings holdings          # of the Pods that have a node; None until they are first needed
    cdef readonly Py_ssize_t queued_count  # the number of queued units of all jobs
    cdef readonly Py_ssize_t ending_count  # the number of running units that will end

    cdef Py_ssize_t next_queued(self, Py_ssize_t job, Py_ssize_t start) noexcept
    cdef void set_state(self, Py_ssize_t unit, int state, int64_t now_ns) noexcept
    cdef void count_bound(self, Py_ssize_t pod, int change) noexcept
    cdef void end(self, Py_ssize_t job, int64_t now_ns) noexcept
    cdef double mean_seconds(self, Py_ssize_t job, int measure) noexcept


cdef inline Py_ssize_t unit_of(Jobs jobs, Py_ssize_t pod) noexcept:
    cdef Py_ssize_t job = jobs.job_P[pod]
    return jobs.first_pod_J[job] if jobs.gang_J[job] else pod


cdef inline Py_ssize_t size_of(Jobs jobs, Py_ssize_t unit) noexcept:
    """Return the number of Pods in a unit."""
    cdef Py_ssize_t job = jobs.job_P[unit]
    return jobs.size_J[job] if jobs.gang_J[job] else 1


cdef inline Py_ssize_t unit_count(Jobs jobs, Py_ssize_t job) noexcept:
    """Return the number of units of a job. They have consecutive indexes."""
    return 1 if jobs.gang_J[job] else jobs.size_J[job]


cdef inline bint will_end(Jobs jobs, Py_ssize_t unit) noexcept:
    """Return whether a unit will end once it runs."""
    return jobs.progress.unit_P[unit].work_ns != ENDLESS or jobs.limit_ns_J[jobs.job_P[unit]] >= 0 or jobs.has_deletion_times
