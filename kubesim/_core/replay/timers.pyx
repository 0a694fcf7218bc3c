"""One timer for each of many integer keys. A replay uses them for the times at which its running jobs end.

The timers are in a binary heap of their own. Only the earliest is an event of the kernel, which keeps the kernel's heap small.

Each timer gets a serial number, its *ticket*, and ``ticket_K`` has the ticket of each key's valid timer. Cancelling or moving a timer only
changes that entry. The outdated timer stays in the heap, and is dropped when it reaches the top.
"""

cimport cython
from cpython.mem cimport PyMem_Free, PyMem_Realloc

import numpy as np


@cython.final
cdef class Timers:
    """Timers for the keys below ``key_count``. ``step`` runs when one is due, and must call ``pop_due`` until that returns -1.

    ``handle`` identifies the kernel's event for ``step``, and is 0 if there is none. ``step_ns`` is the time of that event.
    """

    def __init__(self, Step step not None, Py_ssize_t key_count):
        self.kernel = step.steps.kernel
        self.step = step
        self.ticket_K = np.zeros(key_count, np.int64)

    def __dealloc__(self):
        PyMem_Free(self.heap)

    cdef int set(self, Py_ssize_t key, int64_t time_ns) except -1:
        """Set or move the timer of a key. O(log n)."""
        cdef Py_ssize_t index = self.count
        cdef Timer *grown
        if self.count == self.capacity:
            grown = <Timer *> PyMem_Realloc(self.heap, (2 * self.capacity + 64) * sizeof(Timer))
            if grown == NULL:
                raise MemoryError
            self.heap = grown
            self.capacity = 2 * self.capacity + 64
        self.last_ticket += 1
        self.ticket_K[key] = self.last_ticket
        self.count += 1
        # Sift up. The parent of ``index`` is ``(index - 1) >> 1``. The new timer has the highest ticket, so it loses every tie.
        while index and time_ns < self.heap[(index - 1) >> 1].time_ns:
            self.heap[index] = self.heap[(index - 1) >> 1]
            index = (index - 1) >> 1
        self.heap[index] = Timer(time_ns, self.last_ticket, key)
        return self.schedule_step()

    cdef int cancel(self, Py_ssize_t key) except -1:
        """Cancel the timer of a key, if it has one. A cancelled timer does not keep the simulation from being idle."""
        if self.ticket_K[key]:
            self.ticket_K[key] = 0
            self.schedule_step()
        return 0

    cdef Py_ssize_t pop_due(self) except -2:
        """Remove the next timer that is due and return its key, or return -1."""
        cdef Timer first
        while self.count and self.heap[0].time_ns <= self.kernel.now_ns:
            first = self.heap[0]
            self.drop_first()
            if self.ticket_K[first.key] == first.ticket:
                self.ticket_K[first.key] = 0
                return first.key
        if self.step_ns <= self.kernel.now_ns:
            self.handle = 0  # that event is the one that runs now
        self.schedule_step()
        return -1

    cdef void drop_first(self) noexcept:
        """Remove the top of the heap, and sift the last timer down from there."""
        cdef Py_ssize_t child = 1, index = 0
        self.count -= 1
        cdef Timer last = self.heap[self.count]
        while child < self.count:
            # Take the right child if it exists and is earlier. Adding the condition avoids a branch.
            child += child + 1 < self.count and is_before(&self.heap[child + 1], &self.heap[child])
            if not is_before(&self.heap[child], &last):
                break
            self.heap[index] = self.heap[child]
            index, child = child, 2 * child + 1
        self.heap[index] = last

    cdef int schedule_step(self) except -1:
        """Drop outdated timers from the top of the heap, and move the kernel's event to the time of the earliest valid one."""
        while self.count and self.ticket_K[self.heap[0].key] != self.heap[0].ticket:
            self.drop_first()
        if self.handle:
            if self.count and self.heap[0].time_ns == self.step_ns:
                return 0
            (<object> self.kernel).cancel(self.handle)
            self.handle = 0
        if self.count:
            self.step_ns = self.heap[0].time_ns
            self.handle = self.kernel.insert(self.step_ns, self.step.priority, self.step, ())
        return 0


cdef inline bint is_before(const Timer *a, const Timer *b) noexcept:
    return a.time_ns < b.time_ns or (a.time_ns == b.time_ns and a.ticket < b.ticket)
