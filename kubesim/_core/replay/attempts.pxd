# An *attempt* is one Pod object of a replay; an interrupted Pod of the trace gets another attempt.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.pods cimport PodInfo

cdef enum:  # the fields of the log, in the order of the result class ``Attempts``
    POD, CREATED_NS, BOUND_NS, READY_NS, ENDED_NS, NODE, STATE, WAIT_REASON, SHARED_GPU, FIELD_COUNT


@cython.final
cdef class Attempt:
    cdef readonly Py_ssize_t number       # its index in the log
    cdef readonly Py_ssize_t pod          # the index of its Pod in the trace
    cdef readonly Py_ssize_t node         # the number of its node, or NEVER
    cdef readonly Py_ssize_t binding      # its place in the order of all bindings
    cdef readonly bint has_ended
    cdef object failure, nominated        # its status: the PodScheduled condition as (is an error, message), and the nominated node
    # What the scheduler has seen, which lags behind by the watch latency:
    cdef readonly PodInfo info            # the scheduler's record of the Pod
    cdef object seen_failure              # the last value of ``failure`` that the watch has delivered
    cdef readonly bint is_seen_bound
    # What its kubelet knows:
    cdef bint has_started
    cdef int64_t start_ns                 # when it was first reported as running
    cdef int state_to_report              # the state that the kubelet writes at the end of this instant


@cython.final
cdef class AttemptLog:
    cdef int64_t[:, ::1] log_FA  # F fields by A attempts, with spare columns at the end
    cdef list by_number  # every attempt; an entry becomes None once the scheduler has seen that attempt end
    cdef list by_pod     # the attempt of each Pod of the trace that has not ended, or None
    cdef dict by_node    # node number -> the set of attempts on it that have not ended; None until it is first needed
    cdef Py_ssize_t binding_count
    cdef readonly dict node_numbers  # node name -> node number

    cdef Attempt add(self, Py_ssize_t pod, int64_t time_ns)
    cdef int bind(self, Attempt attempt, node_name, int64_t time_ns) except -1
    cdef int end(self, Attempt attempt, int state, int64_t time_ns) except -1
    cpdef Attempt attempt(self, str uid)
