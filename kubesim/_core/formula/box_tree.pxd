cimport cython
from libc.stdint cimport int32_t

from kubesim._core.formula.structs cimport Loops, Tree


cdef struct Split:
    double limit  # higher values of the field take the second branch
    int32_t field
    int32_t branches[2]  # each the number of a split, or ``~number`` of a leaf


@cython.final
cdef class BoxTree:
    cdef Tree tree            # what a search reads
    cdef const Loops *loops
    cdef list memory          # owns the arrays
    cdef Split *splits        # one fewer than there are leaves
    cdef int32_t root         # like a branch
    cdef int32_t *place_N     # each row's leaf times SLOTS, plus its slot
    cdef double *weight_F     # how much a field's width counts when a leaf is cut
    cdef Py_ssize_t scored_field_count  # the boxes of later fields only tell where a Pod may fit, and may stay too wide
    cdef Py_ssize_t leaf_size_max
    cdef Py_ssize_t capacity  # the most leaves

    cdef void clear(self) noexcept nogil
    cdef bint add(self, Py_ssize_t row, const double *point_F) except -1 nogil
    cdef bint move(self, Py_ssize_t row, const double *point_F) except -1 nogil
