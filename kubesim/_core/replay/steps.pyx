"""The typed events of a replay, and the shortcut that keeps most of them out of the kernel.

Most steps of a Pod follow one another within an instant: a binding is sent to the watch, or an exit is reported. If the kernel has no other
event in that instant, such a step would be its next event, so it is called directly once the current step has returned. Otherwise it goes
to the kernel. The order of all events is the same either way.
"""

cimport cython

from kubesim._core.kernel.event_queue cimport EventQueue, Wakeup

cdef enum:
    POPPED_MAX = 1024  # a Fifo drops the slots of its popped items only when there are more than this many
    PENDING = -1       # the handle of a Wakeup that is pending outside the kernel


@cython.final
cdef class Fifo:
    """A FIFO queue that keeps its memory when it is emptied. That happens several times per Pod, and a list would reallocate each time."""

    def __cinit__(self):
        self.items = []

    cdef int push(self, item) except -1:
        if self.end < len(self.items):
            self.items[self.end] = item
        else:
            self.items.append(item)
        self.end += 1
        return 0

    cdef object pop(self):
        """Remove and return the first item. The queue must not be empty."""
        item = self.items[self.start]
        self.items[self.start] = None
        self.start += 1
        if self.start == self.end:
            self.start = self.end = 0
        elif self.start > POPPED_MAX and 2 * self.start > self.end:
            del self.items[: self.start]
            self.start, self.end = 0, self.end - self.start
        return item


cdef class Actor:
    """The receiver of steps. Each subclass numbers its own actions."""

    cdef int act(self, int action) except -1:
        raise NotImplementedError


@cython.final
cdef class Step(Wakeup):
    """An event that calls ``actor.act(action)``."""

    def __init__(self, Steps steps not None, Actor actor not None, int action, int priority=PRIORITY_NORMAL):
        Wakeup.__init__(self, steps.kernel, actor, priority=priority)
        self.steps, self.actor, self.action = steps, actor, action

    cdef int run(self) except -1:
        self.handle = 0
        if self.steps.is_running:
            return self.actor.act(self.action)
        self.steps.is_running = True
        try:
            self.actor.act(self.action)
            self.steps.run_next_steps()
        finally:
            self.steps.is_running = False
        return 0


@cython.final
cdef class Steps:
    """Schedules the steps of one replay for the current instant."""

    def __init__(self, EventQueue kernel not None):
        self.kernel, self.next_steps = kernel, Fifo()

    cdef int once(self, Wakeup step) except -1:
        """Do as ``step.set()`` does, for a step of the normal priority."""
        if step.handle:
            return 0
        if not self.is_running or has_event_now(self.kernel, PRIORITY_NORMAL):
            step.set()
            return 0
        step.handle = PENDING
        return self.next_steps.push(step)

    cdef int again(self, Wakeup step) except -1:
        """Run a step of the normal priority once more, even if it is pending."""
        if self.is_running and not has_event_now(self.kernel, PRIORITY_NORMAL):
            return self.next_steps.push(step)
        self.kernel.insert(self.kernel.now_ns, PRIORITY_NORMAL, step, ())
        return 0

    cdef int late(self, Wakeup step) except -1:
        """Do as ``step.set()`` does, for the replay's one step of PRIORITY_LATE."""
        if self.is_running and not step.handle:
            self.late_step = step
        else:
            step.set()
        return 0

    cdef int run_next_steps(self) except -1:
        cdef Wakeup step
        while True:
            if not is_empty(self.next_steps):
                step = <Wakeup> self.next_steps.pop()
                if self.kernel.stop_requested:
                    self.kernel.insert(self.kernel.now_ns, PRIORITY_INTERRUPTED, step, ())
                else:
                    step.run()
            elif self.late_step is not None:
                step, self.late_step = self.late_step, None
                if self.kernel.stop_requested or has_event_now(self.kernel, PRIORITY_LATE):
                    step.set()
                else:
                    step.run()
            else:
                return 0


cdef inline bint has_event_now(EventQueue kernel, int priority_max) noexcept:
    """Return whether the kernel has an event for this instant with at most this priority. A cancelled event may count."""
    return kernel.heap_count != 0 and kernel.heap[0].time_ns == kernel.now_ns and kernel.heap[0].priority <= priority_max
