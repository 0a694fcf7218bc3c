cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t

cdef extern from *:
    """
    #define KUBESIM_ENDLESS (INT64_C(1) << 61)
    """
    const int64_t ENDLESS "KUBESIM_ENDLESS"  # a duration without an end, and a time that never comes; two of them can be added

cdef enum:  # the state of a unit
    ABSENT     # it has not arrived, or has ended
    WAITING    # it is in the batch queue, and has no Pods
    SUBMITTED  # the scheduler has its Pods; it keeps its place in the queue until all are bound
    RUNNING
    GIVEN_UP   # the scheduler has its Pods, and the queue no longer waits for them


@cython.final
cdef class Jobs:
    cdef const int64_t[::1] first_pod_J, size_J, job_P, priority_J
    cdef const int64_t[::1] done_ns_J      # how long it had run at a warm start
    cdef const int64_t[::1] work_ns_J      # how long it runs, up to its time limit
    cdef const int64_t[::1] estimate_ns_J  # how long backfilling expects it to run; at least 1
    cdef const uint8_t[::1] gang_J
    cdef const uint8_t[::1] ends_J         # whether it will end once it runs
    cdef uint8_t[::1] state_P              # of each unit, at its first Pod; so are the next four
    cdef int32_t[::1] bound_P              # how many of its Pods have a node
    cdef int64_t[::1] started_ns_P         # of its current run
    cdef int64_t[::1] left_ns_P            # the work left at the start of its current or next run, with the cost of resuming
    cdef int64_t[::1] saved_ns_P           # its progress at its last suspension
    cdef int32_t[::1] queued_J             # units that are WAITING or SUBMITTED
    cdef int32_t[::1] active_J             # units that are SUBMITTED or RUNNING
    cdef int64_t[::1] cursor_J             # no earlier unit of the job is queued
    cdef Py_ssize_t queued_count           # units of all jobs
    cdef readonly Py_ssize_t ending_count  # running units that will end

    cdef Py_ssize_t unit_of(self, Py_ssize_t pod) noexcept
    cdef Py_ssize_t unit_size(self, Py_ssize_t job) noexcept
    cdef Py_ssize_t next_queued(self, Py_ssize_t job, Py_ssize_t start) noexcept
    cdef void set_state(self, Py_ssize_t unit, int state) noexcept
    cdef int64_t remaining_ns(self, Py_ssize_t unit, int64_t now_ns) noexcept
    cdef int64_t progress_ns(self, Py_ssize_t unit, int64_t now_ns) noexcept
    cdef bint save_progress(self, Py_ssize_t unit, int64_t now_ns, int64_t cost_ns) noexcept
