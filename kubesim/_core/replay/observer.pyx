"""Report Pod changes to the node autoscaler in a *direct replay*, which runs a workload trace without an API server.

Each change is delivered after the watch latency. In a cluster, the autoscaler's informer does this job.
"""

from libc.stdint cimport int64_t

from kubesim._core.autoscaler.pod_tracking cimport AutoscalerBase
from kubesim._core.autoscaler.records cimport PodBase
from kubesim._core.kernel.event_queue cimport EventQueue
from kubesim._core.replay.feed cimport EVICTED, PREEMPTED
from kubesim._core.replay.infos cimport PodInfoFactory
from kubesim._core.scheduler.pods cimport PodInfo

cdef int PRIORITY_AFTER_SCHEDULER = 1  # with this event priority, the scheduler receives a change before the autoscaler does
cdef int64_t SECOND = 1_000_000_000


cdef class AutoscalerWatcher:
    """Stands in for the autoscaler's informer. The replay calls ``bound``, ``unschedulable`` and ``ended`` with a Pod's trace index.

    Args:
        kernel: The simulation's event queue.
        autoscaler: Receives the changes.
        infos: Builds the scheduler's ``PodInfo`` for a Pod of the trace.
        latency_ns: The watch latency.
        record_type: The class of the autoscaler's Pod records.
        on_bound: Called with the ``PodInfo`` and the node name of each Pod that was bound. May be None.
    """

    cdef EventQueue kernel
    cdef AutoscalerBase autoscaler
    cdef PodInfoFactory infos
    cdef int64_t latency_ns
    cdef int64_t record_count    # the number of records created so far; it makes their uids unique
    cdef dict records            # by the Pod's index in the trace
    cdef dict first_by_template  # the first record of each Pod template; later records share its mask of allowed nodes
    cdef object record_type, on_bound
    cdef object deliver_bound, deliver_unschedulable, deliver_ended  # bound methods, created once to save allocations

    def __init__(
        self, EventQueue kernel not None, AutoscalerBase autoscaler not None, PodInfoFactory infos not None, int64_t latency_ns,
        record_type, on_bound,
    ):
        self.kernel, self.autoscaler, self.infos, self.latency_ns = kernel, autoscaler, infos, latency_ns
        self.record_type, self.on_bound, self.records, self.first_by_template = record_type, on_bound, {}, {}
        self.deliver_bound, self.deliver_unschedulable, self.deliver_ended = self._bound, self._unschedulable, self._ended

    def bound(self, pod, node_name):
        """Report that a Pod was bound."""
        self.kernel.insert(self.kernel.now_ns + self.latency_ns, PRIORITY_AFTER_SCHEDULER, self.deliver_bound, (pod, node_name))

    def unschedulable(self, pod, nominated):
        """Report that a Pod's scheduling failure or nominated node changed."""
        self.kernel.insert(self.kernel.now_ns + self.latency_ns, PRIORITY_AFTER_SCHEDULER, self.deliver_unschedulable, (pod, nominated))

    def ended(self, pod, int state):
        """Report that a Pod has ended in ``state``."""
        is_disrupted = state in (PREEMPTED, EVICTED)
        self.kernel.insert(self.kernel.now_ns + self.latency_ns, PRIORITY_AFTER_SCHEDULER, self.deliver_ended, (pod, is_disrupted))

    cdef PodBase record_of(self, pod):
        """Return the autoscaler's record of a Pod, and create it if there is none."""
        cdef PodBase first, record = self.records.get(pod)
        if record is not None:
            return record
        self.record_count += 1
        cdef PodInfo info = self.infos.info(pod, f"{self.record_count}")
        created_ns = self.kernel.now_ns // SECOND * SECOND  # a creationTimestamp has whole seconds
        requests = info.facts.demand
        sequence_number = self.autoscaler.view.version  # grows with every change, so it orders Pods that were created in the same second
        record = self.records[pod] = self.record_type(info, requests, created_ns, sequence_number)
        # Pods of one template have the same scheduling constraints, so reuse what the autoscaler has derived from them.
        first = self.first_by_template.setdefault(info.template, record)
        record.mask, record.has_simple_constraints = first.mask, first.has_simple_constraints
        return record

    def _bound(self, pod, node_name):
        cdef PodBase record = self.record_of(pod)
        if self.on_bound is not None:
            self.on_bound(record.info, node_name)
        self.autoscaler.pod_changed(record, node_name)

    def _unschedulable(self, pod, nominated):
        cdef PodBase record = self.records.get(pod)
        # Skip a Pod that the autoscaler already has as pending, unless it is nominated to a node. The node name "" means unbound.
        if record is None or nominated or record.uid not in self.autoscaler.view.pending:
            self.autoscaler.pod_changed(self.record_of(pod), "", is_unschedulable=True, nominated=nominated)

    def _ended(self, pod, bint is_disrupted):
        cdef PodBase record = self.records.pop(pod, None)
        if record is not None:
            self.autoscaler.pod_removed(record.uid, is_disrupted)
