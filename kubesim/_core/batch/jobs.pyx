"""``Jobs``: the state of each unit in a batch queue, such as WAITING or RUNNING, and the counts that follow from those states.

jobs.pxd lists the states of a unit, and explains the fields. How much work a unit has done is in the replay's ``Progress``.

The suffix of an array's name gives its length: J jobs, P Pods, Q the jobs that a caller asks about. ENDLESS is an infinite time.
A unit is a gang, or one Pod of any other job.
"""

cimport cython
from cpython.bytearray cimport PyByteArray_FromStringAndSize
from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.mem cimport PyMem_Free
from libc.math cimport INFINITY, NAN

from kubesim._core.batch.bit_set cimport allocate_bits, next_member, set_member
from kubesim._core.replay.buffers cimport memory_of
from kubesim._core.replay.position cimport ENDLESS
from kubesim._core.replay.progress cimport RUNNING_TOTAL

import numpy as np

cdef object frombuffer = np.frombuffer
cdef object BOOL = np.dtype(bool)
cdef object INT64 = np.dtype(np.int64)

cpdef enum:  # what ``Jobs.seconds`` can measure
    REMAINING  # the work left, with the cost of resuming
    ELAPSED    # the time run, from before the replay too, but not the time spent on resuming
    RUN_TIME   # all the time run in this replay; a second at twice the job's size in the trace counts as two
    STARTED
    ENDED
    DURATION   # all its work
    NOTHING    # 0 for all jobs, which then go by arrival


@cython.final
cdef class Jobs:
    """The state of every job and unit. Times are nanoseconds on the trace's clock. ``priority_J`` is contiguous int64."""

    def __init__(self, trace, Progress progress not None, priority_J):
        self.progress = progress
        self.priority_J = priority_J
        self.first_pod_J = progress.first_pod_J
        self.size_J = progress.size_view_J
        self.job_P = np.ascontiguousarray(trace.job_P, np.int64)
        self.gang_J = np.ascontiguousarray(trace.gang_J, bool).view(np.uint8)
        self.done_ns_J = np.array(trace.done_ns_J, np.int64)
        self.limit_ns_J = np.ascontiguousarray(trace.time_limit_ns_J, np.int64)
        self.has_deletion_times = trace.deletion_ns_P is not None
        self.state_P = np.zeros(trace.pod_count, np.uint8)
        self.bound_P = np.zeros(trace.pod_count, np.int32)
        self.estimate_ns_P = np.zeros(trace.pod_count, np.int64)
        self.remaining_ns_P = np.zeros(trace.pod_count, np.int64)
        self.queued_J = np.zeros(trace.job_count, np.int32)
        self.active_J = np.zeros(trace.job_count, np.int32)
        self.bound_J = np.zeros(trace.job_count, np.int32)
        self.search_start_J = np.full(trace.job_count, trace.pod_count, np.int64)  # no unit is queued yet
        self.started_ns_J, self.ended_ns_J, self.ended_jobs = np.full((3, trace.job_count), -1, np.int64)
        allocate_bits(&self.queued_jobs, trace.job_count)
        allocate_bits(&self.bound_jobs, trace.job_count)

    def __dealloc__(self):
        PyMem_Free(self.queued_jobs.words)
        PyMem_Free(self.bound_jobs.words)

    cdef Py_ssize_t next_queued(self, Py_ssize_t job, Py_ssize_t start) noexcept:
        """Return the job's first queued unit whose index is at least ``start``, or -1.

        No unit before ``search_start_J`` is queued. This search moves that mark forward, and ``set_state`` moves it back, so that the units
        of a large job that have started are not passed again and again.
        """
        cdef Py_ssize_t unit = max(start, self.search_start_J[job])
        cdef Py_ssize_t end = self.first_pod_J[job] + self.size_J[job]
        while self.queued_J[job] and unit < end:
            if is_queued(self.state_P[unit]):
                return unit
            if unit == self.search_start_J[job]:
                self.search_start_J[job] += 1
            unit += 1
        return -1

    cdef void set_state(self, Py_ssize_t unit, int state, int64_t now_ns) noexcept:
        """Change the state of a unit, and update the counters that depend on it."""
        cdef Py_ssize_t job = self.job_P[unit]
        cdef int before = self.state_P[unit]
        cdef int queued = <int> is_queued(state) - <int> is_queued(before)  # the change in queued units: -1, 0 or 1
        self.state_P[unit] = state
        self.queued_J[job] += queued
        self.queued_count += queued
        set_member(&self.queued_jobs, job, self.queued_J[job] > 0)
        self.active_J[job] += <int> is_active(state) - <int> is_active(before)
        if will_end(self, unit):
            self.ending_count += <int> (state == RUNNING) - <int> (before == RUNNING)
        if is_queued(state):
            self.search_start_J[job] = min(self.search_start_J[job], unit)
        if state == WAITING:
            self.estimate_ns_P[unit] = next_estimate_ns(self, unit)
            self.remaining_ns_P[unit] = self.progress.remaining_ns(unit)
        elif state == RUNNING and self.started_ns_J[job] < 0:
            self.started_ns_J[job] = now_ns

    cdef void count_bound(self, Py_ssize_t pod, int change) noexcept:
        """Record that a Pod has got a node (a ``change`` of 1), or has left it (-1)."""
        cdef Py_ssize_t job = self.job_P[pod]
        self.bound_P[unit_of(self, pod)] += change
        self.bound_J[job] += change
        set_member(&self.bound_jobs, job, self.bound_J[job] > 0)
        if self.holdings is not None:
            self.holdings.add(pod, change)

    cdef void end(self, Py_ssize_t job, int64_t now_ns) noexcept:
        """Record that a job has ended for good."""
        self.ended_ns_J[job] = now_ns
        self.ended_jobs[self.ended_count] = job
        self.ended_count += 1

    # ---- inputs for the function that ranks jobs; ``jobs_Q`` is contiguous int64 ---------------------------------------------

    def seconds(self, jobs_Q, int measure):
        """Return a measure of each job. A duration is the mean over the job's units. A start or an end that is still to come is NaN."""
        cdef Py_ssize_t position, count = len(jobs_Q)
        cdef const int64_t *job_Q = checked_jobs(self, jobs_Q)
        cdef bytearray seconds = PyByteArray_FromStringAndSize(NULL, count * sizeof(double))  # a memoryview costs more to set up
        cdef double *out_Q = <double *> <char *> seconds
        cdef int64_t time_ns
        for position in range(count):
            if measure == STARTED or measure == ENDED:
                time_ns = self.started_ns_J[job_Q[position]] if measure == STARTED else self.ended_ns_J[job_Q[position]]
                out_Q[position] = NAN if time_ns < 0 else time_ns / 1e9
            else:
                out_Q[position] = self.mean_seconds(job_Q[position], measure)
        return frombuffer(seconds)

    cdef double mean_seconds(self, Py_ssize_t job, int measure) noexcept:
        """Return the mean of any measure but STARTED and ENDED over the units of a job."""
        cdef Py_ssize_t unit, count = unit_count(self, job)
        cdef int64_t span_ns
        cdef double total_ns = 0
        if measure >= DURATION:
            span_ns = self.progress.unit_P[self.first_pod_J[job]].work_ns if measure == DURATION else 0
            return INFINITY if span_ns == ENDLESS else span_ns / 1e9
        for unit in range(self.first_pod_J[job], self.first_pod_J[job] + count):
            if measure == REMAINING:
                span_ns = self.remaining_ns_P[unit] if self.state_P[unit] == WAITING else self.progress.remaining_ns(unit)
            else:
                span_ns = self.progress.running_ns(unit)
            if measure == RUN_TIME:
                span_ns = self.progress.weighted_ns(job, unit, RUNNING_TOTAL, span_ns)
            if measure == ELAPSED:
                span_ns += self.done_ns_J[job] - self.progress.resuming_ns(unit)
            total_ns += INFINITY if span_ns == ENDLESS else <double> span_ns
        return (total_ns if count == 1 else total_ns / count) / 1e9

    def waiting(self):
        """Return the jobs that have a queued unit, in a read-only array."""
        return array_of(&self.queued_jobs)

    def bound(self):
        """Return the jobs that have a Pod on a node, in a read-only array."""
        return array_of(&self.bound_jobs)

    def ended(self):
        """Return a view of the jobs that have ended, in that order."""
        return np.asarray(self.ended_jobs)[: self.ended_count]

    def running(self, jobs_Q):
        """Return, for each job, whether any of its units is submitted or running."""
        cdef Py_ssize_t position, count = len(jobs_Q)
        cdef const int64_t *job_Q = checked_jobs(self, jobs_Q)
        cdef bytearray flags = PyByteArray_FromStringAndSize(NULL, count)
        cdef char *is_running_Q = flags
        for position in range(count):
            is_running_Q[position] = self.active_J[job_Q[position]] > 0
        return frombuffer(flags, BOOL)


cdef const int64_t *checked_jobs(Jobs jobs, jobs_Q) except? NULL:
    """Return the contents of an array of jobs. Raises IndexError if one does not exist, since a user can replace such an array."""
    cdef Py_ssize_t position, count = len(jobs_Q)
    cdef const int64_t *job_Q = <const int64_t *> memory_of(jobs_Q, count * sizeof(int64_t))
    for position in range(count):
        if not 0 <= job_Q[position] < jobs.queued_J.shape[0]:
            raise IndexError(f"there is no job {job_Q[position]}")
    return job_Q


cdef object array_of(const BitSet *jobs):
    cdef bytes memory = PyBytes_FromStringAndSize(NULL, jobs.count * sizeof(int64_t))
    cdef int64_t *job_Q = <int64_t *> <char *> memory
    cdef Py_ssize_t position, job = -1
    for position in range(jobs.count):
        job = next_member(jobs, job + 1)
        job_Q[position] = job
    return frombuffer(memory, INT64)


cdef inline bint is_queued(int state) noexcept:
    return state == WAITING or state == SUBMITTED


cdef inline bint is_active(int state) noexcept:
    return state == SUBMITTED or state == RUNNING


cdef int64_t next_estimate_ns(Jobs jobs, Py_ssize_t unit) noexcept:
    """Return how long a waiting unit is expected to run: for what is left of its time limit, or else of its work at speed 1."""
    cdef int64_t limit_left_ns = jobs.limit_ns_J[jobs.job_P[unit]] - jobs.progress.unit_P[unit].saved.clock_ns
    return max(jobs.progress.time_left_ns(unit), limit_left_ns, 1)
