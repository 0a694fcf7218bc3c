cimport cython
from libc.stdint cimport int64_t, uint64_t

from kubesim._core.formula.box_tree cimport BoxTree
from kubesim._core.formula.programs cimport Formula
from kubesim._core.formula.structs cimport Loops, Search


cdef struct Source:  # a field is (its value on an empty row + used_sign * used) / unit
    Py_ssize_t column   # of ``used_NC``
    int64_t used_sign   # -1, 0 or 1
    double unit


@cython.final
cdef class RunAmounts:
    cdef object run
    cdef object inputs
    cdef dict ranges


@cython.final
cdef class TreeSearch:
    cdef BoxTree boxes
    cdef Search search
    cdef const Loops *loops
    cdef list memory             # owns the arrays
    cdef Py_ssize_t row_count
    cdef const int64_t *used_NC  # the array loop's
    cdef Py_ssize_t width        # its number of columns
    cdef Source *source_F
    cdef double *point_F         # scratch space
    cdef const int64_t *empty_NF  # each field of each row without Pods, and after those the row's limit of Pods
    cdef uint64_t *full_B        # the rows that may take no further Pod
    cdef Py_ssize_t full_count
    cdef uint64_t *open_B        # scratch space for the allowed rows that are not full
    cdef bint is_built           # whether the tree has all rows at their present points
    cdef Py_ssize_t move_count   # since it was built
    cdef Py_ssize_t leaves_max   # with more, it is built again

    cdef int move(self, Py_ssize_t row) except -1 nogil
    cdef bint prepare(self) except -1 nogil
    cdef Py_ssize_t find(
        self, const Formula *formula, const double *request_C, const uint64_t *allowed_B, uint64_t *best_B, Py_ssize_t *row
    ) noexcept nogil
