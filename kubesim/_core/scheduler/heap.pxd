# Declarations for heap.pyx, the binary heap of the scheduler's active and back-off queues.
cimport cython
from cpython.object cimport PyObject
from libc.stdint cimport int64_t

from kubesim._core.scheduler.waiting cimport Ordering, QueuedPod


cdef struct Item:  # items are compared by these fields, in this order
    int64_t end_ns  # when the back-off ends; 0 in the active queue
    PyObject *key   # from a QueueSort plugin; None for PrioritySort, whose key is the next two fields
    int64_t rank    # the negated priority
    int64_t timestamp_ns
    int64_t ticket  # the item is stale if this differs from the ``ticket`` of its Pod
    PyObject *pod


@cython.final
cdef class PodHeap:
    cdef Ordering ordering
    cdef Item *items
    cdef Py_ssize_t size, capacity

    cdef int push(self, QueuedPod queued, int64_t end_ns) except -1
    cdef QueuedPod first(self)
    cdef int drop_first(self) except -1
