# Declarations for resources.pyx, which computes the resource filter and scores of a Pod on all rows (nodes) of the node table.
# A row's *total* is 0 if the Pod does not fit, and otherwise 1 plus its two resource scores. A *block* is 64 rows, and a *group* is 8.
# A ``Demand`` holds a Pod's requests. ``Rows`` holds the table's amounts, and ``Rows.position`` counts the changes to them.
# The *kernels* are the vectorized C loops that do the computation (kernels.h).
cimport cython
from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t

from kubesim._core.scheduler.kernels cimport Amounts, Kernels, Query, Totals
from kubesim._core.scheduler.placement cimport Demand, Rows

cdef enum:
    FINGERPRINTS_MAX = 512  # the size of the hash table ``ResourceScores.recent_fingerprints``; shrinks to 1


cdef class Column:  # a result for each row; an integer argument named ``column`` is instead a resource's index in the table
    cdef list memory
    cdef int64_t position  # the value of ``Rows.position`` when the results were computed; -1 if they never were

    cdef void compute(self, ResourceScores scores, Py_ssize_t start, Py_ssize_t end) noexcept


@cython.final
cdef class TotalsColumn(Column):
    cdef Totals totals


@cython.final
cdef class BaseColumn(Column):
    cdef int32_t *values


@cython.final
cdef class ResourceScores:
    cdef const Kernels *kernels
    cdef Query query                # the kernels' input for the current Pod
    cdef Rows rows                  # the node table's amounts
    cdef list memory                # owns the C arrays below
    cdef Py_ssize_t capacity        # the number of rows, including those without a node
    cdef Py_ssize_t end             # the rows to scan: up to the last row that ever had a node, rounded up to whole groups
    cdef int64_t synced_at          # ``Rows.position`` at the last ``sync``; -1 if all rows must be copied
    cdef bint is_supported          # the profile's resources, weights and shape are within the kernels' limits
    cdef int64_t[::1] allocated     # the indexes of the resources that NodeResourcesFit scores
    cdef int64_t[::1] weights       # and their weights
    cdef int64_t[::1] balanced      # the indexes of the resources that NodeResourcesBalancedAllocation scores
    cdef list resources             # a ``Resource`` for each resource of the table
    cdef double *slots              # how many more Pods fit on each row
    cdef int64_t *block_changed_at  # ``Rows.position`` at the last change of each block
    cdef int64_t *group_changed_at  # the same for each group
    cdef Demand demand              # the requests that ``current`` has scored
    cdef Demand fit_demand          # the requests that had to fit in ``current``; None without the filter
    cdef TotalsColumn current       # the current Pod's totals
    cdef TotalsColumn scratch       # the totals of requests that have no column of their own
    cdef dict cached_totals         # ``Demand.key`` -> the column of its totals, or how often it has recurred
    cdef BaseColumn base            # each row's balance score without the Pod, or NO_ROOM if it can take no further Pod
    cdef dict bases                 # bit set of the balanced resources -> their ``base`` column
    cdef uint64_t base_bits         # the key of ``base`` in it
    cdef uint32_t recent_fingerprints[FINGERPRINTS_MAX]  # the hashes of recent requests
    cdef readonly int64_t doubt_count  # for tests: how many float32 totals were too near a rounding boundary, and were redone in float64

    cdef int sync(self) except -1
    cdef void copy_row(self, Py_ssize_t row) noexcept
    cdef bint prepare(self, Demand demand, Demand fit_demand) except -1
    cdef const Amounts *amounts_of(self, Py_ssize_t column) except NULL
    cdef int set_fit(self, Demand fit_demand) except -1
    cdef int set_allocation(self, Demand demand) except -1
    cdef int set_balance(self, Demand demand) except -1
    cdef TotalsColumn column_for(self, Demand demand, Demand fit_demand)
