# Declarations for feed.pyx, which submits the jobs of a workload trace. Dimension key: J jobs, P Pods of the trace.
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.kernel.event_queue cimport EventQueue

cdef enum:  # kubesim.results.attempts.State
    UNSCHEDULED, UNSCHEDULABLE, STARTING, RUNNING, COMPLETED, PREEMPTED, TIMED_OUT, DELETED, EVICTED, SCHEDULER_ERROR, SUSPENDED

cdef enum:
    NEVER = -1  # a time or number that is not set


cdef class Feed:
    cdef readonly EventQueue kernel
    cdef readonly object trace
    cdef readonly int64_t origin_ns   # the simulated time that corresponds to time 0 of the trace
    cdef object create                # creates a Pod of the trace
    cdef readonly object interrupt    # ends a Pod now in a given state, if it exists
    cdef public object gate, requeue  # if set, a queue receives arriving jobs and interrupted Pods, and creates their Pods later
    cdef public bint stops_when_done
    cdef readonly list on_bind, on_unschedulable, on_end, on_job_end
    cdef readonly Py_ssize_t arrived_count, ended_count  # numbers of jobs
    cdef const int64_t[::1] arrival_ns_J, first_pod_J, size_J, job_P, gone_ns_P
    cdef const uint8_t[::1] gang_J
    cdef int64_t[::1] live_J          # the number of Pods that were submitted and have not finished
    cdef uint8_t[::1] restarts_J      # whether the Pods of this gang are being ended so that it can be created again
    cdef bint has_deletion_times      # whether the trace records when Pods were deleted (``gone_ns_P``)
    cdef object arrive_call

    cpdef int submit(self, Py_ssize_t job) except -1
    cpdef int release(self, Py_ssize_t pod) except -1
    cpdef int handle_end(self, Py_ssize_t pod, int state) except -1
    cdef int create_job(self, Py_ssize_t job) except -1
    cdef int schedule_deletion(self, Py_ssize_t pod) except -1
    cdef int schedule_next_arrival(self) except -1
