# Declarations for scan.pyx, which filters and scores all rows (nodes) of the node table for one Pod. A block is 64 consecutive rows.
# A ``Scan`` runs the scheduling cycles, and a ``Step`` is one filter or score plugin. A ``Column`` is a float64 array, and a ``Demand`` is
# a Pod's resource requests.
from libc.stdint cimport int32_t, uint8_t

from kubesim._core.kernel.random cimport Stream
from kubesim._core.scheduler.counts cimport Counts, DomainCounts, Topology
from kubesim._core.scheduler.kernels cimport Kernels
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.resources cimport Column, ResourceScores

cpdef enum:  # returned instead of a row
    NO_ROW = -1     # no node can take the Pod
    UNDECIDED = -2  # the Python cycle must decide, for example because an amount is too large for float64


cdef class Step:
    cdef bint is_static  # true if placing a Pod leaves this step's result unchanged as long as the Pod's node stays feasible

    cdef int apply(self, Scan scan) except -1
    cdef const uint8_t *rejected_mask(self, Scan scan) except? NULL
    cdef bint prepare_blocks(self, Scan scan) except -1
    cdef int apply_to_block(self, Scan scan, Py_ssize_t start) except -1


cdef class Scan:
    cdef readonly ResourceScores resources
    cdef const Kernels *kernels
    cdef Stream stream         # the random stream that breaks ties; with None, the first row wins
    cdef Py_ssize_t size       # the number of rows in this cycle, rounded up to whole blocks
    cdef Column totals         # the sum of each row's scores; -inf on infeasible rows
    cdef Column raw, scored    # scratch space: a step's raw scores, and a copy of the totals that is -inf from row ``size`` on
    cdef Column maxima         # the highest total in each block
    cdef int32_t[::1] ties     # how many rows of each block have its maximum; 0: not counted yet
    cdef list sums_pool        # reusable ``DomainCounts`` objects, which hold Pod counts per topology domain
    cdef Py_ssize_t sums_used  # how many of them this cycle has used

    cpdef bint start(self, Demand demand, Demand fit_demand, bint repeats=*) except -1
    cpdef int apply(self, tuple steps) except -1
    cpdef Py_ssize_t select(self) noexcept
    cpdef Py_ssize_t choose(self, Demand demand, tuple filters, tuple later) except -3
    cdef bint set_masks(self, tuple filters) except -1
    cdef void copy_resource_totals(self) noexcept
    cdef int search_blocks(self, tuple filters) except -1
    cdef double filter_block(self, tuple filters, Py_ssize_t block) except? -1
    cdef Py_ssize_t pick_best_row(self) noexcept
    cdef int check_row_count(self, Py_ssize_t count) except -1
    cdef DomainCounts sum_by_domain(self, Counts counts, Topology topology)
    cdef double *zeroed_raw(self) noexcept
