# Declarations for waits.pyx, which sums the time that Pods have waited.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.replay.feed cimport TraceFeed


@cython.final
cdef class WaitTracker:
    cdef public bint is_closed
    cdef readonly double bound_seconds
    cdef TraceFeed feed
    cdef bint counts_gangs_once
    cdef bint is_elastic            # whether an allocator may resize the jobs
    cdef int64_t[::1] since_ns_P    # when its wait has begun; NEVER while it is bound
    cdef Py_ssize_t arrived_count   # how many arrivals the sum includes
    cdef int64_t open_count
    cdef int64_t offset_seconds, offset_ns  # the offset is their sum, which in nanoseconds may exceed 64 bits

    cdef double total(self) except? -1
    cdef int64_t now_ns(self) noexcept
    cdef int change(self, int64_t count, int64_t time_ns) except -1
    cdef bint leads_unit(self, Py_ssize_t pod) noexcept
    cdef bint is_tracked(self, Py_ssize_t pod) noexcept
    cdef int change_pod(self, Py_ssize_t pod, int count) except -1
