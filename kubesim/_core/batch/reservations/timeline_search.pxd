# Declarations for timeline_search.pyx, which answers the questions of backfilling without visiting every node.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.nodes.node_index cimport NodeIndex
from kubesim._core.batch.nodes.node_resources cimport UnitRequest
from kubesim._core.batch.reservations.timeline cimport Timeline


@cython.final
cdef class TimelineSearch(NodeIndex):
    cdef Timeline timeline
    cdef Py_ssize_t roomy_row  # the last node on which ``has_room`` has found room

    # During and after ``earliest``:
    cdef int64_t from_ns, length_ns
    cdef int64_t best_ns       # the earliest start so far, or else the latest that is of use
    cdef Py_ssize_t best_row   # -1 until there is a start

    cdef int64_t earliest(self, const UnitRequest *request, int64_t from_ns, int64_t length_ns, int64_t before_ns) except -1
    cdef int64_t first_on(self, Py_ssize_t row, const UnitRequest *request, int64_t from_ns, int64_t length_ns, int64_t before_ns) noexcept
    cdef bint has_room(self, const UnitRequest *lower, const UnitRequest *upper, int64_t length_ns) noexcept
    cdef int set_limits(self, const UnitRequest *lower, const UnitRequest *upper, int64_t length_ns, int64_t *limit_N) noexcept
