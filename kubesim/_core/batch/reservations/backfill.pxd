# Declarations for backfill.pyx, which promises a future start to the first unit that cannot start now.
# ENDLESS is the time "never".
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.nodes.node_resources cimport UnitRequest
from kubesim._core.batch.reservations.forecast cimport Forecast


@cython.final
cdef class EasyReservation:
    cdef Forecast forecast
    cdef Py_ssize_t unit      # the blocked unit that has the reservation, or -1
    cdef bint is_booked       # whether its start has been computed
    cdef bint is_previewed    # whether ``DomainSearch.preview`` has its domains
    cdef int64_t start_ns     # that start; ENDLESS until then, or if there is none
    cdef int64_t length_ns

    cdef int clear(self) except -1
    cdef bint offer(self, Py_ssize_t unit) except -1
    cdef bint rules_out(self, Py_ssize_t unit, const UnitRequest *lower) except -1
    cdef bint book_before(self, Py_ssize_t unit) except -1
    cdef bint is_wasted(self) except -1
    cdef int hold_quota(self, int64_t sign) except -1
