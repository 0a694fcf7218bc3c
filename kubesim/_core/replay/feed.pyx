"""Submit the jobs of a workload trace: create their Pods when they arrive, and recreate Pods that were preempted or evicted.

A trace is a table of recorded jobs. A gang is a job whose Pods must all run together, so it restarts as a whole. Jobs and Pods are
identified by their index. Arrays that end in ``_J`` have an entry per job, and those in ``_P`` one per Pod.
"""

from libc.stdint cimport int64_t

from kubesim._core.kernel.event_queue cimport EventQueue

import numpy as np

cdef int64_t LIFETIME_NS_MIN = 1_000_000_000  # the minimum lifetime of a Pod whose deletion time the trace records

cdef enum:  # event priorities: deletions run after the arrivals of the same instant
    ARRIVAL_PRIORITY = 0
    DELETION_PRIORITY = 1


cdef class TraceFeed:
    """Submits the jobs of a trace.

    A batch queue can delay the creation of Pods by setting two callbacks. ``gate(job)`` then receives each arriving job, and
    ``requeue(pod)`` each interrupted Pod. The queue calls ``submit`` or ``release`` when they may start.

    ``on_bind``, ``on_unschedulable`` and ``on_end`` are lists of callbacks for the events of single Pods, and ``on_job_end`` for jobs.

    Args:
        kernel: The event loop; the trace's time 0 is now.
        trace: The trace.
        create: Creates a Pod. The caller must call ``handle_end`` when that Pod has ended.
        interrupt: Ends a Pod now as PREEMPTED, EVICTED, SUSPENDED or DELETED, if it exists.
    """

    def __init__(self, EventQueue kernel not None, trace, create, interrupt):
        self.kernel, self.trace = kernel, trace
        self.origin_ns = kernel.now_ns
        self.create, self.interrupt = create, interrupt
        self.on_bind, self.on_unschedulable, self.on_end, self.on_job_end = [], [], [], []
        self.arrival_ns_J = int64_array(trace.arrival_ns_J)
        self.first_pod_J = int64_array(trace.first_pod_J)
        self.size_J = int64_array(trace.size_J)  # the job's number of Pods
        self.job_P = int64_array(trace.job_P)
        self.gang_J = np.ascontiguousarray(trace.gang_J, bool).view(np.uint8)
        self.unfinished_J = np.zeros(trace.job_count, np.int64)  # how many of the job's Pods were submitted and have not finished
        self.is_restarting_J = np.zeros(trace.job_count, np.uint8)
        self.has_deletion_times = trace.deletion_ns_P is not None
        if self.has_deletion_times:
            self.deletion_ns_P = int64_array(trace.deletion_ns_P)  # when the Pod was deleted, or NEVER
        self.arrive_call = self._arrive
        self.schedule_next_arrival()

    @property
    def done(self):
        """Whether every job has ended."""
        return self.ended_count == self.size_J.shape[0]

    cdef int schedule_next_arrival(self) except -1:
        if self.arrived_count < self.size_J.shape[0]:
            self.kernel.insert(self.origin_ns + self.arrival_ns_J[self.arrived_count], ARRIVAL_PRIORITY, self.arrive_call, ())
        return 0

    def _arrive(self):
        cdef int64_t now_ns = self.kernel.now_ns - self.origin_ns
        while self.arrived_count < self.size_J.shape[0] and self.arrival_ns_J[self.arrived_count] <= now_ns:
            self.arrived_count += 1
            if self.gate is None:
                self.submit(self.arrived_count - 1)
            else:
                self.gate(self.arrived_count - 1)
        self.schedule_next_arrival()

    cpdef int submit(self, Py_ssize_t job) except -1:
        """Create the Pods of a job. Raises ValueError unless it has arrived and has no Pods."""
        cdef Py_ssize_t pod
        if not 0 <= job < self.arrived_count or self.unfinished_J[job]:
            raise ValueError(f"job {job} has not arrived, or was submitted already")
        self.create_job(job)
        if self.has_deletion_times:
            for pod in range(self.first_pod_J[job], self.first_pod_J[job] + self.size_J[job]):
                self.schedule_deletion(pod)
        return 0

    cpdef int release(self, Py_ssize_t pod) except -1:
        """Create a Pod that a batch queue has held back. If it belongs to a gang, create the whole gang."""
        cdef Py_ssize_t job = self.job_P[pod]
        if self.gang_J[job]:
            return self.submit(job)
        if not self.unfinished_J[job]:
            self.unfinished_J[job] = self.size_J[job]  # this is the job's first Pod to be released
        self.create(pod)
        return self.schedule_deletion(pod)

    cdef int schedule_deletion(self, Py_ssize_t pod) except -1:
        cdef int64_t time_ns
        if self.has_deletion_times and self.deletion_ns_P[pod] != NEVER:
            time_ns = max(self.origin_ns + self.deletion_ns_P[pod], self.kernel.now_ns + LIFETIME_NS_MIN)
            self.kernel.insert(time_ns, DELETION_PRIORITY, self.interrupt, (pod, DELETED))
        return 0

    cdef int create_job(self, Py_ssize_t job) except -1:
        cdef Py_ssize_t pod
        self.unfinished_J[job], self.is_restarting_J[job] = self.size_J[job], False
        for pod in range(self.first_pod_J[job], self.first_pod_J[job] + self.size_J[job]):
            self.create(pod)
        return 0

    cpdef int handle_end(self, Py_ssize_t pod, int state) except -1:
        """Handle the end of a Pod whose object is gone. Unless it finished, recreate it or, if it is in a gang, the whole gang."""
        cdef Py_ssize_t other, job = self.job_P[pod]
        # The end is final if the Pod has finished, or if the trace records its deletion. Such a Pod is not created again.
        cdef bint is_final = state == COMPLETED or state == TIMED_OUT or (self.has_deletion_times and self.deletion_ns_P[pod] != NEVER)
        for callback in self.on_end:
            callback(pod, state)
        if not is_final and not self.gang_J[job]:
            if self.requeue is None:
                self.create(pod)
            else:
                self.requeue(pod)
            return 0
        self.unfinished_J[job] -= 1
        if not is_final and not self.is_restarting_J[job]:  # the first Pod of a gang was interrupted, so end the others too
            self.is_restarting_J[job] = True
            for other in range(self.first_pod_J[job], self.first_pod_J[job] + self.size_J[job]):
                self.interrupt(other, state if state == PREEMPTED or state == SUSPENDED else EVICTED)
        if self.unfinished_J[job]:
            return 0
        if self.is_restarting_J[job]:  # the last Pod of an interrupted gang is gone, so the gang can start again
            if self.requeue is None:
                return self.create_job(job)
            self.requeue(self.first_pod_J[job])
            return 0
        self.ended_count += 1
        for callback in self.on_job_end:
            callback(job)
        if self.stops_when_done and self.ended_count == self.size_J.shape[0]:
            self.kernel.stop_requested = True
        return 0


def int64_array(values):
    """Return the values as a contiguous int64 array."""
    return np.ascontiguousarray(values, np.int64)
