"""The watch of Pods in a direct replay. As in a cluster, changes travel in batches.

The apiserver notices a write after the events that were already due in that instant. The first such write starts a batch, which arrives
``latency_ns`` later, and all writes until then join it.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.replay.attempts cimport Attempt, AttemptLog
from kubesim._core.replay.steps cimport Actor, Fifo, Step, Steps, pop, push

from collections import deque

cdef enum:
    SEND, DELIVER
    CHANGE_BITS = 3


cdef class PodHandler(Actor):
    """A component that watches Pods."""

    cdef int on_change(self, int change, Attempt attempt, status) except -1:
        """Handle a change. ``status`` is None, or for STATUS_UPDATED (the PodScheduled condition, the nominated node)."""
        raise NotImplementedError


@cython.final
cdef class PodWatch(Actor):
    """Delivers each change to ``scheduler`` and then to ``kubelets``, which the caller sets."""

    def __init__(self, Steps steps not None, AttemptLog log not None, int64_t latency_ns):
        self.steps, self.log, self.latency_ns, self.writes, self.statuses = steps, log, latency_ns, Fifo(), deque()
        self.sending, self.delivery = Step(steps, self, SEND), Step(steps, self, DELIVER)

    def when_sending(self, function):
        """Call ``function`` when the apiserver notices a write that is made now. The watch of nodes shares that moment."""
        self.on_send = function
        self.steps.once(self.sending)

    cdef int add(self, int change, Attempt attempt) except -1:
        push(self.writes, attempt.number << CHANGE_BITS | change)
        self.unsent_count += 1
        return self.steps.once(self.sending)

    cdef int add_status(self, Attempt attempt, tuple status) except -1:
        self.statuses.append(status)
        return self.add(STATUS_UPDATED, attempt)

    cdef int act(self, int action) except -1:
        return self.send() if action == SEND else self.deliver()

    cdef int send(self) except -1:
        if self.on_send is not None:
            function, self.on_send = self.on_send, None
            function()
        if self.unsent_count and not self.in_transit_count:
            self.steps.after(self.delivery, self.latency_ns)
        self.in_transit_count += self.unsent_count
        self.unsent_count = 0
        return 0

    cdef int deliver(self) except -1:
        cdef Py_ssize_t count = self.in_transit_count
        cdef Attempt attempt
        cdef int64_t write, change
        self.in_transit_count = 0
        for _ in range(count):
            write = pop(self.writes)
            change, attempt = write & ((1 << CHANGE_BITS) - 1), <Attempt> self.log.by_number[write >> CHANGE_BITS]
            status = self.statuses.popleft() if change == STATUS_UPDATED else None
            if change == ENDED:
                self.log.by_number[attempt.number] = None
            self.scheduler.on_change(change, attempt, status)
            if change == BOUND or change == ENDED:
                self.kubelets.on_change(change, attempt, status)
        return 0
