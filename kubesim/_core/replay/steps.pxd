# A *step* is an event of a replay. ``Steps`` calls it directly, without the *kernel* (the simulation's event
# loop), if it would be the kernel's next event anyway. An *instant* is one value of the simulated clock, and can have many events.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.kernel.event_queue cimport EventQueue, Wakeup

cdef enum:  # the priorities of a replay's events; within an instant, the lowest runs first
    PRIORITY_INTERRUPTED = -2  # the steps that were due next when the kernel was stopped
    PRIORITY_EXIT = -1         # a job that completes in the instant of a fault has completed
    PRIORITY_NORMAL = 0
    PRIORITY_DELETION = 1
    PRIORITY_LATE = 100        # kubelets write their statuses
    PRIORITY_GATE = 400        # quotas admit jobs; as without quotas, those are created before the next attempts of others
    PRIORITY_RESUBMIT = 500    # the scheduler has by then reacted to the end of the previous attempt


@cython.final
cdef class Fifo:
    cdef int64_t *items  # a ring whose size is ``mask + 1``, a power of two
    cdef size_t mask, start, end  # ``start`` and ``end`` count all pops and pushes

    cdef int grow(self) except -1


cdef inline bint is_empty(Fifo fifo) noexcept:
    return fifo.start == fifo.end


cdef inline int push(Fifo fifo, int64_t item) except -1:
    if fifo.end - fifo.start > fifo.mask:
        fifo.grow()
    fifo.items[fifo.end & fifo.mask] = item
    fifo.end += 1
    return 0


cdef inline int64_t pop(Fifo fifo) noexcept:
    fifo.start += 1
    return fifo.items[(fifo.start - 1) & fifo.mask]


cdef class Actor:
    cdef int act(self, int action) except -1


@cython.final
cdef class Steps:
    cdef readonly EventQueue kernel
    cdef bint is_running  # whether we are inside a step that the kernel has called
    # The time at which the present run ends. ``Steps`` may advance the clock up to it. It is 0 if other code drives the kernel too.
    cdef public int64_t horizon_ns
    # The steps to call directly when the current one returns, in this order:
    cdef Fifo next_steps    # steps of this instant, as addresses of Wakeups, which their owners keep alive
    cdef Wakeup late_step   # the step of PRIORITY_LATE in this instant, or None
    cdef Wakeup ahead_step  # a step at the later time ``ahead_ns``, or None
    cdef int64_t ahead_ns

    cdef int once(self, Wakeup step) except -1
    cdef int again(self, Wakeup step) except -1
    cdef int after(self, Wakeup step, int64_t delay_ns) except -1
    cdef int late(self, Wakeup step) except -1
    cdef int run_next_steps(self) except -1


@cython.final
cdef class Step(Wakeup):
    cdef Steps steps
    cdef Actor actor
    cdef int action
