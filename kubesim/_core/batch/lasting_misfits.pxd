# Declarations for lasting_misfits.pyx, which keeps the jobs that have not fitted from one plan of a suspending queue to the next.
# Array suffixes: J jobs, N nodes, R resources, Q misfits, G gained rows.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t

from kubesim._core.batch.node_resources cimport NodeResources
from kubesim._core.batch.order cimport Ranked
from kubesim._core.batch.residents cimport ResidentIndex


@cython.final
cdef class LastingMisfits:
    cdef NodeResources resources
    cdef ResidentIndex index
    cdef Py_ssize_t width       # R

    cdef Ranked *rank_Q         # the misfits, in the queue's order
    cdef int64_t *request_QR    # what a Pod of each requests
    cdef Py_ssize_t count, capacity
    cdef Py_ssize_t cursor      # the present plan has passed the misfits before this position
    cdef uint8_t *is_member_J

    cdef int32_t *row_G         # the rows that may have more room than in the last plan, in no order
    cdef Py_ssize_t gained_count
    cdef uint8_t *is_gained_N
    cdef int64_t *room_GR       # upper bounds of their room for the rest of the present plan; never negative
    cdef int64_t *most_room_R   # the elementwise maximum of those

    cdef void note_gain(self, Py_ssize_t row) noexcept
    cdef void end_plan(self) noexcept
    cdef bint advance(self, const Ranked *end) except -1
    cdef int insert(self, Ranked rank) except -1
    cdef void remove_at(self, Py_ssize_t position) noexcept
    cdef void discard(self, Py_ssize_t job) noexcept
