"""Act on the outcome of a scheduling cycle: bind the Pod, or requeue it and preempt for it. Every scheduling attempt ends here.

The ``Backlog`` tracks unschedulable Pods, so that retries which would certainly fail can be skipped.

Upstream: pkg/scheduler/schedule_one.go (handleSchedulingFailure), framework/preemption/executor.go (prepareCandidateAsync).
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.assumptions cimport Assumptions
from kubesim._core.scheduler.backlog cimport Backlog
from kubesim._core.scheduler.failure cimport Failure
from kubesim._core.scheduler.nominator cimport Nominator
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.queue cimport Queue
from kubesim._core.scheduler.waiting cimport QueuedPod

from kubesim._core.scheduler.waiting import IN_FLIGHT


cdef class Publisher:
    """The interface that makes outcomes visible: as API requests in a cluster, or as log entries in a replay without an API server."""

    cpdef bint bind_directly(self, PodInfo info) except -1:
        """Bind an assumed Pod without an API request, if possible. Return False if its binding cycle must send the request."""
        return False

    cpdef bound(self, PodInfo info, node_name):
        """Report that a Pod was bound."""

    cpdef skipped(self, PodInfo info):
        """Report that a terminating Pod was dropped from the queue."""

    cpdef failed(self, PodInfo info, Failure failure, bint is_queued):
        """Set a Pod's condition and its nominated node. ``is_queued`` is false if the Pod was deleted meanwhile."""
        raise NotImplementedError

    cpdef clear_nomination(self, PodInfo info):
        """Remove the nominated node from a Pod's status."""
        raise NotImplementedError

    cpdef evict(self, PodInfo preemptor, PodInfo victim, node_name):
        """Delete the victim of a preemption."""
        raise NotImplementedError


@cython.final
cdef class Outcomes:
    """Updates the scheduler's cache, queue and nominations after a scheduling cycle, and notifies the publisher.

    Args:
        kernel: The simulation's event loop, which has the current time.
        queue: The scheduling queue.
        assumptions: Assumes a Pod on a node in the scheduler's cache, and runs the Reserve plugins.
        publisher: Makes the outcomes visible outside the scheduler.
        bindings: Runs the binding cycle of a Pod: Permit, PreBind and Bind.
    """

    def __init__(self, kernel, Queue queue not None, Assumptions assumptions not None, Publisher publisher not None, bindings):
        self.kernel, self.queue, self.assumptions, self.publisher, self.bindings = kernel, queue, assumptions, publisher, bindings
        self.backlog = queue.waiting.backlog

    cpdef int bind(self, QueuedPod queued, node_name) except -1:
        """Assume and reserve a popped Pod on a node, and begin its binding."""
        cdef PodInfo info = queued.info
        refusal = self.assumptions.assume(info, node_name)
        if refusal is None:
            self.bind_assumed(queued)
        else:
            self.bindings.fail(queued, "Reserve", *refusal)
        if self.backlog is not None and self.backlog.depends_on_pods:
            self.backlog.screen.pod_changed(info)  # some unschedulable Pod depends on where other Pods are, and may fit now
        return 0

    cpdef int bind_assumed(self, QueuedPod queued) except -1:
        """Begin the binding of a Pod that is assumed and reserved."""
        if self.assumptions.needs_only_binding(queued.info) and self.publisher.bind_directly(queued.info):
            return self.bound(queued, queued.info.node_name)
        self.bindings.begin(queued)
        return 0

    cpdef int bound(self, QueuedPod queued, node_name) except -1:
        """Count and publish a successful binding, and remove the Pod from the queue."""
        self.scheduled_count += 1
        self.queue.done(queued.info.uid)
        self.publisher.bound(queued.info, node_name)
        return 0

    cpdef int reject(self, QueuedPod queued, Failure failure, int64_t copies=1) except -1:
        """Requeue and report a popped Pod, and preempt for it if the failure nominates a node.

        The backlog skips the Pod's retries until ``copies`` identical Pods would fit. With ``copies=0`` it skips none, and the plugins'
        queueing hints alone decide when the Pod is retried.
        """
        # ``failure.nominated`` is a node name, "" to clear the Pod's nomination, or None to keep it.
        if failure.nominated == "" and not failure.is_error and len(self.assumptions.nominator):
            self.assumptions.nominator.remove(queued.info.uid)
        if failure.lacks_resources and self.backlog is not None:
            # Tell the backlog that not even one such Pod fits on any node now, so that it need not search the nodes again.
            self.backlog.record_no_fit(queued.info.facts, copies=1, gpu_need=0)
        # A nominated Pod whose victims are all leaving anyway only renews or moves its nomination. The backlog must see the new one.
        cdef bint is_renewal = self.backlog is not None and renews_nomination(self, queued.info, failure)
        if is_renewal:
            self.assumptions.nominator.add(queued.info, failure.nominated)
        elif failure.nominated:
            copies = 0  # it fits after preemption, so the backlog would not take it
        self.queue.fail(queued, failure.plugins, self.kernel.now_ns, copies)
        self.report(queued, failure)
        if failure.nominated and not is_renewal:
            self.preempt(queued.info, failure.nominated, failure.victims)
        return 0

    def reject_gang(self, dict failures not None, list refused not None, int64_t copies):
        """Reject the popped Pods of a gang, each with its ``Failure``, and then preempt for those that have a nominated node.

        The first of the ``refused`` members is requeued, and stands for the gang. If the backlog does not take it, all of them are, since
        each has its own queueing hints. The others are parked until one of these is retried. ``copies`` is as for ``reject``.
        """
        cdef QueuedPod queued, first = refused[0]
        cdef Failure failure = failures[first]
        self.queue.fail(first, failure.plugins, self.kernel.now_ns, copies)
        if first.slot < 0:
            for queued in refused[1:]:
                self.queue.fail(queued, (<Failure> failures[queued]).plugins, self.kernel.now_ns, 0)
        for queued, failure in failures.items():
            if queued.place is IN_FLIGHT:
                self.queue.park(queued)
            if failure.nominated == "":
                self.assumptions.nominator.remove(queued.info.uid)
            self.report(queued, failure)
        for queued, failure in failures.items():
            if failure.nominated:
                self.preempt(queued.info, failure.nominated, failure.victims)

    cpdef int report(self, QueuedPod queued, Failure failure) except -1:
        """Count and publish a failure."""
        self.failed_count += 1
        cdef bint is_queued = self.queue.pods.get(queued.info.uid) is queued
        self.publisher.failed(queued.info, failure, is_queued)
        return 0

    cpdef int preempt(self, PodInfo info, node_name, tuple victims) except -1:
        """Nominate a Pod to a node, and evict the victims that are not terminating yet.

        If there is such a victim, the Pods of lower priority lose their nominations to that node.
        """
        cdef Nominator nominator = self.assumptions.nominator
        cdef PodInfo other
        cdef list running = [other for other in victims if not other.is_being_deleted()]
        if running:
            for other in nominator.on(node_name):
                if other.facts.priority < info.facts.priority and other.uid != info.uid:
                    nominator.remove(other.uid)
                    self.publisher.clear_nomination(other)
        nominator.add(info, node_name)
        # Find the victims in Permit or PreBind first, because requeueing one may make a plugin reject the others.
        cdef list unbound = [other for other in running if other.is_assumed and self.bindings.is_waiting(other.uid)]
        for other in running:
            if other in unbound:
                self.bindings.preempt(other.uid)
            else:
                self.publisher.evict(info, other, node_name)
        return 0

    cpdef int adopt_nomination(self, PodInfo info) except -1:
        """Nominate a pending Pod to its ``status.nominatedNodeName``, unless it is already nominated or assumed."""
        node_name = info.nominated_name()
        if node_name and info.uid not in self.assumptions.nominator and not self.assumptions.cache.is_assumed(info.uid):
            self.assumptions.nominator.add(info, node_name)
        return 0


cdef bint renews_nomination(Outcomes outcomes, PodInfo info, Failure failure) except -1:
    cdef PodInfo victim
    if not failure.nominated or not info.nominated_name() or info.uid not in outcomes.assumptions.nominator:
        return False
    return all([victim.is_being_deleted() for victim in failure.victims])
