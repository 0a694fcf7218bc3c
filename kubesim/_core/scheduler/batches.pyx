"""Drain the scheduling queue in batches, and wake up when it has something to flush."""

from libc.stdint cimport int64_t

from kubesim._core.kernel.agenda cimport Wakeup
from kubesim._core.scheduler.queue cimport Queue
from kubesim._core.scheduler.waiting cimport QueuedPod

from kubesim._core.kernel.agenda import PRIORITY_STANDING


cdef class Shortcut:
    """A compiled way from the queue to a node, for the Pods that need nothing else."""

    cdef Py_ssize_t bind(self, QueuedPod queued) except -1:
        """Bind a popped Pod with its gang, or reject it; how many Pods that were. 0 leaves it to the loop."""
        return 0

    def feasible(self, QueuedPod queued):
        """Whether each row can take a popped Pod, as a bool array. None leaves that to the loop."""

    def bind_at(self, QueuedPod queued, Py_ssize_t row):
        """Bind a popped Pod to a feasible row. False leaves it to the loop."""
        return False


cdef class Batches:
    """The base of ``SchedulingLoop``, which defines ``_attempt``. Nothing is popped while ``is_busy``."""

    def __init__(self, kernel, Queue queue not None, table, Py_ssize_t batch_max):
        self.kernel, self.queue, self.table, self.batch_max = kernel, queue, table, batch_max
        self.wakeup = Wakeup(kernel, self.run_batch)
        self.is_busy, self.timer_ns = True, -1

    def run_batch(self):
        """Try a batch of Pods; the rest of the queue comes after whatever else happens at this instant."""
        cdef int64_t now_ns = self.kernel.now_ns
        cdef Py_ssize_t count, left = self.batch_max
        while left > 0 and not self.is_busy:
            queued = self.queue.pop(now_ns)
            if queued is None:
                break
            count = 0 if self.shortcut is None or self.pauses else self.shortcut.bind(queued)
            left -= count or <Py_ssize_t> self._attempt(queued, left)
        if self.is_busy:
            return
        if left <= 0 and self.queue.has_ready(now_ns):
            self.wakeup.set()
        self.set_timer()

    cpdef int set_timer(self) except -1:
        """Plan the next flush of the queue.

        The flush of what has been unschedulable for long is a background timer: it is a safety net, and nothing is expected of it.
        Nor is anything of the back-off of Pods that no plugin has rejected because there is not one node.
        """
        cdef int64_t deadline_ns = self.queue.deadline_ns()
        if deadline_ns < 0 and self.timer_ns < 0:
            return 0
        cdef int priority = 0 if self.queue.is_backing_off() and self.table.node_count else PRIORITY_STANDING
        if deadline_ns == self.timer_ns and priority == self.timer_priority:
            return 0
        if self.timer_ns >= 0:
            self.kernel.cancel(self.timer)
        self.timer_ns, self.timer_priority = deadline_ns, priority
        if deadline_ns >= 0:
            self.timer = self.kernel.at(max(deadline_ns, <int64_t> self.kernel.now_ns), self._on_timer, priority=priority)
        return 0

    def _on_timer(self):
        self.timer_ns = -1
        self.run_batch()
