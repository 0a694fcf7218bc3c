# Declarations for jobs.pyx, the state of the jobs in a batch queue during the replay of a workload trace.
# A unit is a set of Pods that must start together: all Pods of a gang job, or a single Pod of any other job. It is identified by the index
# of its first Pod. An array with the suffix _J has one item per job, and one with _P has one per Pod.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t

cdef extern from *:
    """
    #define KUBESIM_ENDLESS (INT64_C(1) << 61)
    """
    const int64_t ENDLESS "KUBESIM_ENDLESS"  # an infinite duration or time; the sum of two does not overflow

cdef enum:  # the state of a unit
    ABSENT     # it has not arrived, or has ended
    WAITING    # it is in the batch queue, and has no Pods
    SUBMITTED  # the scheduler has its Pods; it keeps its place in the queue until all are bound
    RUNNING
    GIVEN_UP   # the scheduler has its Pods, and the queue no longer waits for them


@cython.final
cdef class Jobs:
    cdef const int64_t[::1] first_pod_J, size_J, job_P, priority_J  # a job is ``size`` consecutive Pods, from ``first_pod`` on
    cdef const int64_t[::1] done_ns_J      # how long the job had already run when the replay began
    cdef const int64_t[::1] work_ns_J      # how long the job runs, up to its time limit
    cdef const int64_t[::1] estimate_ns_J  # how long backfilling expects it to run; at least 1
    cdef const uint8_t[::1] gang_J         # whether its Pods must start together
    cdef const uint8_t[::1] will_end_J     # whether it will end once it runs
    cdef uint8_t[::1] state_P              # this and the next four arrays describe a unit, at the index of its first Pod
    cdef int32_t[::1] bound_P              # how many of its Pods have a node
    cdef int64_t[::1] started_ns_P         # when its current run started
    cdef int64_t[::1] left_ns_P            # the work left at the start of its current or next run, with the cost of resuming
    cdef int64_t[::1] saved_progress_ns_P  # its progress at its last suspension
    cdef int32_t[::1] queued_J             # the number of the job's units that are WAITING or SUBMITTED
    cdef int32_t[::1] active_J             # the number of the job's units that are SUBMITTED or RUNNING
    cdef int64_t[::1] search_start_J       # where the search for the job's queued units starts; none before it is queued
    cdef Py_ssize_t queued_count           # the number of queued units of all jobs
    cdef readonly Py_ssize_t ending_count  # the number of running units that will end

    cdef Py_ssize_t unit_of(self, Py_ssize_t pod) noexcept
    cdef Py_ssize_t unit_size(self, Py_ssize_t job) noexcept
    cdef Py_ssize_t next_queued(self, Py_ssize_t job, Py_ssize_t start) noexcept
    cdef void set_state(self, Py_ssize_t unit, int state) noexcept
    cdef int64_t remaining_ns(self, Py_ssize_t unit, int64_t now_ns) noexcept
    cdef int64_t progress_ns(self, Py_ssize_t unit, int64_t now_ns) noexcept
    cdef bint save_progress(self, Py_ssize_t unit, int64_t now_ns, int64_t cost_ns) noexcept
