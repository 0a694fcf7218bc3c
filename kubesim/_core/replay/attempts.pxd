cimport cython
from libc.stdint cimport int64_t

from kubesim._core.kernel.agenda cimport Agenda, Wakeup
from kubesim._core.replay.feed cimport Feed
from kubesim._core.replay.watcher cimport Watcher
from kubesim._core.scheduler.pods cimport PodInfo


cdef class Attempt:
    cdef readonly Py_ssize_t number, pod
    cdef public PodInfo info
    cdef object failure, nominated         # as stored: its condition as (is an error, message), and its nominated node
    cdef object seen_failure               # the condition that the scheduler has seen
    cdef bint is_seen_bound
    cdef int outcome                       # the state that its kubelet is about to report


@cython.final
cdef class Fifo:
    cdef list items  # those before ``start`` and from ``end`` on are None
    cdef Py_ssize_t start, end

    cdef Py_ssize_t size(self) noexcept
    cdef int push(self, item) except -1
    cdef object pop(self)


@cython.final
cdef class DirectPods:
    cdef Agenda kernel
    cdef Feed feed      # has the callbacks, and learns of each end
    cdef list attempts  # by number, which is also the uid, until the scheduler has seen their end
    cdef dict current   # by Pod, until they end
    cdef readonly Py_ssize_t attempt_count
    cdef int64_t[:, ::1] log_FA
    cdef const int64_t[::1] duration_ns_P, deadline_ns_P
    cdef set endless    # Pods whose duration no longer counts
    cdef int64_t latency_ns
    cdef Fifo writes    # three items each: the change, the attempt and a detail
    cdef Py_ssize_t written_count, travelling_count  # the last writes wait for the next batch, and those before are in one
    cdef Fifo reporting
    cdef Wakeup drain, flush
    cdef Agenda exits
    cdef int64_t next_exit_ns
    cdef object deliver_call, exits_call, exit_call, settle_call
    cdef public dict node_numbers
    cdef public Watcher watcher

    cpdef Attempt attempt(self, str uid)
    cdef int await_exit(self, int64_t time_ns) except -1
    cdef int write(self, int change, Attempt attempt, detail) except -1
    cdef int grow(self) except -1
    cpdef int write_status(self, Attempt attempt, failure, nominated, int state=*, Py_ssize_t wait_reason=*) except -1
    cdef bint bind(self, PodInfo info, int64_t shared_gpu) except -1
    cdef int end(self, Attempt attempt, int state) except -1
    cdef int start(self, Attempt attempt) except -1
    cdef int report(self, Attempt attempt, int outcome) except -1
