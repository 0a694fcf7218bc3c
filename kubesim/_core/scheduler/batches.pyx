"""The scheduler's main loop: pop Pods from the scheduling queue in batches, and set a timer for the queue's next flush.

Each Pod is first offered to the compiled scheduling cycle, which handles the common cases. The remaining Pods go to the Python cycle.
Both cycles pass their result to ``Outcomes``, which binds or requeues the Pod.

A flush moves the Pods whose back-off or wait has ended to the active queue. A gang is a group of Pods that must be placed together.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.kernel.event_queue cimport EventQueue, Wakeup
from kubesim._core.scheduler.cycle cimport CompiledCycle, Undecided
from kubesim._core.scheduler.failure cimport Failure
from kubesim._core.scheduler.outcomes cimport Outcomes
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.queue cimport Queue
from kubesim._core.scheduler.waiting cimport QueuedPod

from kubesim._core.kernel.event_queue import PRIORITY_BACKGROUND


@cython.final
cdef class BatchRunner:
    """Drives one scheduling loop, and has its state. The .pxd file lists the states.

    Args:
        kernel: The simulation's event loop.
        table: The scheduler's node table.
        outcomes: Binds or requeues a Pod after its cycle.
        cycles: The compiled cycle of each scheduler name.
        python_cycle: Called with a popped Pod and the maximum number of Pods to handle. It returns the number that it has handled.
        gang_index: Lists the members of each gang. None unless all Pods of a gang become pending at once and need no Permit plugin.
        batch_max: The number of Pods after which ``run`` yields to the event loop.

    Attributes:
        may_pause: While this is set, every Pod goes to the Python cycle, because only that cycle can pause the simulation.
    """

    def __init__(self, kernel, table, Outcomes outcomes not None, dict cycles not None, python_cycle, gang_index, Py_ssize_t batch_max):
        self.kernel, self.table, self.outcomes, self.queue = kernel, table, outcomes, outcomes.queue
        self.cycles, self.python_cycle, self.gang_index, self.batch_max = cycles, python_cycle, gang_index, batch_max
        self.wakeup, self.on_timer = Wakeup(kernel, self.run), self._on_timer
        self.state = NEW
        self.timer_ns = -1

    @property
    def is_stopped(self):
        """Whether the scheduler's process has ended."""
        return self.state == STOPPED

    cdef int enter(self, LoopState state) except -1:
        if self.state != STOPPED:
            self.state = state
        return 0

    def become_ready(self):
        """Let ``run`` pop Pods: at the start, and after a cycle or a pause."""
        self.enter(READY)

    def begin_cycle(self):
        """Pop no Pod while the virtual time of a cycle passes."""
        self.enter(IN_CYCLE)

    def pause(self):
        """Pop no Pod while other code chooses the node of the last one."""
        self.enter(PAUSED)

    def stop(self):
        """Cancel the queue's timer, and never pop a Pod again."""
        self.enter(STOPPED)
        if self.timer_ns >= 0:
            self.kernel.cancel(self.timer)
            self.timer_ns = -1

    def run(self):
        """Schedule one batch of Pods. If more are ready, run again after the other events of this simulated instant."""
        cdef int64_t now_ns = (<EventQueue> self.kernel).now_ns if isinstance(self.kernel, EventQueue) else self.kernel.now_ns
        cdef Py_ssize_t count, remaining = self.batch_max
        while remaining > 0 and self.state == READY:
            queued = self.queue.pop(now_ns)
            if queued is None:
                break
            count = 0 if self.may_pause else self.attempt_compiled(queued)
            if not count:
                count = <Py_ssize_t> self.python_cycle(queued, remaining)
            remaining -= count
        if self.state != READY:
            return
        if remaining <= 0 and self.queue.has_ready(now_ns):
            self.wakeup.set()
        self.set_timer()

    cdef Py_ssize_t attempt_compiled(self, QueuedPod queued) except -1:
        """Bind or reject a popped Pod. Return the number of Pods handled, or 0 if the Python cycle must handle the Pod."""
        cdef PodInfo info = queued.info
        if self.chosen_node is not None and (node_name := self.chosen_node(info)) is not None:
            self.outcomes.bind(queued, node_name)
            return 1
        cdef CompiledCycle cycle = self.cycles.get(info.facts.scheduler_name)
        if cycle is None or info.is_being_deleted():
            return 0
        if info.facts.group:
            return 0 if self.gang_index is None else self.bind_gang(cycle, queued)
        outcome = cycle.attempt(info) if self.measure is None else self.measure((<object> cycle).attempt, info)
        if type(outcome) is Undecided:
            return 0
        if type(outcome) is Failure:
            self.outcomes.reject(queued, outcome)
        else:
            self.outcomes.bind(queued, outcome)
        return 1

    cdef Py_ssize_t bind_gang(self, CompiledCycle cycle, QueuedPod popped) except -1:
        """Bind all Pods of a gang if they are identical and certain to fit. Return their number, or 0 if none was bound."""
        cdef PodInfo first = popped.info
        cdef QueuedPod queued
        cdef list members = [self.queue.pods[uid] for uid in self.gang_index.members(first.namespace, first.facts.group)]
        for queued in members:
            # Give up on a member with another spec, with a nominated node, or that a PreEnqueue plugin gates.
            if queued.info.facts is not first.facts or queued.info.nominated_name() or queued.gate is not None:
                return 0
            if cycle.is_filtered_by_other_pods(queued.info):  # its labels may differ from those of the first
                return 0
        # The post-selection plugins are Permit and PreBind.
        if self.outcomes.assumptions.has_post_selection_plugins(first) or not cycle.all_copies_fit(first, len(members)):
            return 0
        for queued in members:
            self.queue.take(queued.info.uid)
            node_name = cycle.attempt(queued.info, may_reject=False)
            if type(node_name) is Undecided:
                raise AssertionError(f"{queued.info} does not fit, though its gang does")
            self.outcomes.bind(queued, node_name)
        return len(members)

    cpdef int set_timer(self) except -1:
        """Set the timer for the next flush of the queue.

        Flushing Pods that have been unschedulable for long is only a safety net, so it uses a background timer, which does not keep the
        simulation from being idle. The end of a back-off also uses a background timer while the cluster has no node.
        """
        cdef int64_t deadline_ns = self.queue.deadline_ns()
        if deadline_ns < 0 and self.timer_ns < 0:
            return 0
        cdef int priority = 0 if self.queue.is_backing_off() and self.table.node_count else PRIORITY_BACKGROUND  # 0 is the normal priority
        if deadline_ns == self.timer_ns and priority == self.timer_priority:
            return 0
        if self.timer_ns >= 0:
            self.kernel.cancel(self.timer)
        self.timer_ns, self.timer_priority = deadline_ns, priority
        if deadline_ns >= 0:
            self.timer = self.kernel.at(max(deadline_ns, <int64_t> self.kernel.now_ns), self.on_timer, priority=priority)
        return 0

    def move_timer_to_background(self):
        """Let the simulation count as idle before the pending timer fires. The next ``set_timer`` undoes this."""
        if self.timer_ns >= 0:
            self.kernel.cancel(self.timer)
            self.timer_priority = PRIORITY_BACKGROUND
            self.timer = self.kernel.at(max(self.timer_ns, <int64_t> self.kernel.now_ns), self.on_timer, priority=PRIORITY_BACKGROUND)

    def await_timer(self):
        """Undo ``move_timer_to_background``."""
        if self.timer_ns >= 0 and self.state == READY:
            self.set_timer()

    def _on_timer(self):
        self.timer_ns = -1
        self.run()
