# Declarations for score_inputs.pyx: what a user's score function reads.
# A *row* is the index of a node, and a *block* is 64 rows. Suffixes give the dimensions: N rows, B blocks, and G the GPUs of a node.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint64_t

from kubesim._core.memory.float_arrays cimport FloatArrays
from kubesim._core.scheduler.kernels cimport Kernels

cdef enum:
    FEW_ROWS_MAX = 128  # a list of so few rows is faster to read than their set; shrinks to 2


cdef struct Amount:  # of one resource on one row, in the units of the host
    int64_t allocatable
    int64_t used


@cython.final
cdef class ScoreColumn:
    cdef readonly str resource  # as the function has named it
    cdef Py_ssize_t index       # where the host keeps the resource; ``ScoreInputs.find`` sets this and the next two
    cdef double unit            # how much of the host's amount counts as 1
    cdef const int64_t[:] host_allocatable_N  # for a host that needs it
    cdef double *allocatable_N  # these three are in the function's units
    cdef double *used_N
    cdef double *free_N


cdef class ScoreInputs:
    cdef const Kernels *kernels
    cdef FloatArrays arrays
    cdef readonly object table  # the scheduler's node table, which knows the names of the nodes and of the resources
    cdef object check_resource  # raises KeyError for a name that no resource can have
    cdef Py_ssize_t row_count   # the rows that the host can be asked about
    cdef Py_ssize_t block_count
    cdef list memory            # owns the arrays, and those of the columns
    cdef list columns           # a ``ScoreColumn`` for each resource that the function has read, in the order of those reads
    cdef dict column_by_resource
    cdef uint64_t *changed_B    # the host adds each row whose amounts may have changed
    cdef Py_ssize_t gpu_count_max  # the most GPUs of a node, but at least 1; 0 while that is unknown

    # Each host implements these four.
    cdef int find(self, ScoreColumn column) except -1
    cdef double request(self, ScoreColumn column) except? -1
    cdef int read_amount(self, ScoreColumn column, Py_ssize_t row, Amount *amount) except -1
    cdef int read_gpus(self, Py_ssize_t row, double *free_G, Py_ssize_t count) except -1

    cdef ScoreColumn column(self, resource)
    cdef bint copy_row(self, Py_ssize_t row) except -1
    cdef Py_ssize_t gpu_width(self) except -1


@cython.final
cdef class PodArgument:
    cdef ScoreInputs inputs  # None after the call


@cython.final
cdef class NodesArgument:
    cdef ScoreInputs inputs  # None after the call
    cdef const uint64_t *rows_B
    cdef Py_ssize_t count    # the size of that set
    cdef int32_t few_rows[FEW_ROWS_MAX]  # its rows as a list, if there are so few

    cdef void show(self, ScoreInputs inputs, const uint64_t *rows_B, Py_ssize_t count) noexcept


cdef inline Py_ssize_t take_row(uint64_t *rows, Py_ssize_t block) noexcept:
    """Remove the lowest row from a block's word, and return it."""
    cdef Py_ssize_t row = 64 * block + lowest_bit(rows[0])
    rows[0] &= rows[0] - 1
    return row


cdef extern from * nogil:
    int lowest_bit "__builtin_ctzll"(uint64_t)
