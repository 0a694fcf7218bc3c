# Declarations for queue.pyx, the scheduling queue. A Pod is in flight from when it is popped until its attempt ends.
from libc.stdint cimport int64_t

from kubesim._core.scheduler.heap cimport PodHeap
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.waiting cimport Ordering, QueuedPod, Unschedulable


cdef class Queue:
    cdef public object gate       # runs PreEnqueue: returns (plugin, message) for a gated Pod, else None; None itself gates no Pod
    cdef readonly object hints    # the ``HintGroups``
    cdef set hinted_events        # the events that have a hint; None until they are needed
    cdef Ordering ordering
    cdef int64_t start_ns         # the origin of the periodic flush of Pods that have been unschedulable for long
    cdef int64_t flush_period_ns, waiting_max_ns
    cdef int64_t ticket           # the last sequence number that ``push`` has assigned
    cdef readonly dict pods       # all Pods in the queue or in flight, by uid
    cdef readonly PodHeap active, backoff, error_backoff
    cdef readonly Unschedulable waiting
    cdef readonly dict gated      # gating plugin (see ``gate_group``) -> uid -> Pod
    cdef readonly dict in_flight  # uid -> the position in ``recorded`` at which the Pod was popped
    cdef list recorded            # events seen while Pods were in flight: (uid, or "" for all Pods; (event, old, new))
    cdef int64_t recorded_offset  # the position of the first element of that list

    cpdef int add(self, PodInfo info, int64_t now_ns) except -1
    cpdef int update(self, PodInfo info, changes, old, int64_t now_ns) except -1
    cpdef QueuedPod pop(self, int64_t now_ns)
    cpdef QueuedPod take(self, uid)
    cpdef int done(self, uid) except -1
    cpdef int fail(self, QueuedPod queued, tuple plugins, int64_t now_ns, int64_t copies=*) except -1
    cpdef Py_ssize_t event(self, event, old, new, int64_t now_ns, except_uid=*) except -1
    cpdef int flush(self, int64_t now_ns) except -1
    cpdef bint has_ready(self, int64_t now_ns) except -1
    cdef bint reads_objects(self) except -1
    cdef bint is_backing_off(self) except -1
    cdef int64_t deadline_ns(self) except -2
    cdef int begin_flight(self, QueuedPod queued) except -1
    cdef int end_flight(self, uid) except -1
    cdef int enqueue_active(self, QueuedPod queued) except -1
    cdef int requeue(self, QueuedPod queued, int64_t now_ns) except -1
    cdef int push(self, QueuedPod queued, place) except -1
    cdef int end_backoffs(self, PodHeap heap, int64_t now_ns) except -1
    cdef int64_t backoff_end_ns(self, QueuedPod queued) noexcept
    cdef int64_t flush_ns(self, QueuedPod queued) noexcept
