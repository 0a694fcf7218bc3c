from libc.stdint cimport int64_t

from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.waiting cimport Cohort, Ordering, QueuedPod, Unschedulable


cdef class Queue:
    cdef public object gate
    cdef readonly object hints
    cdef set hinted
    cdef Ordering ordering
    cdef int64_t start_ns, flush_period_ns, waiting_max_ns, ticket
    cdef readonly dict pods
    # A heap of bursts: (sort key, first ticket, deque of (ticket, Pod)). Only the latest burst is added to.
    cdef readonly list active
    cdef object latest_key, latest
    cdef readonly QueuedPod only               # an active Pod that came while the heap was empty: most leave before the next comes
    cdef readonly int64_t only_ticket
    cdef readonly list backoff, error_backoff  # heaps of (end, sort key, ticket, Pod)
    cdef readonly Unschedulable waiting
    cdef readonly dict gated                   # by the plugin that keeps them out, then by uid
    cdef readonly dict in_flight               # uid -> its position in the events recorded meanwhile
    cdef list recorded                         # (uid, or "" for all Pods; event)
    cdef int64_t recorded_start

    cpdef int add(self, PodInfo info, int64_t now_ns) except -1
    cpdef QueuedPod pop(self, int64_t now_ns)
    cpdef QueuedPod take(self, uid)
    cpdef int done(self, uid) except -1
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
    cdef int push_active(self, QueuedPod queued) except -1
    cdef QueuedPod first_active(self)
    cdef int64_t backoff_end_ns(self, QueuedPod queued) noexcept
    cdef int64_t flush_ns(self, QueuedPod queued) noexcept
