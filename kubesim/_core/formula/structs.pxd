# Cython declarations of formulas.h, which documents them.
from libc.stddef cimport ptrdiff_t
from libc.stdint cimport int32_t, int64_t, uint64_t


cdef extern from "formulas.h" nogil:
    enum:
        SLOTS, STEP, FLOOR_DIVIDE, NUMPY_LOOP, HAS_NAN

    ctypedef void (*NumpyLoop)(char **, const ptrdiff_t *, const ptrdiff_t *, void *) noexcept nogil

    ctypedef struct Operand:
        const double *items
        int32_t field
        int32_t step

    ctypedef struct Instruction:
        int32_t code, operand_count
        double *out
        Operand *operands
        NumpyLoop loop
        void *loop_data

    ctypedef struct Program:
        Instruction *first
        Instruction *end
        Operand result

    ctypedef struct Leaf:
        int32_t size, equal_count
        uint64_t *equal_B
        int32_t *rows

    ctypedef struct Tree:
        ptrdiff_t field_count, leaf_count, block_count
        Leaf *leaves
        double *values
        double *boxes

    ctypedef struct Filter:
        ptrdiff_t field
        double request

    ctypedef struct Tie:
        pass

    ctypedef struct Search:
        const Program *score
        const Program *upper_bound
        Filter *filters
        ptrdiff_t filter_count
        const uint64_t *allowed_B
        Tie *ties
        double *upper_bounds
        double *tops
        int64_t visit_count, scored_count, tied_count

    ctypedef struct Loops:
        const double *(*run)(const Program *, const double *, ptrdiff_t, ptrdiff_t) noexcept nogil
        ptrdiff_t (*search)(const Tree *, Search *, uint64_t *, ptrdiff_t *) noexcept nogil
        void (*extremes)(const double *, ptrdiff_t, double *, double *) noexcept nogil
