from libc.stdint cimport int64_t

from kubesim._core.scheduler.heap cimport PodHeap
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.waiting cimport Ordering, QueuedPod, Unschedulable


cdef class Queue:
    cdef public object gate          # PreEnqueue: returns (plugin, message) to keep a Pod out; None lets all Pods in
    cdef readonly object hints       # the ``HintGroups``
    cdef set hinted                  # the events that have a hint; None until they are needed
    cdef Ordering ordering
    cdef int64_t start_ns            # the checks for long waits count from here
    cdef int64_t flush_period_ns, waiting_max_ns
    cdef int64_t ticket              # the last one given out
    cdef readonly dict pods          # by uid, wherever they are
    cdef readonly PodHeap active, backoff, error_backoff
    cdef readonly Unschedulable waiting
    cdef readonly dict gated         # by the plugin that keeps them out, then by uid
    cdef readonly dict in_flight     # uid -> its position in the events recorded meanwhile
    cdef list recorded               # (uid, or "" for all Pods; event)
    cdef int64_t recorded_start      # the position of the first

    cpdef int add(self, PodInfo info, int64_t now_ns) except -1
    cpdef int update(self, PodInfo info, changes, old, int64_t now_ns) except -1
    cpdef QueuedPod pop(self, int64_t now_ns)
    cpdef QueuedPod take(self, uid)
    cpdef int done(self, uid) except -1
    cpdef int fail(self, QueuedPod queued, tuple plugins, int64_t now_ns, int64_t copies=*) except -1
    cpdef Py_ssize_t event(self, event, old, new, int64_t now_ns, but=*) except -1
    cpdef int flush(self, int64_t now_ns) except -1
    cpdef bint has_ready(self, int64_t now_ns) except -1
    cdef bint reads_objects(self) except -1
    cdef bint is_backing_off(self) except -1
    cdef int64_t deadline_ns(self) except -2
    cdef int take_off(self, QueuedPod queued) except -1
    cdef int land(self, uid) except -1
    cdef int enter(self, QueuedPod queued) except -1
    cdef int requeue(self, QueuedPod queued, int64_t now_ns) except -1
    cdef int push(self, QueuedPod queued, place) except -1
    cdef int end_backoffs(self, PodHeap heap, int64_t now_ns) except -1
    cdef int64_t backoff_end_ns(self, QueuedPod queued) noexcept
    cdef int64_t flush_ns(self, QueuedPod queued) noexcept
