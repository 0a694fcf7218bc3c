# Declarations for attempts.pyx, which stands in for the API server, the watch and the kubelets when a trace is replayed without them.
# A trace is a recorded workload. An attempt is one Pod object; a Pod of the trace gets a new attempt each time it is recreated.
# The log is a table with the times and the state of every attempt. A write is a change of a Pod on its way to the scheduler and kubelets.
# The suffix of an array's name gives its dimensions: P Pods of the trace, A attempts, F fields of the log.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.kernel.event_queue cimport EventQueue, Wakeup
from kubesim._core.replay.feed cimport TraceFeed
from kubesim._core.replay.watcher cimport SchedulerWatcher
from kubesim._core.scheduler.pods cimport PodInfo


cdef class Attempt:
    cdef readonly Py_ssize_t number, pod  # the index of the attempt, and that of its Pod in the trace
    cdef public PodInfo info              # the scheduler's record of the Pod
    cdef object failure, nominated        # the stored status: the PodScheduled condition as (is an error, message), and the nominated node
    cdef object seen_failure              # the condition that the scheduler has seen
    cdef bint is_seen_bound               # whether the binding has been delivered to the scheduler
    cdef int state_to_report              # the state that its kubelet is about to report


@cython.final
cdef class Fifo:
    cdef list items  # those before ``start`` and from ``end`` on are None
    cdef Py_ssize_t start, end

    cdef Py_ssize_t size(self) noexcept
    cdef int push(self, item) except -1
    cdef object pop(self)


@cython.final
cdef class DirectPodStore:
    cdef EventQueue kernel                  # the simulation's main event queue and clock
    cdef TraceFeed feed                          # creates the Pods when due, has the user's callbacks, and is notified when an attempt ends
    cdef list attempts                      # by number, which is also the uid; None once the scheduler has seen the attempt end
    cdef dict attempt_by_pod                # index of a Pod in the trace -> its attempt, until that ends
    cdef readonly Py_ssize_t attempt_count
    cdef int64_t[:, ::1] log_FA
    cdef const int64_t[::1] duration_ns_P, deadline_ns_P
    cdef set endless_pods                   # the Pods that keep running regardless of their duration
    cdef int64_t latency_ns
    cdef Fifo writes                        # the undelivered writes, as three items each: the kind of change, the attempt and a detail
    cdef Py_ssize_t unsent_count, in_transit_count  # the writes that wait for the next batch, and the earlier ones in transit
    cdef Fifo pending_reports               # the attempts whose kubelet has a status to report
    cdef Wakeup send_wakeup, report_wakeup  # schedule ``_send_writes`` and ``_write_reports``
    cdef EventQueue exit_timers             # a separate event queue for the times at which Pods complete
    cdef int64_t next_exit_ns
    cdef object deliver_call, run_exits_call, exit_call, end_call  # bound methods, created once
    cdef public dict node_numbers           # node name -> the number that the log stores
    cdef public SchedulerWatcher watcher

    cpdef Attempt attempt(self, str uid)
    cdef int schedule_exit_timer(self, int64_t time_ns) except -1
    cdef int queue_write(self, int change, Attempt attempt, detail) except -1
    cdef int grow(self) except -1
    cpdef int write_status(self, Attempt attempt, failure, nominated, int state=*, Py_ssize_t wait_reason=*) except -1
    cdef bint bind(self, PodInfo info, int64_t shared_gpu) except -1
    cdef int end(self, Attempt attempt, int state) except -1
    cdef int start(self, Attempt attempt) except -1
    cdef int report(self, Attempt attempt, int outcome) except -1
