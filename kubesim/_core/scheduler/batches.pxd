from libc.stdint cimport int64_t

from kubesim._core.kernel.agenda cimport Wakeup
from kubesim._core.scheduler.queue cimport Queue
from kubesim._core.scheduler.waiting cimport QueuedPod


cdef class Shortcut:
    cdef Py_ssize_t bind(self, QueuedPod queued) except -1


cdef class Batches:
    cdef readonly object kernel
    cdef readonly Queue queue
    cdef readonly Wakeup wakeup
    cdef public Shortcut shortcut
    cdef public bint is_busy, pauses
    cdef object table, timer
    cdef Py_ssize_t batch_max
    cdef int64_t timer_ns
    cdef int timer_priority

    cpdef int set_timer(self) except -1
