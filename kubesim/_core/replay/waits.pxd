# Declarations for waits.pyx, which sums the time that Pods have waited for a node in the replay of a trace of jobs.
# A *gang* is a job whose Pods must start together.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.kernel.event_queue cimport EventQueue
from kubesim._core.replay.feed cimport TraceFeed


cdef class WaitSum:
    cdef public bint is_closed          # whether a reset has replaced the run
    cdef readonly double bound_seconds  # the sum of the waits that have ended with a binding
    cdef EventQueue kernel              # the virtual clock
    cdef int64_t origin_ns              # the clock's time at the start of the replay
    cdef int64_t open_count             # how many waits have begun and not ended
    # The sum of all waits is open_count * now + offset. The offset has two addends, since in nanoseconds it may exceed 64 bits.
    cdef int64_t offset_seconds
    cdef int64_t offset_ns

    cdef double total(self) except? -1
    cdef int64_t now_ns(self) noexcept nogil
    cdef void change(self, int64_t count, int64_t time_ns) noexcept nogil
    cdef void end_by_binding(self, int64_t since_ns, int64_t count) noexcept nogil


@cython.final
cdef class WaitTracker(WaitSum):
    cdef TraceFeed feed             # the replay whose Pods are followed
    cdef bint counts_gangs_once     # whether only the first Pod of a gang adds to the total
    cdef bint is_elastic            # whether a policy (*allocator*) may change the number of Pods of a job
    cdef int64_t[::1] since_ns_P    # for each Pod, when its wait has begun; NEVER while it is bound
    cdef Py_ssize_t arrived_count   # how many arrivals the sum includes

    cdef bint leads_unit(self, Py_ssize_t pod) noexcept
    cdef bint is_tracked(self, Py_ssize_t pod) noexcept
    cdef int weight_of(self, Py_ssize_t pod) noexcept
