# Declarations for timers.pyx, which keeps one timer for each of K integer keys, and schedules only the earliest in the event loop.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.kernel.event_queue cimport EventQueue
from kubesim._core.replay.steps cimport Step


cdef struct Timer:
    int64_t time_ns
    int64_t ticket  # a serial number, which orders timers with equal times
    Py_ssize_t key


@cython.final
cdef class Timers:
    cdef EventQueue kernel
    cdef Step step
    cdef Timer *heap            # a binary heap, which may still hold timers that were cancelled or moved
    cdef Py_ssize_t count, capacity
    cdef int64_t[::1] ticket_K  # the ticket of each key's valid timer, or 0 if it has none
    cdef int64_t last_ticket
    cdef int64_t step_ns, handle  # the time and the handle of ``step`` in the kernel; the handle is 0 if it is not there

    cdef int set(self, Py_ssize_t key, int64_t time_ns) except -1
    cdef int cancel(self, Py_ssize_t key) except -1
    cdef Py_ssize_t pop_due(self) except -2
    cdef void drop_first(self) noexcept
    cdef int schedule_step(self) except -1
