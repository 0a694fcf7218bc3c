from libc.stdint cimport int32_t, uint8_t

from kubesim._core.kernel.random cimport Stream
from kubesim._core.scheduler.counts cimport Counts, Tally, Topology
from kubesim._core.scheduler.kernels cimport Kernels
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.resources cimport Column, ResourceScores

cpdef enum:  # in place of a row
    NO_ROW = -1     # no node can take the Pod
    UNDECIDED = -2  # compiled code cannot tell, as for amounts that are too large for float64


cdef class Step:
    cdef bint is_static  # a placement changes its result only by making the row infeasible

    cdef int apply(self, Scan scan) except -1
    cdef const uint8_t *rejected(self, Scan scan) except? NULL
    cdef bint prepare_blocks(self, Scan scan) except -1
    cdef int apply_to_block(self, Scan scan, Py_ssize_t start) except -1


cdef class Scan:
    cdef readonly ResourceScores resources
    cdef const Kernels *kernels
    cdef Stream stream       # breaks ties; without it the first row wins
    cdef Py_ssize_t size     # the rows of this cycle, in whole blocks
    cdef Column totals       # -inf on infeasible rows
    cdef Column raw, scored  # scratch space of the steps; rows of ``scored`` from ``size`` on stay -inf
    cdef Column maxima       # of each block
    cdef int32_t[::1] ties   # how many rows of each block have its maximum; 0: not counted yet
    cdef list tallies
    cdef Py_ssize_t tally_count  # those used in this cycle

    cpdef bint start(self, Demand demand, Demand fitted, bint repeats=*) except -1
    cpdef int apply(self, tuple steps) except -1
    cpdef Py_ssize_t select(self) noexcept
    cpdef Py_ssize_t choose(self, Demand demand, tuple filters, tuple later) except -3
    cdef bint set_masks(self, tuple filters) except -1
    cdef void take_totals(self) noexcept
    cdef int search_blocks(self, tuple filters) except -1
    cdef double filter_block(self, tuple filters, Py_ssize_t block) except? -1
    cdef Py_ssize_t draw(self) noexcept
    cdef int expect_rows(self, Py_ssize_t count) except -1
    cdef Tally tally(self, Counts counts, Topology topology)
    cdef double *zeroed_raw(self) noexcept
