"""The kubelets of a *direct replay*, which runs a workload trace without an API server.

A kubelet starts a Pod as soon as the watch delivers its binding. It writes the Pod's status at the end of that *instant*, that is, after
the other events with the same simulated time. An ``Attempt`` is one Pod object, and ``progress`` decides when its container exits.

The kubelet of a node without power does nothing. When the node boots, the kubelet reports the Pods that were running as failed, except that
it restarts those without a duration, whose ``restartPolicy`` is Always. It also starts the Pods that were bound meanwhile.

The ``prefetch_*`` calls only load memory into the processor's cache early; they do not change the result. A number that they
take counts cache lines.
"""

cimport cython

from kubesim._core.replay.attempts cimport Attempt
from kubesim._core.replay.feed cimport COMPLETED, FAILED, RUNNING, TIMED_OUT
from kubesim._core.replay.position cimport ENDLESS
from kubesim._core.replay.prefetch cimport prefetch_exits, prefetch_lines
from kubesim._core.replay.progress cimport Containers, Progress
from kubesim._core.replay.steps cimport PRIORITY_LATE, Fifo, Step, is_empty, pop, push
from kubesim._core.replay.store cimport DirectPodStore
from kubesim._core.replay.watch cimport BOUND, PodHandler


@cython.final
cdef class DirectKubelets(PodHandler):
    """The kubelets of all nodes.

    Attributes:
        on_pod: If set, it is called with each attempt whose binding or end the watch delivers, if its node is tainted.
    """

    cdef DirectPodStore store
    cdef Progress progress
    cdef set powered_off  # the numbers of the nodes without power
    cdef Fifo unreported  # the numbers of the attempts that have a status to report
    cdef Step reporting  # the event that calls ``act``
    cdef public object on_pod
    cdef set tainted_nodes  # their numbers

    def __init__(self, DirectPodStore store not None, Progress progress not None):
        self.store = store
        self.progress = progress
        self.powered_off = set()
        self.tainted_nodes = set()
        self.unreported = Fifo()
        self.reporting = Step(store.steps, self, 0, PRIORITY_LATE)
        store.watch.kubelets = self
        progress.containers = DirectContainers(self)

    cdef int on_change(self, int change, Attempt attempt, status) except -1:
        """Handle the binding or the end of a Pod, which the watch has delivered."""
        if self.tainted_nodes and attempt.node in self.tainted_nodes:
            self.on_pod(attempt)
        if change == BOUND and not attempt.has_ended and not (self.powered_off and attempt.node in self.powered_off):
            self.start(attempt)
        return 0

    cdef int start(self, Attempt attempt) except -1:
        attempt.has_started = True
        prefetch_lines(&self.progress.unit_P[attempt.pod + 1], 3)  # the next Pod usually starts next; an invalid address is harmless
        self.report(attempt, RUNNING)
        return self.progress.start(attempt.pod, attempt.info.node_name)

    def set_tainted(self, name, bint is_tainted):
        """Say whether to report the Pods of a node to ``on_pod``."""
        number = self.store.log.node_numbers[name]
        if is_tainted:
            self.tainted_nodes.add(number)
        else:
            self.tainted_nodes.discard(number)

    def power_off(self, name):
        """Stop a node and all its containers."""
        self.powered_off.add(self.store.log.node_numbers[name])
        for attempt in self.store.log.on_node(name):
            self.progress.lose_power(attempt.pod)

    def power_on(self, name):
        """Boot a node that is off."""
        cdef Attempt attempt
        self.powered_off.remove(self.store.log.node_numbers[name])
        for attempt in self.store.log.on_node(name):
            is_exiting = attempt.has_started and attempt.state_to_report != RUNNING
            if is_exiting or not attempt.is_seen_bound:  # its exit is about to be reported, or the watch has yet to deliver its binding
                continue
            has_duration = self.progress.unit_P[self.progress.pod_P[attempt.pod].unit].work_ns != ENDLESS
            if attempt.has_started and has_duration:
                self.report(attempt, FAILED)
            else:
                self.start(attempt)

    cdef int report(self, Attempt attempt, int state) except -1:
        """Queue a status. A later one for the same attempt in this instant replaces it."""
        attempt.state_to_report = state
        push(self.unreported, attempt.number)
        return self.store.steps.late(self.reporting)

    cdef int act(self, int action) except -1:
        """Write the statuses that are queued."""
        cdef Attempt attempt
        while not is_empty(self.unreported):
            attempt = <Attempt> self.store.log.by_number[pop(self.unreported)]
            if attempt is None:  # it was deleted in this instant
                continue
            if attempt.state_to_report == RUNNING:
                self.store.mark_running(attempt)
            else:
                if attempt.info.facts.demand is not None:
                    prefetch_lines(attempt.info.facts.demand.columns, 2)
                self.store.end(attempt, attempt.state_to_report)
        return 0


@cython.final
cdef class DirectContainers(Containers):
    """Reports the exits that the progress record decides."""

    cdef DirectKubelets kubelets

    def __init__(self, DirectKubelets kubelets not None):
        self.kubelets = kubelets

    cpdef int finish(self, Py_ssize_t pod, bint is_timed_out) except -1:
        """Make a Pod exit, unless it was deleted in this instant."""
        cdef Attempt attempt = self.kubelets.store.log.by_pod[pod]
        if attempt is None:
            return 0
        if attempt.info is not None:
            prefetch_lines(<void *> attempt.info.facts.demand, 2)
        prefetch_exits(self.kubelets.progress, self.kubelets.store.feed, self.kubelets.store.log)
        return self.kubelets.report(attempt, TIMED_OUT if is_timed_out else COMPLETED)
