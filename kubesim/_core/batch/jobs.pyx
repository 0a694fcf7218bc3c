"""The state and the progress of each job in a batch queue, which decides when the jobs of a replayed trace reach the scheduler.

A *unit* is a set of Pods that must start together: all Pods of a gang job, or a single Pod of any other job. It is identified by the index
of its first Pod. A unit is WAITING in the queue, then SUBMITTED to the scheduler, and then RUNNING. The queue may suspend a running unit,
which keeps its progress but needs extra time to resume.

The suffix of an array's name gives its length: J jobs, P Pods, Q the jobs that a caller selects.
"""

cimport cython
from libc.math cimport INFINITY
from libc.stdint cimport int64_t, uint8_t

import numpy as np

ENDLESS_NS = ENDLESS


@cython.final
cdef class Jobs:
    """The state of every job and unit. A unit's values are at the index of its first Pod. Times are nanoseconds on the trace's clock.

    Args:
        trace: The table of recorded jobs.
        priority_J: Each job's priority. This and the next two arrays are contiguous int64.
        work_ns_J: How long each job runs, up to its time limit; ``ENDLESS`` if it never ends.
        estimate_ns_J: How long backfilling expects it to run.
        will_end_J: Whether it will end once it runs, as contiguous bool.
    """

    def __init__(self, trace, priority_J, work_ns_J, estimate_ns_J, will_end_J):
        self.first_pod_J = np.ascontiguousarray(trace.first_pod_J, np.int64)
        self.size_J = np.ascontiguousarray(trace.size_J, np.int64)
        self.job_P = np.ascontiguousarray(trace.job_P, np.int64)
        self.gang_J = np.ascontiguousarray(trace.gang_J, np.uint8)
        self.priority_J = priority_J
        self.done_ns_J = np.array(trace.done_ns_J, np.int64)  # how long the job had run before the replay began
        self.work_ns_J = work_ns_J
        self.estimate_ns_J = estimate_ns_J
        self.will_end_J = will_end_J.view(np.uint8)
        self.state_P = np.zeros(trace.pod_count, np.uint8)
        self.bound_P = np.zeros(trace.pod_count, np.int32)  # how many Pods of the unit are bound
        self.started_ns_P = np.zeros(trace.pod_count, np.int64)
        self.left_ns_P = np.repeat(work_ns_J, trace.size_J)  # the work left at the start of the unit's current or next run
        self.saved_progress_ns_P = np.zeros(trace.pod_count, np.int64)
        self.queued_J = np.zeros(trace.job_count, np.int32)  # the number of units that are WAITING or SUBMITTED
        self.active_J = np.zeros(trace.job_count, np.int32)  # the number of units that are SUBMITTED or RUNNING
        self.search_start_J = np.array(trace.first_pod_J, np.int64)  # no unit of the job before this index is queued

    cdef Py_ssize_t unit_of(self, Py_ssize_t pod) noexcept:
        cdef Py_ssize_t job = self.job_P[pod]
        return self.first_pod_J[job] if self.gang_J[job] else pod

    cdef Py_ssize_t unit_size(self, Py_ssize_t job) noexcept:
        """Return the number of Pods in each unit of a job."""
        return self.size_J[job] if self.gang_J[job] else 1

    cdef Py_ssize_t next_queued(self, Py_ssize_t job, Py_ssize_t start) noexcept:
        """Return the job's first queued unit whose index is at least ``start``, or -1."""
        cdef Py_ssize_t unit = max(start, self.search_start_J[job])
        cdef Py_ssize_t end = self.first_pod_J[job] + self.size_J[job]
        while self.queued_J[job] and unit < end:
            if is_queued(self.state_P[unit]):
                return unit
            if unit == self.search_start_J[job]:
                self.search_start_J[job] += 1
            unit += 1
        return -1

    cdef void set_state(self, Py_ssize_t unit, int state) noexcept:
        """Change the state of a unit, and update the counters that depend on it."""
        cdef Py_ssize_t job = self.job_P[unit]
        cdef int before = self.state_P[unit]
        cdef int queued = <int> is_queued(state) - <int> is_queued(before)  # the change in queued units: -1, 0 or 1
        self.state_P[unit] = state
        self.queued_J[job] += queued
        self.queued_count += queued
        self.active_J[job] += <int> is_active(state) - <int> is_active(before)
        if self.will_end_J[job]:  # ``ending_count`` is the number of running units that will end
            self.ending_count += <int> (state == RUNNING) - <int> (before == RUNNING)
        if is_queued(state):
            self.search_start_J[job] = min(self.search_start_J[job], unit)

    # ---- progress ------------------------------------------------------------------------------------------------------------

    cdef int64_t remaining_ns(self, Py_ssize_t unit, int64_t now_ns) noexcept:
        if self.state_P[unit] != RUNNING:
            return self.left_ns_P[unit]
        return max(self.left_ns_P[unit] - (now_ns - self.started_ns_P[unit]), 0)

    cdef int64_t progress_ns(self, Py_ssize_t unit, int64_t now_ns) noexcept:
        """Return how much work a unit has done. This does not grow while the unit pays the cost of resuming after a suspension."""
        return max(self.saved_progress_ns_P[unit], self.work_ns_J[self.job_P[unit]] - self.remaining_ns(unit, now_ns))

    cdef bint save_progress(self, Py_ssize_t unit, int64_t now_ns, int64_t cost_ns) noexcept:
        """Save the progress of a running unit that is about to be suspended. Return whether it grew since the last suspension."""
        cdef int64_t before_ns = self.saved_progress_ns_P[unit]
        self.saved_progress_ns_P[unit] = self.progress_ns(unit, now_ns)
        self.left_ns_P[unit] = self.remaining_ns(unit, now_ns) + cost_ns
        return self.saved_progress_ns_P[unit] > before_ns

    # ---- inputs for the function that ranks jobs -----------------------------------------------------------------------------

    def remaining(self, const int64_t[::1] jobs_Q not None, int64_t now_ns):
        """Return the seconds that each job still has to run; infinite if it never ends."""
        return mean_seconds(self, jobs_Q, now_ns, is_progress=False)

    def elapsed(self, const int64_t[::1] jobs_Q not None, int64_t now_ns):
        """Return the seconds of work that each job has done, including work from before the replay began."""
        return mean_seconds(self, jobs_Q, now_ns, is_progress=True)

    def running(self, const int64_t[::1] jobs_Q not None):
        """Return, for each job, whether any of its units is submitted or running."""
        return np.asarray(self.active_J).take(jobs_Q) > 0


cdef inline bint is_queued(int state) noexcept:
    return state == WAITING or state == SUBMITTED


cdef inline bint is_active(int state) noexcept:
    return state == SUBMITTED or state == RUNNING


cdef mean_seconds(Jobs jobs, const int64_t[::1] jobs_Q, int64_t now_ns, bint is_progress):
    """Return the progress (if ``is_progress``) or the remaining time of each job in seconds, averaged over its units."""
    seconds_Q = np.empty(jobs_Q.shape[0])
    cdef double[::1] out_Q = seconds_Q
    cdef Py_ssize_t position, job, unit, count
    cdef double total_ns
    for position in range(jobs_Q.shape[0]):
        job = jobs_Q[position]
        count = 1 if jobs.gang_J[job] else jobs.size_J[job]
        total_ns = 0
        for unit in range(jobs.first_pod_J[job], jobs.first_pod_J[job] + count):
            if is_progress:
                total_ns += jobs.done_ns_J[job] + jobs.progress_ns(unit, now_ns)
            else:
                total_ns += jobs.remaining_ns(unit, now_ns)
        out_Q[position] = total_ns / count / 1e9 if is_progress or jobs.work_ns_J[job] != ENDLESS else INFINITY
    return seconds_Q
