# Declarations for feed.pyx, which creates the Pods of a workload trace when their jobs arrive, and again after an interruption.
#
# Jobs and Pods are indexes into the trace. The suffix of an array's name gives its length: J jobs, P Pods, E dependencies between jobs.
# A *gang* is a job whose Pods run together or not at all.
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.kernel.event_queue cimport EventQueue
from kubesim._core.replay.progress cimport Progress
from kubesim._core.replay.steps cimport Actor, Fifo, Step
from kubesim._core.replay.timers cimport Timers

cdef enum:  # the states of a Pod; they must match kubesim.results.attempts.State
    UNSCHEDULED, UNSCHEDULABLE, STARTING, RUNNING, COMPLETED, PREEMPTED, TIMED_OUT, DELETED, EVICTED, SCHEDULER_ERROR, SUSPENDED
    FAILED, TAINTED, UNREADY, TERMINATED, ORPHANED, CANCELLED

cdef enum:
    NEVER = -1  # a time or number that is not set


cdef class PodStore(Actor):
    cpdef int create(self, Py_ssize_t pod) except -1
    cpdef int interrupt(self, Py_ssize_t pod, int state) except -1


cdef class JobFeed(Actor):
    cdef readonly EventQueue kernel
    cdef readonly object trace
    cdef readonly Progress progress   # None in an array loop without a batch queue or quotas
    cdef readonly int64_t origin_ns   # the simulated time that corresponds to time 0 of the trace
    # A batch queue sets these two callbacks to decide when Pods are created. The feed then calls gate(job) for each job that may start,
    # and requeue(unit) for each interrupted unit, instead of creating their Pods.
    cdef public object gate, requeue
    cdef public bint stops_when_done  # whether to stop the event loop when the last job has ended
    cdef readonly list on_bind, on_end, on_job_end  # lists of callbacks, which get (pod, node name), (pod, state) and (job)
    cdef readonly Py_ssize_t arrived_count, ended_count  # numbers of jobs
    cdef readonly dict abandoned      # job -> its unit that had too many setbacks; such a job is not submitted again
    cdef readonly dict cancelled      # job -> when it was cancelled, on the trace's clock
    cdef readonly set rejected        # those of them that an allocator has ended

    cpdef int submit(self, Py_ssize_t job) except -1
    cpdef int release(self, Py_ssize_t pod) except -1
    cpdef int interrupt(self, Py_ssize_t pod, int state) except -1


cdef class TraceFeed(JobFeed):
    cdef PodStore store
    cdef int64_t latency_ns           # the watch latency
    # Each job's arrival time, first Pod and number of Pods; each Pod's job and recorded deletion time.
    cdef const int64_t[::1] arrival_ns_J, first_pod_J, size_J, job_P, deletion_ns_P
    cdef const uint8_t[::1] gang_J    # whether the job is a gang
    cdef int64_t[::1] unfinished_J    # the number of Pods that were submitted and have not finished
    cdef int64_t[::1] existing_J      # the number of Pods that were created, and of whose end the feed has not heard
    cdef uint8_t[::1] is_restarting_J  # whether the Pods of this gang are being ended so that it can be created again
    cdef bint has_deletion_times      # whether the trace records when Pods were deleted (``deletion_ns_P``)
    cdef bint has_dependencies        # whether some jobs must wait for others to end; if not, the next three arrays are not set
    cdef int64_t[::1] awaited_J       # the number of jobs for whose end this job still waits
    # The jobs that wait for job j are ``follower_E[first_follower_J[j] : first_follower_J[j + 1]]``.
    cdef const int64_t[::1] first_follower_J, follower_E
    cdef Timers cancel_timers         # by job; None if the trace has no ``cancel_after``, and the next array is then not set
    cdef const int64_t[::1] cancel_after_ns_J
    # A *setback* is an eviction or a failure of a unit, or a suspension that saves nothing.
    cdef dict setbacks                # unit -> (its saved work, the number of setbacks since that work last grew)
    cdef Fifo interrupted_units       # the units for which ``resubmission`` is scheduled
    cdef Step arrival, resubmission   # the events that admit the jobs that are due, and that submit one interrupted unit again

    cpdef int handle_end(self, Py_ssize_t pod, int state) except -1
    cdef int schedule_next_arrival(self) except -1
    cdef int admit(self, Py_ssize_t job) except -1
    cdef int create_job(self, Py_ssize_t job) except -1
    cdef int create_pod(self, Py_ssize_t pod) except -1
    cdef int schedule_deletion(self, Py_ssize_t pod) except -1
    cdef int end_pod(self, Py_ssize_t pod, int state) except -1
    cdef int cancel(self, Py_ssize_t job, bint is_rejection) except -1
    cdef int count_setback(self, Py_ssize_t unit, int state) except -1
    cdef int resubmit_later(self, Py_ssize_t unit) except -1
    cdef int end_job(self, Py_ssize_t job) except -1
