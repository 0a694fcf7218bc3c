# The suffix of an array gives its shape: S slots, F fields, and W resource columns.
from libc.stdint cimport int64_t

from kubesim._core.scheduler.frontiers cimport Frontiers, Subtree

cdef enum:
    EMPTY = -1       # stands for "no slot" and for the empty sequence
    SHARED_BIT = 62  # a set of classes has a bit for each class below this number, and this bit for all others

cdef enum:  # the columns of ``fields_SF``
    CLASS, NOMINATED_ROW, COPIES, LEFT, RIGHT, PARENT, SUBTREE_CLASSES
    SUBTREE, SUBTREE_END  # these two hold a ``Subtree``
    FIELD_COUNT

cdef enum:  # the second index of ``amounts_S2W``: a slot's requests, and the minimum requests in its subtree
    REQUESTS, SUBTREE_MIN


cdef class Slots:
    cdef list free_slots  # the released slots, which are reused first
    cdef Py_ssize_t width, slot_count
    cdef int64_t[:, ::1] fields_SF
    cdef int64_t[:, :, ::1] amounts_S2W
    cdef Frontiers frontiers  # the amounts of a bound are the W requests, and then the number of copies

    cdef int64_t allocate(self) except -1
    cdef int insert_columns(self, Py_ssize_t position, Py_ssize_t count) except -1
    cdef void set_class(self, int64_t slot, Py_ssize_t class_index) noexcept
    cdef void update_subtree(self, int64_t slot) noexcept
    cpdef int64_t joined(self, int64_t first, int64_t second) noexcept
    cdef int64_t first_slot(self, int64_t sequence) noexcept
    cdef int64_t without_first(self, int64_t sequence) noexcept


cdef inline Subtree *subtree_of(Slots slots, int64_t slot) noexcept:
    return <Subtree *> &slots.fields_SF[slot, <int> SUBTREE]


cdef inline int64_t class_bit(Py_ssize_t class_index) noexcept:
    return <int64_t> 1 << min(class_index, <Py_ssize_t> SHARED_BIT)


cdef inline bint fits(const int64_t *requests, const int64_t *available, Py_ssize_t width) noexcept nogil:
    cdef Py_ssize_t column
    for column in range(width):
        if requests[column] > available[column]:
            return False
    return True
