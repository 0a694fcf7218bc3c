from kubesim._core.formula.guards cimport Guards
from kubesim._core.formula.structs cimport STEP, Instruction, Loops, Program

cdef enum:
    FORMULAS_MAX = 16  # a Pod that needs a further one is left to the function; shrinks to 2
    REQUESTS_MAX = 32


cdef struct Stage:  # computes one scalar from all rows
    Program scalars        # those that ``items`` needs
    Program items          # what is reduced. Unless it is a field already, it becomes the field ``field``
    Py_ssize_t field
    Instruction reduction  # without a loop, it counts the rows
    bint is_sum


cdef struct Formula:
    Program scalars  # computes all that depends only on the Pod. Its result is the path condition
    Stage *stages
    Py_ssize_t stage_count
    Program late_scalars  # those that need the stages. Its result is the late condition
    Program score    # these three need all scalars
    Program leading  # the first of a rank's two keys
    Program upper_bound
    bint has_score   # False if the function must be called for these Pods
    bint has_leading
    bint compares    # whether a row's score depends on the other rows. Only then does it have stages and late scalars
    bint is_proven   # whether it is that of an isolated copy, and so relies on no mark
    double row_cost  # the estimated nanoseconds for which ``score`` runs on a row


cdef class Formulas:
    cdef const Loops *loops
    cdef list memory            # owns the arrays
    cdef Guards guards          # those of all proven formulas
    cdef Formula formulas[FORMULAS_MAX]
    cdef Py_ssize_t count
    cdef bint compares          # whether any formula does
    cdef bint has_positions     # whether any reads the position of each row
    cdef list fields            # the ``Field`` of each that a formula reads, by its number; None for the items of a stage
    cdef list requests          # the detail of each request that a formula reads, by its number
    cdef double *request_items  # STEP equal items for each of those

    # The rows of the present use. Field f begins at ``packed + f * stride``.
    cdef double *packed
    cdef Py_ssize_t row_count, stride
    cdef list packed_memory
    cdef Py_ssize_t packed_size

    cdef int add(self, recording, range_of) except -1
    cdef Py_ssize_t number_of(self, tuple field) except -1
    cdef int reserve(self, Py_ssize_t row_count) except -1
    cdef const Formula *first_passed(self) noexcept nogil
    cdef void run(self, const Program *program, double *results) noexcept nogil


cdef inline void fill(double *items, double value) noexcept nogil:
    """Write a scalar."""
    cdef Py_ssize_t item
    for item in range(STEP):
        items[item] = value
