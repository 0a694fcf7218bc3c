# Declarations for feed.pyx, which creates the Pods of a trace (a table of recorded jobs) at the jobs' arrival times.
# Jobs and Pods are identified by their index. Arrays that end in _J have an entry per job, and those in _P one per Pod.
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.kernel.event_queue cimport EventQueue

cdef enum:  # the states of a Pod; they must match kubesim.results.attempts.State
    UNSCHEDULED, UNSCHEDULABLE, STARTING, RUNNING, COMPLETED, PREEMPTED, TIMED_OUT, DELETED, EVICTED, SCHEDULER_ERROR, SUSPENDED

cdef enum:
    NEVER = -1  # a time or number that is not set


cdef class TraceFeed:
    cdef readonly EventQueue kernel   # the simulation's event loop
    cdef readonly object trace
    cdef readonly int64_t origin_ns   # the simulated time that corresponds to time 0 of the trace
    cdef object create                # create(pod) creates a Pod of the trace
    cdef readonly object interrupt    # interrupt(pod, state) ends a Pod now, if it exists
    # If set, gate(job) receives each arriving job, and requeue(pod) each interrupted Pod. A batch queue uses them to create Pods later.
    cdef public object gate, requeue
    cdef public bint stops_when_done  # whether to stop the event loop when the last job has ended
    cdef readonly list on_bind, on_unschedulable, on_end, on_job_end  # callbacks; the first three are for single Pods
    cdef readonly Py_ssize_t arrived_count, ended_count  # numbers of jobs
    # Each job's arrival time, first Pod and number of Pods; each Pod's job and recorded deletion time.
    cdef const int64_t[::1] arrival_ns_J, first_pod_J, size_J, job_P, deletion_ns_P
    cdef const uint8_t[::1] gang_J    # whether the job is a gang, whose Pods must all run together
    cdef int64_t[::1] unfinished_J    # the number of Pods that were submitted and have not finished
    cdef uint8_t[::1] is_restarting_J  # whether the Pods of this gang are being ended so that it can be created again
    cdef bint has_deletion_times      # whether the trace records when Pods were deleted (``deletion_ns_P``)
    cdef object arrive_call           # the bound method ``_arrive``, created only once

    cpdef int submit(self, Py_ssize_t job) except -1
    cpdef int release(self, Py_ssize_t pod) except -1
    cpdef int handle_end(self, Py_ssize_t pod, int state) except -1
    cdef int create_job(self, Py_ssize_t job) except -1
    cdef int schedule_deletion(self, Py_ssize_t pod) except -1
    cdef int schedule_next_arrival(self) except -1
