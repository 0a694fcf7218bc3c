# Declarations for outcomes.pyx, which binds a Pod after its scheduling cycle, or requeues it and preempts for it.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.assumptions cimport Assumptions
from kubesim._core.scheduler.backlog cimport Backlog
from kubesim._core.scheduler.failure cimport Failure
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.queue cimport Queue
from kubesim._core.scheduler.waiting cimport QueuedPod


# Makes outcomes visible outside the scheduler, for example as API requests. A ``PodInfo`` is the scheduler's record of a Pod.
cdef class Publisher:
    cpdef bint bind_directly(self, PodInfo info) except -1
    cpdef bound(self, PodInfo info, node_name)
    cpdef skipped(self, PodInfo info)
    cpdef failed(self, PodInfo info, Failure failure, bint is_queued)
    cpdef clear_nomination(self, PodInfo info)
    cpdef evict(self, PodInfo preemptor, PodInfo victim, node_name)


@cython.final
cdef class Outcomes:
    cdef object kernel  # the simulation's event loop, for the current time
    cdef Queue queue
    cdef Assumptions assumptions  # assumes Pods on nodes in the scheduler's cache, and runs Reserve
    cdef Publisher publisher
    cdef Backlog backlog  # skips the retries of unschedulable Pods that would certainly fail; None if no retry is skipped
    cdef object bindings  # the ``BindingCycles``, which run Permit, PreBind and Bind
    cdef readonly int64_t scheduled_count, failed_count

    cpdef int bind(self, QueuedPod queued, node_name) except -1
    cpdef int bind_assumed(self, QueuedPod queued) except -1
    cpdef int bound(self, QueuedPod queued, node_name) except -1
    cpdef int reject(self, QueuedPod queued, Failure failure, int64_t copies=*) except -1
    cpdef int report(self, QueuedPod queued, Failure failure) except -1
    cpdef int preempt(self, PodInfo info, node_name, tuple victims) except -1
    cpdef int adopt_nomination(self, PodInfo info) except -1
