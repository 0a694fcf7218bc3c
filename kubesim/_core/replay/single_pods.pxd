# Declarations for single_pods.pyx, which runs a direct replay from one choice of a node to the next.
cimport cython
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.replay.feed cimport TraceFeed
from kubesim._core.scheduler.batches cimport BatchRunner
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.waiting cimport QueuedPod


@cython.final
cdef class SinglePods:
    cdef TraceFeed feed
    cdef BatchRunner batches
    cdef object kind          # the class of the decisions
    cdef object run_batch     # ``batches.run``
    cdef object python_cycle  # the scheduler's own, whose place ``_offer`` takes
    cdef list node_names
    cdef int64_t last_stop_ns
    cdef QueuedPod paused     # the Pod that waits for a choice, or None
    cdef uint8_t *feasible_N  # whether each node can take it
    cdef Py_ssize_t node_count  # the length of that array
    cdef object decision      # about that Pod; None until it is asked for

    cdef bint filter_nodes(self, PodInfo info) except -1
    cdef object decision_for(self, PodInfo info)
    cdef int delegate(self, QueuedPod queued) except -1
    cdef int choose(self, Py_ssize_t row) except -1
    cdef int run_to_pause(self) except -1
