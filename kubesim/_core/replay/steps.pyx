"""The events of a replay, called *steps*, and a shortcut that runs most of them without queuing them in the kernel.

The kernel keeps its events in a heap, ordered by time and then by priority. An *instant* is one value of the simulated clock. A ``Wakeup``
is a reusable event: ``set()`` schedules it for this instant unless it is pending already, and its ``handle`` is 0 unless it is pending.

One step often causes another in the same instant: a binding is sent to the watch, or an exit is reported. If the kernel has no other event
in that instant, the new step would be its next event. ``Steps`` then skips the heap, and calls the new step when the current one has
returned. It does the same for a step that follows after a delay, if the kernel has no event until then. The order of all events is the same
with and without the shortcut.
"""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Malloc
from libc.stdint cimport intptr_t

cdef enum:
    FIFO_SIZE = 16  # shrinks to 1
    PENDING = -1  # the handle of a Wakeup that is pending outside the kernel


@cython.final
cdef class Fifo:
    """A queue of integers in a ring buffer. steps.pxd has its functions ``push``, ``pop`` and ``is_empty``.

    ``start`` and ``end`` count all pops and pushes. The ring's size is a power of two, so ``position & mask`` is the slot of a position.
    """

    def __cinit__(self):
        self.items, self.mask = <int64_t *> PyMem_Malloc(FIFO_SIZE * sizeof(int64_t)), FIFO_SIZE - 1
        if self.items == NULL:
            raise MemoryError

    def __dealloc__(self):
        PyMem_Free(self.items)

    cdef int grow(self) except -1:
        """Double the size of the ring."""
        cdef size_t position, mask = 2 * self.mask + 1
        cdef int64_t *items = <int64_t *> PyMem_Malloc((mask + 1) * sizeof(int64_t))
        if items == NULL:
            raise MemoryError
        for position in range(self.start, self.end):
            items[position & mask] = self.items[position & self.mask]
        PyMem_Free(self.items)
        self.items = items
        self.mask = mask
        return 0


cdef class Actor:
    """The receiver of steps. Each subclass numbers its own actions."""

    cdef int act(self, int action) except -1:
        raise NotImplementedError


@cython.final
cdef class Step(Wakeup):
    """An event that calls ``actor.act(action)``."""

    def __init__(self, Steps steps not None, Actor actor not None, int action, int priority=PRIORITY_NORMAL):
        Wakeup.__init__(self, steps.kernel, actor, priority=priority)
        self.steps = steps
        self.actor = actor
        self.action = action

    cdef int run(self) except -1:
        """Perform the action. If the kernel has called this step, then also run the steps that have taken the shortcut."""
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
    """Schedules the steps of one replay, either through the shortcut or in the kernel.

    The shortcut is open only while ``is_running``, that is, inside a step that the kernel has called. The steps that take it wait in three
    places, which ``run_next_steps`` empties in this order: ``next_steps`` has the addresses of those for this instant, ``late_step`` is the
    one for the end of this instant, and ``ahead_step`` is one for the later time ``ahead_ns``. The shortcut never moves the clock beyond
    ``horizon_ns``, at which the present run ends.
    """

    def __init__(self, EventQueue kernel not None):
        self.kernel = kernel
        self.next_steps = Fifo()

    cdef int once(self, Wakeup step) except -1:
        """Run a step of the normal priority later in this instant, unless it is pending already."""
        if step.handle:
            return 0
        if not self.is_running or has_event_now(self.kernel, PRIORITY_NORMAL):
            step.set()
            return 0
        step.handle = PENDING
        return push(self.next_steps, <intptr_t> <void *> step)

    cdef int again(self, Wakeup step) except -1:
        """Run a step of the normal priority later in this instant. If it is pending already, it runs once more."""
        if self.is_running and not has_event_now(self.kernel, PRIORITY_NORMAL):
            return push(self.next_steps, <intptr_t> <void *> step)
        self.kernel.insert(self.kernel.now_ns, PRIORITY_NORMAL, step, ())
        return 0

    cdef int after(self, Wakeup step, int64_t delay_ns) except -1:
        """Run a step of the normal priority after a delay. The current step must schedule nothing more."""
        if not delay_ns:
            return self.again(step)
        cdef EventQueue kernel = self.kernel
        cdef int64_t time_ns = kernel.now_ns + delay_ns
        cdef bint is_last_step = self.is_running and is_empty(self.next_steps) and self.late_step is None
        cdef bint run_goes_on = time_ns <= self.horizon_ns and not kernel.stop_requested
        cdef bint precedes_all_events = not kernel.heap_count or time_ns < kernel.heap[0].time_ns
        if is_last_step and run_goes_on and precedes_all_events:
            self.ahead_step = step
            self.ahead_ns = time_ns
        else:
            kernel.insert(time_ns, PRIORITY_NORMAL, step, ())
        return 0

    cdef int late(self, Wakeup step) except -1:
        """Run the step of PRIORITY_LATE after the other steps of this instant, unless it is pending. A replay has only one such step."""
        if self.is_running and not step.handle:
            self.late_step = step
        else:
            step.set()
        return 0

    cdef int run_next_steps(self) except -1:
        """Run the steps that have taken the shortcut. If the kernel is asked to stop, leave those of this instant in its heap."""
        cdef Wakeup step
        while True:
            if not is_empty(self.next_steps):
                step = <Wakeup> <void *> <intptr_t> pop(self.next_steps)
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
            elif self.ahead_step is not None:
                step, self.ahead_step = self.ahead_step, None
                self.kernel.now_ns = self.ahead_ns
                step.run()
            else:
                return 0


cdef inline bint has_event_now(EventQueue kernel, int priority_max) noexcept:
    """Return whether the kernel has an event for this instant with at most this priority. A cancelled event may count."""
    return kernel.heap_count != 0 and kernel.heap[0].time_ns == kernel.now_ns and kernel.heap[0].priority <= priority_max
