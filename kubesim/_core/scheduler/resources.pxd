# Declarations for resources.pyx, which computes the resource filter and scores of a Pod on all rows (nodes) of the node table.
# A total is a row's weighted score, or -inf if the Pod does not fit. A block is 64 consecutive rows. The kernels are the C loops of
# kernels.h. A ``Demand`` holds a Pod's requests. ``Rows`` holds the table's amounts, and ``Rows.position`` counts the changes to them.
cimport cython
from libc.stdint cimport int64_t, uint32_t, uint64_t

from kubesim._core.scheduler.kernels cimport Kernels, Query, Search, Term
from kubesim._core.scheduler.placement cimport Demand, Rows

cdef enum:
    FINGERPRINTS_MAX = 512  # the size of the hash table ``ResourceScores.recent_fingerprints``


cdef class Column:  # a float64 per row; an integer argument named ``column`` is instead a resource's index in the table
    cdef readonly object array
    cdef double *values
    cdef int64_t position  # the value of ``Rows.position`` when the values were computed; -1 if they never were
    cdef Column maxima     # the maximum of each block; None until ``ResourceScores.block_maxima`` needs it


cdef class Resource:
    cdef Column allocatable, used
    cdef Column nominal        # ``used``, with a default for containers that request none; only for cpu and memory
    cdef double largest        # the largest amount ever stored; infinite once a negative amount was stored
    cdef bint is_on_all_nodes  # every node so far has had this resource
    cdef bint nominal_differs  # ``nominal`` has differed from ``used`` on some row


@cython.final
cdef class ResourceScores:
    cdef const Kernels *kernels
    cdef Query query                # the kernels' input for the current Pod
    cdef Search search              # the further input of ``Kernels.search``, which finds the best rows without scoring all exactly
    cdef float[:, ::1] percents_5N  # the five per-row arrays that ``search`` points to; None until the first search
    cdef float[:, ::1] summaries    # its per-block arrays
    cdef Rows rows
    cdef Py_ssize_t capacity
    cdef Py_ssize_t size            # the rows to scan: up to the last row that ever had a node, rounded up to whole blocks
    cdef int64_t[::1] allocated     # the indexes of the resources that NodeResourcesFit scores
    cdef double[::1] weights        # and their weights
    cdef int64_t[::1] balanced      # the indexes of the resources that NodeResourcesBalancedAllocation scores
    cdef list resources             # a ``Resource`` for each resource of the table
    cdef Column slots               # how many more Pods fit on each row
    cdef int64_t[::1] block_changed_at, group_changed_at  # ``Rows.position`` at the last change of each 64 rows, and each 4 rows
    cdef Column current, base       # the current Pod's totals, and the balance score of each row without the Pod
    cdef Column scratch             # the totals for the requests ``scratch_key``, which have no column of their own yet
    cdef bytes scratch_key
    cdef dict cached_totals         # ``Demand.key`` -> the column of its totals, or how often it has recurred
    cdef dict bases                 # bit set of the balanced resources -> their ``base`` column
    cdef uint64_t base_bits         # the key of ``base`` in it
    cdef uint32_t recent_fingerprints[FINGERPRINTS_MAX]  # the hashes of recent requests
    cdef uint32_t last_fingerprint  # the fingerprint of the previous Pod's requests
    cdef bint is_exact              # float64 arithmetic gives upstream's integer results for the current Pod

    cdef int sync(self) except -1
    cdef void copy_row(self, Py_ssize_t row) noexcept
    cdef void copy_percents(self, Py_ssize_t row) noexcept
    cdef int prepare(self, Demand demand, Demand fit_demand, Column fallback) except -1
    cdef int set_query(self, Demand demand, Demand fit_demand, Column fallback) except -1
    cdef void score(self) noexcept
    cdef const double *block_maxima(self) except NULL
    cdef bint can_search(self) except -1
    cdef inline Resource set_term(self, Term *term, Py_ssize_t column, int64_t request, double limit)
    cdef int set_allocation(self, Demand demand) except -1
    cdef int set_balance(self, Demand demand) except -1
    cdef Column column_for(self, Demand demand, Column fallback)
