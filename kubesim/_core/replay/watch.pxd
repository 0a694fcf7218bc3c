# Declarations for watch.pyx, which delivers the changes of Pods to the scheduler and the kubelets when a trace is replayed without an API
# server. An ``Attempt`` is one Pod object, and a ``Step`` is an event of the simulation.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.replay.attempts cimport Attempt, AttemptLog
from kubesim._core.replay.steps cimport Actor, Fifo, Step, Steps

cdef enum:  # the kinds of change of a Pod. STATUS_UPDATED applies only to pending Pods, and no handler reads a change of kind OTHER.
    CREATED, STATUS_UPDATED, BOUND, STARTED, ENDED, OTHER


cdef class PodHandler(Actor):
    cdef int on_change(self, int change, Attempt attempt, status) except -1


@cython.final
cdef class PodWatch(Actor):
    cdef Steps steps
    cdef AttemptLog log
    cdef int64_t latency_ns
    cdef public PodHandler scheduler, kubelets
    cdef Fifo writes  # the undelivered changes, each as ``attempt.number << CHANGE_BITS | kind``
    cdef object statuses  # a deque with the new status for each of them that is STATUS_UPDATED
    cdef Py_ssize_t unsent_count, in_transit_count  # how many of ``writes`` wait for ``sending``, and how many for ``delivery``
    cdef Step sending, delivery  # the events that call ``send`` and ``deliver``
    cdef object on_send  # called once, at the next ``sending``; or None

    cdef int add(self, int change, Attempt attempt) except -1
    cdef int add_status(self, Attempt attempt, tuple status) except -1
    cdef int send(self) except -1
    cdef int deliver(self) except -1
