"""Report Pod changes to the node autoscaler in a *direct replay*, which runs a workload trace without an API server.

In a cluster, the autoscaler's informer does this job. An ``Attempt`` is the store's record of one Pod object. The scheduler has a
``PodInfo`` for it, and the autoscaler has a record of its own, which holds a second ``PodInfo``.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.autoscaler.pod_tracking cimport AutoscalerBase
from kubesim._core.autoscaler.records cimport PodBase
from kubesim._core.replay.attempts cimport CREATED_NS, STATE, Attempt
from kubesim._core.replay.feed cimport COMPLETED, DELETED, FAILED, TIMED_OUT
from kubesim._core.replay.infos cimport PodInfoFactory
from kubesim._core.replay.store cimport DirectPodStore
from kubesim._core.replay.watch cimport BOUND, ENDED, STATUS_UPDATED, PodHandler
from kubesim._core.scheduler.pods cimport PodInfo

cdef int64_t SECOND = 1_000_000_000


@cython.final
cdef class AutoscalerWatcher(PodHandler):
    """Takes the scheduler's place in the watch of Pods, and passes each change to the scheduler and then to the autoscaler.

    Args:
        store: The in-memory store of Pods, whose watch reports the changes.
        autoscaler: Receives the changes.
        infos: Builds the autoscaler's ``PodInfo`` for a Pod of the trace. Its uid is that of the attempt.
        record_type: The class of the autoscaler's Pod records.
        on_gpus: Called with the autoscaler's ``PodInfo`` when it has been given the GPUs that the scheduler chose. May be None.
    """

    cdef DirectPodStore store
    cdef PodHandler scheduler
    cdef AutoscalerBase autoscaler
    cdef PodInfoFactory infos
    cdef dict first_by_template  # the first record of each Pod template; later records share its mask of allowed nodes
    cdef object record_type, on_gpus

    def __init__(
        self, DirectPodStore store not None, AutoscalerBase autoscaler not None, PodInfoFactory infos not None, record_type, on_gpus
    ):
        self.store = store
        self.autoscaler = autoscaler
        self.infos = infos
        self.record_type = record_type
        self.on_gpus = on_gpus
        self.first_by_template = {}
        self.scheduler = store.watch.scheduler
        store.watch.scheduler = self

    cdef int on_change(self, int change, Attempt attempt, status) except -1:
        cdef PodBase record
        cdef int64_t state
        self.scheduler.on_change(change, attempt, status)
        if change == BOUND:
            record = self.record_of(attempt)
            record.info.gpus = attempt.info.gpus
            if record.info.gpus is not None and self.on_gpus is not None:
                self.on_gpus(record.info)
            self.autoscaler.pod_changed(record, attempt.info.node_name)
        elif change == STATUS_UPDATED:
            failure, nominated = status  # the PodScheduled condition, or None; and the nominated node
            # Skip a Pod that the autoscaler already has as pending, unless it is nominated to a node. The node name "" means unbound.
            if failure is not None and (nominated or attempt.info.uid not in self.autoscaler.view.pending):
                self.autoscaler.pod_changed(self.record_of(attempt), "", is_unschedulable=True, nominated=nominated)
        elif change == ENDED:
            state = self.store.log.log_FA[STATE, attempt.number]
            # The second argument says whether the Pod was interrupted, and so will be created again.
            self.autoscaler.pod_removed(attempt.info.uid, state not in (COMPLETED, TIMED_OUT, DELETED, FAILED))
        return 0

    cdef PodBase record_of(self, Attempt attempt):
        """Return the autoscaler's record of an attempt, or a new one."""
        cdef PodBase first, record = self.autoscaler.view.pods.get(attempt.info.uid)
        if record is not None:
            return record
        cdef PodInfo info = self.infos.info(attempt.pod, attempt.info.uid)
        cdef int64_t created_ns = self.store.feed.origin_ns + self.store.log.log_FA[CREATED_NS, attempt.number]
        sequence_number = self.autoscaler.view.version  # grows with every change, so it orders Pods that were created in the same second
        # The creation time is rounded down to whole seconds, like a creationTimestamp.
        record = self.record_type(info, info.facts.demand, created_ns // SECOND * SECOND, sequence_number)
        # Pods of one template have the same scheduling constraints, so reuse what the autoscaler has derived from them.
        first = self.first_by_template.setdefault(info.template, record)
        record.mask = first.mask
        record.has_simple_constraints = first.has_simple_constraints
        return record
