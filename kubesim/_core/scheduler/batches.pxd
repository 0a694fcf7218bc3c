# Declarations for batches.pyx, which pops Pods from the scheduling queue and runs a scheduling cycle for each.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.kernel.event_queue cimport Wakeup
from kubesim._core.scheduler.cycle cimport CompiledCycle
from kubesim._core.scheduler.outcomes cimport Outcomes
from kubesim._core.scheduler.queue cimport Queue
from kubesim._core.scheduler.waiting cimport QueuedPod


cdef enum LoopState:
    NEW       # the scheduler has yet to list the cluster
    READY     # ``run`` pops Pods, which it does in no other state
    IN_CYCLE  # a Pod has been popped, and the virtual time of its cycle has yet to pass
    PAUSED    # a Pod has been popped, and waits for other code to choose its node
    STOPPED   # the scheduler's process has ended; no transition leaves this state


@cython.final
cdef class BatchRunner:
    cdef object kernel, table    # the simulation's event loop, and the scheduler's table of nodes
    cdef Queue queue
    cdef Outcomes outcomes       # binds or requeues a Pod after its cycle
    cdef dict cycles             # scheduler name -> CompiledCycle; empty if a cycle takes simulated time
    cdef object python_cycle     # runs the Python cycle: (popped Pod, maximum number of Pods to handle) -> number of Pods handled
    cdef object gang_index      # the index of gang members; None unless each gang becomes pending at once and needs no Permit plugin
    cdef Py_ssize_t batch_max    # the number of Pods after which ``run`` yields to the event loop
    cdef readonly Wakeup wakeup  # schedules a call of ``run``
    cdef LoopState state
    cdef public bint may_pause      # while this is set, every Pod goes to the Python cycle, which can pause the simulation
    cdef public object measure   # None, or a benchmark's function that runs and times a compiled cycle: (attempt, Pod) -> its outcome
    cdef public object chosen_node  # None, or a function from a Pod to a node that is known to fit it, or to None
    cdef object timer, on_timer
    cdef int64_t timer_ns        # when the timer that retries waiting Pods fires; -1 without a timer
    cdef int timer_priority

    cdef int enter(self, LoopState state) except -1
    cpdef int set_timer(self) except -1
    cdef Py_ssize_t attempt_compiled(self, QueuedPod queued) except -1
    cdef Py_ssize_t bind_gang(self, CompiledCycle cycle, QueuedPod popped) except -1
