# Declarations for heap.pyx, the binary heap of the scheduler's active and back-off queues.
cimport cython
from cpython.object cimport PyObject
from libc.stdint cimport int64_t

from kubesim._core.scheduler.waiting cimport Ordering, QueuedPod


cdef struct Item:  # items are compared by these fields, in this order
    int64_t backoff_until_ns  # 0 in the active queue
    PyObject *key   # the sort key from a custom QueueSort plugin; None with the default PrioritySort, which uses the next two fields
    int64_t negated_priority
    int64_t timestamp_ns  # when the Pod entered the queue, or last failed
    int64_t ticket  # a sequence number that breaks ties; the item counts as removed once its Pod's ``ticket`` differs from this
    PyObject *pod   # the ``QueuedPod``; it is not compared


@cython.final
cdef class PodHeap:
    cdef Ordering ordering  # holds the key function of the QueueSort plugin
    cdef Item *items
    cdef Py_ssize_t size, capacity

    cdef int push(self, QueuedPod queued, int64_t backoff_until_ns) except -1
    cdef QueuedPod first(self)
    cdef int drop_first(self) except -1
