"""The watch of Pods in a *direct replay*, which runs a workload trace without an API server.

It delivers each change of a Pod to the scheduler and the kubelets, with the same timing as a watch in a simulated cluster:

1. ``add`` queues the change when it is written.
2. ``send`` runs at the same simulated time, after the events that were already due. It adds the queued changes to the batch that is in
transit, or starts a batch if there is none.
3. ``deliver`` passes the whole batch to the handlers, ``latency_ns`` after the batch was started.

An ``Attempt`` is one Pod object, and a ``Step`` is an event that calls ``act``. ``steps.once`` schedules a step for the current
time, unless it is pending already. watch.pxd lists the kinds of change, such as BOUND and ENDED.
"""

cimport cython

from kubesim._core.replay.steps cimport pop, push

from collections import deque

cdef enum:
    SEND, DELIVER  # the actions of ``PodWatch.act``
    CHANGE_BITS = 3  # a queued change is one integer: the attempt's number, followed by this many bits for the kind of change


cdef class PodHandler(Actor):
    """A component that watches Pods."""

    cdef int on_change(self, int change, Attempt attempt, status) except -1:
        """Handle a change. ``status`` is None, or for STATUS_UPDATED (the PodScheduled condition, the nominated node)."""
        raise NotImplementedError


@cython.final
cdef class PodWatch(Actor):
    """Delivers each change to ``scheduler`` and then to ``kubelets``, which the caller sets."""

    def __init__(self, Steps steps not None, AttemptLog log not None, int64_t latency_ns):
        self.steps = steps
        self.log = log
        self.latency_ns = latency_ns
        self.writes = Fifo()
        self.statuses = deque()
        self.sending = Step(steps, self, SEND)
        self.delivery = Step(steps, self, DELIVER)

    def when_sending(self, function):
        """Call ``function`` once, at the next ``send``. The watch of nodes uses this to send its changes at the same moment."""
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
            change = write & ((1 << CHANGE_BITS) - 1)
            attempt = <Attempt> self.log.by_number[write >> CHANGE_BITS]
            status = self.statuses.popleft() if change == STATUS_UPDATED else None
            if change == ENDED:  # this is the attempt's last change, so it can be freed
                self.log.by_number[attempt.number] = None
            self.scheduler.on_change(change, attempt, status)
            if change == BOUND or change == ENDED:
                self.kubelets.on_change(change, attempt, status)
        return 0
