"""Submit the jobs of a workload trace: create their Pods when they may start, and again after they were interrupted.

A job may start once it has arrived and the jobs that it depends on have ended. A *gang* is a job whose Pods run together or not at all.
An *attempt* is one submission of a Pod.

The next attempt is created only after the scheduler has seen the previous one end, as with a real controller. Otherwise a preempted Pod
would be scheduled before its preemptor, and with a constraint across nodes it could be preempted again and again.

A job is *cancelled* when its ``cancel_after`` has passed, or when an allocator rejects it. Its Pods then end, and none is created again.

Jobs and Pods are indexes into the trace, and a unit is the index of its first Pod. The suffix of an array's name gives its length: J jobs,
P Pods, E dependencies between jobs. feed.pxd explains the fields, and defines NEVER and the states of a Pod, such as COMPLETED.
"""

from kubesim._core.replay.position cimport ENDLESS
from kubesim._core.replay.steps cimport PRIORITY_DELETION, PRIORITY_EXIT, PRIORITY_NORMAL, PRIORITY_RESUBMIT, pop, push

import numpy as np

cdef int64_t LIFETIME_NS_MIN = 1_000_000_000  # the minimum lifetime of a Pod whose deletion time the trace records

cdef enum:  # the actions of ``TraceFeed.act``
    ARRIVE, RESUBMIT, CANCEL

SETBACKS_MAX = 1000  # a job that is evicted or fails this often in a row, without saving any work, is given up


cdef class PodStore(Actor):
    """The interface to where the Pods exist: a cluster or an in-memory store. It calls ``TraceFeed.handle_end`` when a Pod has ended."""

    cpdef int create(self, Py_ssize_t pod) except -1:
        """Create a new attempt of a Pod."""
        raise NotImplementedError

    cpdef int interrupt(self, Py_ssize_t pod, int state) except -1:
        """End a Pod now in ``state``, if it exists."""
        raise NotImplementedError

    def send_early(self):
        """Show the writes so far to the scheduler before it can act in this instant, if the store has a say in that."""


cdef class JobFeed(Actor):
    """What batch queues and the results need of a replay, in either loop. The trace's time 0 is the moment when the feed is created.

    A batch queue can delay the creation of Pods by setting two callbacks. ``gate(job)`` then receives each job that may start, and
    ``requeue(pod)`` the first Pod of each interrupted unit. The queue calls ``submit`` or ``release`` when it is their turn.

    ``on_bind`` and ``on_end`` are lists of callbacks for the events of single Pods, and ``on_job_end`` for jobs.
    """

    def __init__(self, trace, EventQueue kernel not None, Progress progress):
        self.trace = trace
        self.kernel = kernel
        self.progress = progress
        self.origin_ns = kernel.now_ns
        self.on_bind = []
        self.on_end = []
        self.on_job_end = []
        self.abandoned = {}
        self.cancelled = {}
        self.rejected = set()

    @property
    def done(self):
        """Whether every job has ended."""
        raise NotImplementedError

    @property
    def awaits_cancellation(self):
        """Whether a job that has arrived will be cancelled, unless it ends before."""
        raise NotImplementedError

    def blocked_jobs(self):
        """Return the jobs that have arrived, and still wait for a job that they depend on."""
        return []

    cpdef int submit(self, Py_ssize_t job) except -1:
        """Create the Pods of a job."""
        raise NotImplementedError

    cpdef int release(self, Py_ssize_t pod) except -1:
        """Create the Pods of a unit that a batch queue has held back."""
        raise NotImplementedError

    cpdef int interrupt(self, Py_ssize_t pod, int state) except -1:
        """End a Pod now in ``state``, if it exists."""
        raise NotImplementedError


cdef class TraceFeed(JobFeed):
    """Submits the jobs of a trace to a ``PodStore``."""

    def __init__(self, trace, Progress progress not None, PodStore store not None, int64_t latency_ns):
        JobFeed.__init__(self, trace, progress.kernel, progress)
        self.store = store
        self.latency_ns = latency_ns
        self.arrival_ns_J = int64_array(trace.arrival_ns_J)
        self.first_pod_J = int64_array(trace.first_pod_J)
        self.size_J = progress.size_J
        self.job_P = int64_array(trace.job_P)
        self.gang_J = np.ascontiguousarray(trace.gang_J, bool).view(np.uint8)
        self.unfinished_J = np.zeros(trace.job_count, np.int64)
        self.existing_J = np.zeros(trace.job_count, np.int64)
        self.is_restarting_J = np.zeros(trace.job_count, np.uint8)
        self.has_deletion_times = trace.deletion_ns_P is not None
        if self.has_deletion_times:
            self.deletion_ns_P = int64_array(trace.deletion_ns_P)
        self.has_dependencies = trace.after_E2 is not None
        if self.has_dependencies:
            self.awaited_J, self.first_follower_J, self.follower_E = index_dependencies(trace.after_E2, trace.job_count)
        if trace.cancel_after_ns_J is not None:
            self.cancel_after_ns_J = int64_array(trace.cancel_after_ns_J)
            self.cancel_timers = Timers(Step(progress.steps, self, CANCEL, PRIORITY_EXIT), trace.job_count)
        self.setbacks = {}
        self.interrupted_units = Fifo()
        self.arrival = Step(progress.steps, self, ARRIVE)
        self.resubmission = Step(progress.steps, self, RESUBMIT)
        self.schedule_next_arrival()

    @property
    def done(self):
        """Whether every job has ended."""
        return self.ended_count == self.size_J.shape[0]

    @property
    def awaits_cancellation(self):
        """Whether a job that has arrived will be cancelled, unless it ends before."""
        return self.cancel_timers is not None and self.cancel_timers.handle != 0

    def blocked_jobs(self):
        """Return the jobs that have arrived, and still wait for a job that they depend on."""
        if not self.has_dependencies:
            return []
        return [job for job in np.flatnonzero(self.awaited_J[: self.arrived_count]).tolist() if job not in self.cancelled]

    cdef int act(self, int action) except -1:
        if action == CANCEL:
            return cancel_due_jobs(self)
        return resubmit_next(self) if action == RESUBMIT else admit_arrivals(self)

    # ---- creating Pods -------------------------------------------------------------------------------------------------------

    cdef int schedule_next_arrival(self) except -1:
        if self.arrived_count < self.size_J.shape[0]:
            self.kernel.insert(self.origin_ns + self.arrival_ns_J[self.arrived_count], PRIORITY_NORMAL, self.arrival, ())
        return 0

    cdef int admit(self, Py_ssize_t job) except -1:
        """Create the Pods of a job that may start, or hand the job to the batch queue if there is one."""
        if is_cancelled(self, job):
            return 0
        if self.gate is None:
            return self.create_job(job)
        self.gate(job)
        return 0

    cpdef int submit(self, Py_ssize_t job) except -1:
        """Create the Pods of a job. Raises ValueError unless it has arrived and has no Pods."""
        if not 0 <= job < self.arrived_count or self.unfinished_J[job]:
            raise ValueError(f"job {job} has not arrived, or was submitted already")
        return self.create_job(job)

    cpdef int release(self, Py_ssize_t pod) except -1:
        """Create a Pod that a batch queue has held back. If it belongs to a gang, create the whole gang."""
        cdef Py_ssize_t job = self.job_P[pod]
        if self.gang_J[job]:
            return self.submit(job)
        if not self.unfinished_J[job]:
            self.unfinished_J[job] = self.size_J[job]  # this is the job's first Pod to be released
        return self.create_pod(pod)

    cdef int create_job(self, Py_ssize_t job) except -1:
        cdef Py_ssize_t index
        self.unfinished_J[job] = self.size_J[job]
        self.is_restarting_J[job] = False
        for index in range(self.size_J[job]):  # ``pod_at`` finds each Pod, since those of a job that has grown are not consecutive
            self.create_pod(self.progress.pod_at(self.first_pod_J[job], index))
        return 0

    cdef int create_pod(self, Py_ssize_t pod) except -1:
        if is_cancelled(self, self.job_P[pod]):
            return 0
        self.existing_J[self.job_P[pod]] += 1
        self.progress.pod_P[pod].attempt_count += 1
        self.store.create(pod)
        return self.schedule_deletion(pod) if self.has_deletion_times else 0

    cdef int schedule_deletion(self, Py_ssize_t pod) except -1:
        """Schedule the deletion of a Pod at the time that the trace records for it, if any."""
        cdef int64_t time_ns
        if self.deletion_ns_P[pod] != NEVER:
            time_ns = max(self.origin_ns + self.deletion_ns_P[pod], self.kernel.now_ns + LIFETIME_NS_MIN)
            # The cast gives the bound Python method, which the event queue can call.
            self.kernel.insert(time_ns, PRIORITY_DELETION, (<object> self.store).interrupt, (pod, DELETED))
        return 0

    # ---- ending Pods ---------------------------------------------------------------------------------------------------------

    cpdef int interrupt(self, Py_ssize_t pod, int state) except -1:
        """End a Pod now in ``state``, if it exists."""
        return self.store.interrupt(pod, state)

    def reject(self, Py_ssize_t job):
        """Cancel a job for an allocator."""
        self.cancel(job, is_rejection=True)

    cdef int cancel(self, Py_ssize_t job, bint is_rejection) except -1:
        """End a job that has arrived, unless it has ended or completes in this instant. The work of its Pods is not lost."""
        cdef Py_ssize_t unit, index, pod, first_pod = self.first_pod_J[job]
        cdef Py_ssize_t unit_count = 1 if self.gang_J[job] else self.size_J[job]
        cdef list units = [unit for unit in range(first_pod, first_pod + unit_count) if not has_exited(self.progress, unit)]
        if not units:
            return 0
        self.progress.changed_ns = self.kernel.now_ns
        self.cancelled[job] = self.kernel.now_ns - self.origin_ns
        if is_rejection:
            self.rejected.add(job)
        for unit in units:
            self.progress.end(unit)
        if not self.existing_J[job]:
            return self.end_job(job)
        for unit in units:
            for index in range(self.progress.unit_P[unit].size):
                pod = self.progress.pod_at(unit, index)
                self.progress.stop(pod)
                self.store.interrupt(pod, CANCELLED)
        return 0

    cpdef int handle_end(self, Py_ssize_t pod, int state) except -1:
        """Handle the end of a Pod whose object is gone. Unless it finished, submit it again or, if it is in a gang, the whole gang."""
        return self.end_pod(pod, state)

    cdef int end_pod(self, Py_ssize_t pod, int state) except -1:
        """Implement ``handle_end``; compiled callers come here directly. Update the progress, and then restart or end the Pod's unit."""
        cdef Py_ssize_t job = self.job_P[pod]
        cdef Py_ssize_t unit = self.progress.pod_P[pod].unit
        self.existing_J[job] -= 1
        if is_cancelled(self, job):
            return end_cancelled_pod(self, job, pod, state)
        cdef bint has_finished = state == COMPLETED or state == TIMED_OUT
        # A Pod with a recorded deletion time is never submitted again, however it has ended.
        cdef bint is_final = has_finished or (self.has_deletion_times and self.deletion_ns_P[pod] != NEVER)
        if has_finished or (is_final and state == DELETED):
            self.progress.stop(pod)
        else:
            self.progress.crash(pod)  # the work since the last checkpoint is lost
            if self.cancel_timers is not None and is_overdue(self, job):  # it was spared, since it seemed to complete in that instant
                self.cancel_timers.set(job, self.kernel.now_ns)
        for callback in self.on_end:
            callback(pod, state)
        if self.gang_J[job]:
            if not is_final and not self.is_restarting_J[job]:
                begin_restart(self, job, unit, state)
            return count_down_gang(self, job, unit)
        if not is_final:
            self.count_setback(unit, state)
            if job not in self.abandoned:
                return self.resubmit_later(unit)  # the Pod stays counted in ``unfinished_J``
        self.unfinished_J[job] -= 1
        self.progress.end(unit)
        return 0 if self.unfinished_J[job] else self.end_job(job)

    cdef int count_setback(self, Py_ssize_t unit, int state) except -1:
        return count_setback(self, self.setbacks, unit, state)

    cdef int resubmit_later(self, Py_ssize_t unit) except -1:
        """Submit an interrupted unit again after one watch latency, or hand it to the batch queue if there is one."""
        if self.requeue is not None:
            self.requeue(unit)
            return 0
        push(self.interrupted_units, unit)
        self.kernel.insert(self.kernel.now_ns + self.latency_ns, PRIORITY_RESUBMIT, self.resubmission, ())
        return 0

    cdef int end_job(self, Py_ssize_t job) except -1:
        """Count a job as ended, and admit the jobs that have waited only for this one."""
        cdef Py_ssize_t edge, follower
        self.ended_count += 1
        if self.cancel_timers is not None:
            self.cancel_timers.cancel(job)
        for callback in self.on_job_end:
            callback(job)
        if self.has_dependencies and job not in self.abandoned:
            for edge in range(self.first_follower_J[job], self.first_follower_J[job + 1]):
                follower = self.follower_E[edge]
                self.awaited_J[follower] -= 1
                if not self.awaited_J[follower] and follower < self.arrived_count:
                    self.admit(follower)
        if self.stops_when_done and self.ended_count == self.size_J.shape[0]:
            self.kernel.stop_requested = True
        return 0


cdef inline int admit_arrivals(TraceFeed feed) except -1:
    """Count the jobs whose arrival time has come, and admit those that wait for no other job."""
    cdef Py_ssize_t job
    cdef int64_t now_ns = feed.kernel.now_ns - feed.origin_ns
    while feed.arrived_count < feed.size_J.shape[0] and feed.arrival_ns_J[feed.arrived_count] <= now_ns:
        job = feed.arrived_count
        feed.arrived_count += 1
        if feed.cancel_timers is not None:
            schedule_cancellation(feed, job)
        if not (feed.has_dependencies and feed.awaited_J[job]):
            feed.admit(job)
    return feed.schedule_next_arrival()


cdef inline bint is_cancelled(TraceFeed feed, Py_ssize_t job) except -1:
    return len(feed.cancelled) > 0 and job in feed.cancelled


cdef bint is_overdue(TraceFeed feed, Py_ssize_t job) noexcept:
    cdef int64_t after_ns = feed.cancel_after_ns_J[job]
    return after_ns != NEVER and feed.origin_ns + feed.arrival_ns_J[job] + after_ns <= feed.kernel.now_ns


cdef int schedule_cancellation(TraceFeed feed, Py_ssize_t job) except -1:
    """Set the timer of a job that arrives, or cancel it now, so that no queue sees it."""
    cdef int64_t after_ns = feed.cancel_after_ns_J[job]
    if after_ns == 0:
        return feed.cancel(job, is_rejection=False)
    return 0 if after_ns == NEVER else feed.cancel_timers.set(job, feed.kernel.now_ns + after_ns)


cdef int cancel_due_jobs(TraceFeed feed) except -1:
    """Run beside the exits of an instant, and so before a queue or the scheduler can start one of these jobs."""
    cdef Py_ssize_t job
    while (job := feed.cancel_timers.pop_due()) >= 0:
        feed.cancel(job, is_rejection=False)
    feed.store.send_early()  # or the scheduler might try to bind a Pod that is gone
    return 0


cdef bint has_exited(Progress progress, Py_ssize_t unit) noexcept:
    """Return whether a unit has ended, or reaches the end of its work or its time limit in this instant."""
    if progress.unit_P[unit].is_over:
        return True
    if progress.unit_P[unit].is_scripted and progress.is_working(unit):  # only its kubelet knows when it exits
        return False
    return progress.running_ns(unit) > 0 and progress.time_left_ns(unit) == 0


cdef int end_cancelled_pod(TraceFeed feed, Py_ssize_t job, Py_ssize_t pod, int state) except -1:
    """Count the end of a Pod of a cancelled job, which ends with the last one."""
    feed.progress.stop(pod)
    feed.progress.end(feed.progress.pod_P[pod].unit)
    for callback in feed.on_end:
        callback(pod, state)
    return 0 if feed.existing_J[job] else feed.end_job(job)


cdef inline int resubmit_next(TraceFeed feed) except -1:
    """Create the Pods of the unit that ``resubmit_later`` has queued first."""
    cdef Py_ssize_t unit = pop(feed.interrupted_units)
    if feed.gang_J[feed.job_P[unit]]:
        return feed.create_job(feed.job_P[unit])
    return feed.create_pod(unit)


cdef int begin_restart(TraceFeed feed, Py_ssize_t job, Py_ssize_t unit, int state) except -1:
    """Interrupt the other Pods of a gang, one of which was interrupted in ``state``. Each of them comes back to ``end_pod``."""
    cdef Py_ssize_t index
    feed.count_setback(unit, state)
    feed.is_restarting_J[job] = True
    for index in range(feed.size_J[job]):
        feed.store.interrupt(feed.progress.pod_at(unit, index), state if is_deliberate(state) else EVICTED)
    return 0


cdef inline int count_down_gang(TraceFeed feed, Py_ssize_t job, Py_ssize_t unit) except -1:
    """Count the end of one Pod of a gang. After the last one, submit a restarting gang again, and end any other."""
    feed.unfinished_J[job] -= 1
    if feed.unfinished_J[job]:
        return 0
    if feed.is_restarting_J[job] and job not in feed.abandoned:
        return feed.resubmit_later(unit)
    feed.progress.end(unit)
    return feed.end_job(job)


cdef inline bint is_deliberate(int state) noexcept:
    return state == PREEMPTED or state == SUSPENDED


def count_setback(JobFeed feed, dict setbacks, Py_ssize_t unit, int state):
    """Count a setback of a unit. After too many without any saved work, give the job up so that the replay can end."""
    cdef bint is_setback = not is_deliberate(state) or (state == SUSPENDED and not feed.progress.keeps_progress)
    if not is_setback or feed.progress.remaining_ns(unit) == ENDLESS:  # a unit that runs forever is not expected to finish
        return 0
    saved_ns = feed.progress.done_ns(unit)
    previous_saved_ns, count = setbacks.get(unit, (saved_ns, 0))
    count = count + 1 if previous_saved_ns == saved_ns else 1
    setbacks[unit] = (saved_ns, count)
    if count >= SETBACKS_MAX:
        feed.abandoned[int(feed.trace.job_P[unit])] = unit
    return 0


def index_dependencies(after_E2, Py_ssize_t job_count):
    """Index the dependencies between jobs. Each row of ``after_E2`` is (a job, a job that must end before it starts).

    Return ``awaited_J``, the number of jobs that each job waits for, and then ``first_follower_J`` and ``follower_E``. The jobs that wait
    for job j are ``follower_E[first_follower_J[j] : first_follower_J[j + 1]]``.
    """
    # ``lexsort`` sorts by its last key first, so this orders the rows by the awaited job, and then splits them into the two columns.
    follower_E, awaited_E = after_E2[np.lexsort(after_E2.T)].T
    first_follower_J = np.searchsorted(awaited_E, np.arange(job_count + 1))
    return int64_array(np.bincount(follower_E, minlength=job_count)), int64_array(first_follower_J), int64_array(follower_E)


def int64_array(values):
    """Return the values as a contiguous int64 array."""
    return np.ascontiguousarray(values, np.int64)
