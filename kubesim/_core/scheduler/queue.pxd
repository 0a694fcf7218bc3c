# Declarations for queue.pyx, the scheduling queue. A Pod is in flight from when it is popped until its attempt ends.
from libc.stdint cimport int64_t

from kubesim._core.scheduler.heap cimport PodHeap
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.waiting cimport Ordering, QueuedPod, Unschedulable


cdef class Queue:
    # The function that runs PreEnqueue. It returns (plugin, message) for a gated Pod, and otherwise None. If unset, no Pod is gated.
    cdef public object gate
    cdef readonly object hints    # a ``HintGroups``: evaluates the plugins' queueing hints, which say if an event may help a Pod
    cdef set hinted_events        # the events that have a hint; None until they are needed
    cdef Ordering ordering        # the sort order of the queue, and the back-off durations
    cdef int64_t start_ns         # the origin of the periodic flush of Pods that have been unschedulable for long
    cdef int64_t flush_period_ns  # the interval of that flush
    cdef int64_t waiting_max_ns   # how long a Pod must have been unschedulable for that flush to requeue it
    cdef int64_t ticket           # the last sequence number that ``push`` has assigned
    cdef readonly dict pods       # all Pods in the queue or in flight, by uid
    cdef readonly PodHeap active, backoff, error_backoff
    cdef readonly Unschedulable waiting  # the unschedulable Pods
    cdef readonly dict gated      # what gated Pods wait for (see ``gate_key``) -> uid -> Pod
    cdef readonly Py_ssize_t flight_count  # the Pods in flight
    # The events seen while Pods were in flight, as (uid, (event, old, new)). A uid of "" means that the event concerns all Pods.
    cdef list flight_events
    cdef Py_ssize_t kept_event_count  # how many events were left when some were last dropped
    cdef int64_t dropped_event_count  # how many events were dropped from the front of ``flight_events``; positions include them

    cpdef int add(self, PodInfo info, int64_t now_ns) except -1
    cpdef int update(self, PodInfo info, changes, old, int64_t now_ns) except -1
    cpdef QueuedPod pop(self, int64_t now_ns)
    cpdef QueuedPod take(self, uid)
    cpdef int done(self, uid) except -1
    cpdef int fail(self, QueuedPod queued, tuple plugins, int64_t now_ns, int64_t copies=*) except -1
    cpdef Py_ssize_t event(self, event, old, new, int64_t now_ns, except_uid=*) except -1
    cpdef int flush(self, int64_t now_ns) except -1
    cpdef bint has_ready(self, int64_t now_ns) except -1
    cdef bint needs_event_objects(self) except -1
    cdef bint is_backing_off(self) except -1
    cdef int64_t deadline_ns(self) except -2
    cdef int begin_flight(self, QueuedPod queued) except -1
    cdef int end_flight(self, QueuedPod queued, place) except -1
    cdef int enqueue_active(self, QueuedPod queued) except -1
    cdef int requeue(self, QueuedPod queued, int64_t now_ns) except -1
    cdef int push(self, QueuedPod queued, place) except -1
    cdef int end_backoffs(self, PodHeap heap, int64_t now_ns) except -1
    cdef int64_t backoff_end_ns(self, QueuedPod queued) noexcept
    cdef int64_t flush_ns(self, QueuedPod queued) noexcept
