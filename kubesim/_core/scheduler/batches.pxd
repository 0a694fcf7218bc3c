cimport cython
from libc.stdint cimport int64_t

from kubesim._core.kernel.agenda cimport Wakeup
from kubesim._core.scheduler.cycle cimport CompiledCycle
from kubesim._core.scheduler.outcomes cimport Outcomes
from kubesim._core.scheduler.queue cimport Queue
from kubesim._core.scheduler.waiting cimport QueuedPod


@cython.final
cdef class Batches:
    cdef object kernel, table
    cdef Queue queue
    cdef Outcomes outcomes
    cdef dict cycles            # the ``CompiledCycle`` by scheduler name; empty if a cycle takes time
    cdef object attempt         # the Python cycle: (popped Pod, the most Pods that it may take) -> how many it took
    cdef object whole_gangs     # the ``Gangs``, if all Pods of a gang are pending together and no Permit holds them; else None
    cdef Py_ssize_t batch_max
    cdef readonly Wakeup wakeup  # runs a batch
    cdef public bint is_busy    # nothing is popped meanwhile
    cdef public bint pauses     # every Pod goes to ``attempt``
    cdef object timer, on_timer
    cdef int64_t timer_ns       # -1 without a timer
    cdef int timer_priority

    cpdef int set_timer(self) except -1
    cdef Py_ssize_t attempt_compiled(self, QueuedPod queued) except -1
    cdef Py_ssize_t bind_gang(self, CompiledCycle cycle, QueuedPod popped) except -1
