# Declarations for blocked_jobs.pyx, which keeps the waiting jobs that did not fit in the queue's last plan.
# Array suffixes: J jobs, N nodes, R resources, Q blocked jobs, G the nodes that may have gained room since that plan.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t

from kubesim._core.batch.nodes.node_resources cimport NodeResources
from kubesim._core.batch.orders.order cimport Ranked
from kubesim._core.batch.suspension.residents cimport ResidentIndex


@cython.final
cdef class BlockedJobs:
    cdef NodeResources resources
    cdef ResidentIndex index
    cdef Py_ssize_t width       # the number of resources
    cdef double slack           # a blocked job has no room even if its key is lower by this much

    cdef Ranked *place_Q        # the blocked jobs, in the queue's order
    cdef int64_t *request_QR    # the least that a Pod of each requests
    cdef Py_ssize_t count, capacity
    cdef Py_ssize_t cursor      # the present plan has passed the blocked jobs before this position
    cdef uint8_t *is_member_J   # whether each job is among them

    cdef int32_t *row_G         # the rows that may have more room than in the last plan, in no order
    cdef Py_ssize_t gained_count
    cdef uint8_t *is_gained_N
    cdef int64_t *room_GR       # the cached room of each: an upper bound for the rest of the present plan, and never negative
    cdef int64_t *most_room_R   # for each resource, the maximum of ``room_GR``

    cdef void note_gain(self, Py_ssize_t row) noexcept
    cdef void clear(self) noexcept
    cdef void end_plan(self) noexcept
    cdef bint advance(self, const Ranked *end) except -1
    cdef int insert(self, Ranked place) except -1
    cdef void remove_at(self, Py_ssize_t position) noexcept
    cdef void discard(self, Py_ssize_t job) noexcept
