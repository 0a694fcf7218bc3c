# Declarations for store.pyx, the in-memory store that stands in for the API server when a workload trace is replayed without a cluster.
# An ``Attempt`` is one Pod object. The store records each write in ``log``, and ``watch`` delivers it to the scheduler and the kubelets.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.replay.attempts cimport Attempt, AttemptLog
from kubesim._core.replay.feed cimport PodStore, TraceFeed
from kubesim._core.replay.steps cimport Fifo, Step, Steps
from kubesim._core.replay.watch cimport PodWatch
from kubesim._core.scheduler.pods cimport PodInfo


@cython.final
cdef class DirectPodStore(PodStore):
    cdef readonly Steps steps
    cdef TraceFeed feed
    cdef readonly AttemptLog log
    cdef readonly PodWatch watch
    cdef Fifo ended  # the Pods whose end the feed has yet to handle, each followed by its state
    cdef Step notification  # the event that passes one entry of ``ended`` to the feed

    cdef int64_t now_ns(self) noexcept
    cpdef int write_status(self, Attempt attempt, failure, nominated, int state=*, Py_ssize_t wait_reason=*) except -1
    cdef bint bind(self, PodInfo info, int64_t shared_gpu) except -1
    cdef int mark_running(self, Attempt attempt) except -1
    cpdef int end(self, Attempt attempt, int state) except -1
