"""What the node autoscaler of a direct replay learns of each Pod, after the watch latency; its informer does that in a cluster."""

from libc.stdint cimport int64_t

from kubesim._core.autoscaler.ledger cimport Follower
from kubesim._core.autoscaler.records cimport Movable
from kubesim._core.kernel.agenda cimport Agenda
from kubesim._core.replay.feed cimport EVICTED, PREEMPTED
from kubesim._core.replay.infos cimport Infos
from kubesim._core.scheduler.pods cimport PodInfo

cdef int AFTER_DELIVERY = 1  # a priority: the scheduler's watch of the same instant comes first
cdef int64_t SECOND = 1_000_000_000


cdef class Observer:
    """``bound``, ``unschedulable`` and ``ended`` are callbacks of a player. Pods are records without objects, as the scheduler's are.

    Args:
        record_type: The class of the autoscaler's records.
        show: Is called with the info and the node of each Pod that was bound; or None.
    """

    cdef Agenda kernel
    cdef Follower autoscaler
    cdef Infos infos
    cdef int64_t latency_ns, count
    cdef dict records  # by the Pod's index in the trace
    cdef dict firsts   # the first record of each template, whose mask the others share
    cdef object record_type, show, bound_call, unschedulable_call, ended_call

    def __init__(self, Agenda kernel not None, Follower autoscaler not None, Infos infos not None, int64_t latency_ns, record_type, show):
        self.kernel, self.autoscaler, self.infos, self.latency_ns = kernel, autoscaler, infos, latency_ns
        self.record_type, self.show, self.records, self.firsts = record_type, show, {}, {}
        self.bound_call, self.unschedulable_call, self.ended_call = self._bound, self._unschedulable, self._ended

    def bound(self, pod, node_name):
        """A Pod was bound."""
        self.kernel.insert(self.kernel.now_ns + self.latency_ns, AFTER_DELIVERY, self.bound_call, (pod, node_name))

    def unschedulable(self, pod, nominated):
        """A Pod's failure or nomination changed."""
        self.kernel.insert(self.kernel.now_ns + self.latency_ns, AFTER_DELIVERY, self.unschedulable_call, (pod, nominated))

    def ended(self, pod, int state):
        """An attempt has ended."""
        self.kernel.insert(self.kernel.now_ns + self.latency_ns, AFTER_DELIVERY, self.ended_call, (pod, state in (PREEMPTED, EVICTED)))

    cdef Movable record(self, pod):
        cdef Movable first, record = self.records.get(pod)
        if record is not None:
            return record
        self.count += 1
        cdef PodInfo info = self.infos.info(pod, f"{self.count}")
        created_ns = self.kernel.now_ns // SECOND * SECOND
        record = self.records[pod] = self.record_type(info, info.facts.demand, created_ns, self.autoscaler.view.version)
        first = self.firsts.setdefault(info.template, record)
        record.mask, record.is_simple = first.mask, first.is_simple
        return record

    def _bound(self, pod, node_name):
        cdef Movable record = self.record(pod)
        if self.show is not None:
            self.show(record.info, node_name)
        self.autoscaler.pod_changed(record, node_name)

    def _unschedulable(self, pod, nominated):
        cdef Movable record = self.records.get(pod)
        if record is None or nominated or record.uid not in self.autoscaler.view.pending:
            self.autoscaler.pod_changed(self.record(pod), "", True, nominated)

    def _ended(self, pod, bint is_disrupted):
        cdef Movable record = self.records.pop(pod, None)
        if record is not None:
            self.autoscaler.pod_removed(record.uid, is_disrupted)
