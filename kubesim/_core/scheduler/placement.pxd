# Declarations for placement.pyx: the resource arrays of the node table, and a Pod's requests.
# The suffix of an array's name gives its dimensions: N rows (one per node), R resource columns.
from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t

cdef enum:
    RING_SIZE = 4096  # the number of recent row changes that ``Rows.ring`` keeps; shrinks to 2
    COLUMNS_MAX = 60  # the most resources in a ``Demand``; each needs one of the bits 1-60 in the result of a ``FitKernel``


cdef class Rows:  # typed views of the node table's arrays, and a ring buffer of the rows that have changed
    cdef int64_t[:, ::1] allocatable_NR
    cdef int64_t[:, ::1] used_NR
    cdef int64_t[:, ::1] nonzero_used_N2  # cpu and memory, with a default for containers that request none
    cdef int64_t[::1] count_N             # the number of Pods on the node
    cdef int64_t[::1] count_max_N         # the node's limit of Pods
    cdef uint8_t[::1] alive_N             # whether the row has a node
    cdef public Py_ssize_t column_count   # the number of resource columns in use
    cdef public bint has_images           # a node has reported an image, now or earlier
    cdef int64_t position                 # the number of changes so far
    cdef int32_t ring[RING_SIZE]          # the row of change i is at i % RING_SIZE

    cpdef int touch(self, Py_ssize_t row) except -1
    cdef int add_usage(self, Py_ssize_t row, Demand demand, int sign) except -1


cdef class Demand:  # the resource requests of one Pod
    cdef readonly Py_ssize_t size  # the length of ``columns`` and of ``amounts``
    cdef int64_t *columns  # the column of each requested resource; ``amounts`` and ``scored`` follow it in the same allocation
    cdef int64_t *amounts  # the request for each of ``columns``; never zero
    cdef int64_t *scored   # cpu and memory as NodeResourcesFit scores them
    cdef int64_t nonzero_cpu, nonzero_memory  # with the defaults for missing requests; added to ``Rows.nonzero_used_N2``

    cdef int allocate(self, Py_ssize_t size) except -1
    cdef int64_t amount_of(self, Py_ssize_t column) noexcept
    cdef bytes key(self)
    cdef uint32_t fingerprint(self) noexcept


cdef class FitKernel:  # the compiled NodeResourcesFit filter for one demand
    cdef Rows rows
    cdef Demand demand


cdef Demand new_demand(const int64_t *requests, const int64_t *order, const int64_t *columns, Py_ssize_t count)
