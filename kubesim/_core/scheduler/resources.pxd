from libc.stdint cimport int64_t, uint32_t

from kubesim._core.scheduler.kernels cimport Kernels, Query, Search, Term
from kubesim._core.scheduler.placement cimport Demand, Rows

cdef enum:
    SEEN_MAX = 512


cdef class Column:
    cdef readonly object array
    cdef double *values
    cdef int64_t position  # of ``Rows`` when the values were computed; -1: never


cdef class Resource:
    cdef Column allocatable, used, nominal
    cdef double largest        # no amount was ever above it; infinite after a negative one
    cdef bint is_everywhere    # no node was ever without it
    cdef bint nominal_differs  # from ``used``, on some row at some time

    cdef void store(self, Column column, Py_ssize_t row, int64_t amount) noexcept


cdef class ResourceScores:
    cdef const Kernels *kernels
    cdef Query query
    cdef Search search
    cdef float[:, ::1] percents_5N  # the arrays of ``search``; None until the first one
    cdef Rows rows
    cdef Py_ssize_t capacity
    cdef Py_ssize_t size  # whole blocks up to the last row that ever had a node
    cdef list allocated, balanced, resources
    cdef Column slots, scratch, current, base
    cdef bytes scratch_key
    cdef dict recent, bases
    cdef uint32_t seen[SEEN_MAX]  # fingerprints of recent requests
    cdef uint32_t last_seen
    cdef bint is_exact

    cdef int sync(self) except -1
    cdef void copy_row(self, Py_ssize_t row) noexcept
    cdef void copy_percents(self, Py_ssize_t row) noexcept
    cdef int prepare(self, Demand demand, Demand fitted, Column once) except -1
    cdef int set_query(self, Demand demand, Demand fitted, Column once) except -1
    cdef void score(self) noexcept
    cdef bint can_search(self) except -1
    cdef Resource set_term(self, Term *term, Py_ssize_t column, int64_t request, double limit)
    cdef int set_allocation(self, Demand demand) except -1
    cdef int set_balance(self, Demand demand) except -1
    cdef Column column_for(self, Demand demand, Column once)
