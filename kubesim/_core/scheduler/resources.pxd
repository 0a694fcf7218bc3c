from libc.stdint cimport int64_t, uint32_t

from kubesim._core.scheduler.kernels cimport Kernels, Query, Search, Term
from kubesim._core.scheduler.placement cimport Demand, Rows

cdef enum:
    SEEN_MAX = 512


cdef class Column:
    cdef readonly object array
    cdef double *values
    cdef int64_t position  # of ``Rows`` when the values were computed; -1: never
    cdef Column maxima     # of each block; None until ``ResourceScores.block_maxima`` needs them


cdef class Resource:
    cdef Column allocatable, used
    cdef Column nominal        # ``used``, with a default for containers that request none; only for cpu and memory
    cdef double largest        # no amount was ever above it; infinite after a negative one
    cdef bint is_everywhere    # no node was ever without it
    cdef bint nominal_differs  # from ``used``, on some row at some time

    cdef void store(self, Column column, Py_ssize_t row, int64_t amount) noexcept


cdef class ResourceScores:
    cdef const Kernels *kernels
    cdef Query query                # of the current Pod
    cdef Search search
    cdef float[:, ::1] percents_5N  # the arrays of ``search``; None until the first one
    cdef Rows rows
    cdef Py_ssize_t capacity
    cdef Py_ssize_t size            # whole blocks up to the last row that ever had a node
    cdef list allocated, balanced   # the columns that each plugin scores; the first with their weights
    cdef list resources             # a ``Resource`` for each column of the table
    cdef Column slots               # how many more Pods each row takes
    cdef int64_t[::1] block_changed_at, group_changed_at  # the position of ``Rows`` at the last change of 64 rows, and of 4
    cdef Column current, base       # the current Pod's totals, and the balance of each row without it
    cdef Column scratch             # the totals of the requests ``scratch_key``, which came twice
    cdef bytes scratch_key
    cdef dict recent                # by requests: their totals, or how often they came
    cdef dict bases                 # by the set of balanced resources
    cdef uint32_t seen[SEEN_MAX]    # fingerprints of recent requests
    cdef uint32_t last_seen
    cdef bint is_exact              # float64 gives upstream's results for the current Pod

    cdef int sync(self) except -1
    cdef void copy_row(self, Py_ssize_t row) noexcept
    cdef void copy_percents(self, Py_ssize_t row) noexcept
    cdef int prepare(self, Demand demand, Demand fitted, Column once) except -1
    cdef int set_query(self, Demand demand, Demand fitted, Column once) except -1
    cdef void score(self) noexcept
    cdef const double *block_maxima(self) except NULL
    cdef bint can_search(self) except -1
    cdef Resource set_term(self, Term *term, Py_ssize_t column, int64_t request, double limit)
    cdef int set_allocation(self, Demand demand) except -1
    cdef int set_balance(self, Demand demand) except -1
    cdef Column column_for(self, Demand demand, Column once)
