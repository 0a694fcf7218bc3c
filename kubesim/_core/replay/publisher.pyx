"""Record the scheduler's bindings, failures and evictions in a *direct replay*, which runs a workload trace without an API server.

These outcomes are written to ``DirectPodStore``, the in-memory store that stands in for the API server. (In a simulated cluster,
``ApiPublisher`` sends them as API requests instead.) An ``Attempt`` is the store's record of one Pod object, and a ``PodInfo`` is the
scheduler's record of that Pod.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.replay.attempts cimport Attempt
from kubesim._core.replay.feed cimport NEVER, PREEMPTED, SCHEDULER_ERROR, UNSCHEDULABLE
from kubesim._core.replay.store cimport DirectPodStore
from kubesim._core.scheduler.failure cimport Failure
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.outcomes cimport Publisher
from kubesim._core.scheduler.pods cimport PodInfo


@cython.final
cdef class DirectPublisher(Publisher):
    """Writes outcomes to ``store``. ``wait_reason(message)`` returns the numeric code of the cause in a failure message."""

    cdef DirectPodStore store
    cdef public GpuColumns gpus  # the scheduler's record of the GPUs on each node
    cdef object wait_reason
    cdef dict wait_reasons       # caches the code for each value of ``Failure.reasons``

    def __init__(self, DirectPodStore store not None, wait_reason):
        self.store = store
        self.wait_reason = wait_reason
        self.wait_reasons = {}

    cpdef bint bind_directly(self, PodInfo info) except -1:
        """Bind an assumed Pod; false if it was deleted meanwhile."""
        cdef int64_t shared_gpu = NEVER  # the index of the GPU of which the Pod uses a fraction; the store uses NEVER (-1) for "none"
        if info.gpus is not None and self.gpus.share(info):
            gpu_indexes = info.gpus[0]  # the second item is the thousandths used of each
            if gpu_indexes:
                shared_gpu = gpu_indexes[0]
        return self.store.bind(info, shared_gpu)

    cpdef bound(self, PodInfo info, node_name):
        """Do nothing: ``bind_directly`` has already recorded the binding."""

    cpdef failed(self, PodInfo info, Failure failure, bint is_queued):
        """Write the Pod's PodScheduled condition and nominated node, each only if it differs from what the scheduler has last seen."""
        if not is_queued:  # the Pod was deleted meanwhile
            return
        cdef Attempt attempt = self.store.log.attempt(info.uid)
        condition = (failure.is_error, failure.message)
        # ``write_status`` takes the condition as ``failure``. None leaves the condition or the nominated node unchanged.
        nominated = None if failure.nominated == (info.nominated_name() or "") else failure.nominated
        if condition == attempt.seen_failure:
            self.store.write_status(attempt, failure=None, nominated=nominated)
        else:
            state = SCHEDULER_ERROR if failure.is_error else UNSCHEDULABLE
            self.store.write_status(attempt, condition, nominated, state, self.wait_reason_code(failure))

    cdef Py_ssize_t wait_reason_code(self, Failure failure) except -1:
        if failure.reasons is None:
            return self.wait_reason(failure.message)
        code = self.wait_reasons.get(failure.reasons)
        if code is None:
            code = self.wait_reasons[failure.reasons] = self.wait_reason(failure.message)
        return code

    cpdef clear_nomination(self, PodInfo info):
        """Remove the nominated node from a Pod's status."""
        self.store.write_status(self.store.log.attempt(info.uid), failure=None, nominated="")

    cpdef evict(self, PodInfo preemptor, PodInfo victim, node_name):
        """Record that a Pod was preempted, unless it has ended already."""
        cdef Attempt attempt
        try:
            attempt = self.store.log.attempt(victim.uid)
        except KeyError:  # the scheduler has seen it end, during a cycle that took time
            return
        self.store.end(attempt, PREEMPTED)
