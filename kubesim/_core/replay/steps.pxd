cimport cython

from kubesim._core.kernel.event_queue cimport EventQueue, Wakeup

cdef enum:  # the priorities of a replay's events; within an instant, the lowest runs first
    PRIORITY_INTERRUPTED = -2  # the steps that were due next when the kernel was stopped
    PRIORITY_EXIT = -1         # a job that completes in the instant of a fault has completed
    PRIORITY_NORMAL = 0
    PRIORITY_DELETION = 1
    PRIORITY_LATE = 100        # kubelets write their statuses
    PRIORITY_RESUBMIT = 500    # the scheduler has by then reacted to the end of the previous attempt


@cython.final
cdef class Fifo:
    cdef list items  # those before ``start`` and from ``end`` on are None
    cdef Py_ssize_t start, end

    cdef int push(self, item) except -1
    cdef object pop(self)


cdef inline bint is_empty(Fifo fifo) noexcept:
    return fifo.start == fifo.end


cdef class Actor:
    cdef int act(self, int action) except -1


@cython.final
cdef class Steps:
    cdef readonly EventQueue kernel
    cdef bint is_running  # a step that the kernel has called has not returned yet
    cdef Fifo next_steps  # the Wakeups that come before every event in the kernel
    cdef Wakeup late_step  # a step of PRIORITY_LATE that was requested while ``is_running``, or None

    cdef int once(self, Wakeup step) except -1
    cdef int again(self, Wakeup step) except -1
    cdef int late(self, Wakeup step) except -1
    cdef int run_next_steps(self) except -1


@cython.final
cdef class Step(Wakeup):
    cdef Steps steps
    cdef Actor actor
    cdef int action
