"""The records of the ``Backlog``, its *slots*, and ordered lists of them, its *sequences*.

A sequence is a treap (a randomized binary tree), and is identified by its root. Each slot also stores the minimum requests and the set of
the classes in its subtree, so that a search can skip it. A large subtree may have a frontier too (frontiers.pyx).
The reference implementation is in tests/scheduler/test_backlog_search.py.
"""

from libc.stdint cimport int64_t, uint64_t

import numpy as np

cdef extern from *:
    """
    /* A slot's heap priority in its treap: the finaliser of splitmix64. It is written in C because it overflows on purpose. */
    static inline uint64_t kubesim_weight(uint64_t value) {
        value = (value ^ (value >> 30)) * 0xBF58476D1CE4E5B9u;
        value = (value ^ (value >> 27)) * 0x94D049BB133111EBu;
        return value ^ (value >> 31);
    }
    """
    uint64_t heap_priority "kubesim_weight"(uint64_t value) noexcept nogil

cdef enum:
    INITIAL_SLOT_COUNT = 64  # shrinks to 1


cdef class Slots:
    """Slots with ``width`` requests each. ``slots.pxd`` describes the attributes."""

    def __init__(self, Py_ssize_t width):
        self.width, self.free_slots = width, []
        self.fields_SF = np.zeros((INITIAL_SLOT_COUNT, FIELD_COUNT), np.int64)
        self.amounts_S2W = np.zeros((INITIAL_SLOT_COUNT, 2, width), np.int64)
        self.frontiers = Frontiers(width + 1)

    def __len__(self):
        return self.slot_count - len(self.free_slots)

    cdef int64_t allocate(self) except -1:
        """Return an unused slot without requests, children or nominated row."""
        cdef int64_t slot = self.free_slots.pop() if self.free_slots else self.slot_count
        cdef Py_ssize_t column
        if slot == self.fields_SF.shape[0]:  # the arrays are full, so double them
            self.fields_SF = np.pad(self.fields_SF, ((0, slot), (0, 0)))
            self.amounts_S2W = np.pad(self.amounts_S2W, ((0, slot), (0, 0), (0, 0)))
        self.slot_count = max(self.slot_count, slot + 1)
        self.fields_SF[slot, NOMINATED_ROW] = self.fields_SF[slot, LEFT] = self.fields_SF[slot, RIGHT] = EMPTY
        for column in range(self.width):
            self.amounts_S2W[slot, REQUESTS, column] = 0
        return slot

    cdef int insert_columns(self, Py_ssize_t position, Py_ssize_t count) except -1:
        """Give each slot ``count`` more requests of 0, before the one at ``position``."""
        cdef int64_t slot
        for slot in range(self.slot_count):
            self.frontiers.note_change(subtree_of(self, slot))
        self.amounts_S2W = np.ascontiguousarray(np.insert(np.asarray(self.amounts_S2W), [position] * count, 0, axis=2))
        self.width += count
        self.frontiers = Frontiers(self.width + 1)
        return 0

    cdef void set_class(self, int64_t slot, Py_ssize_t class_index) noexcept:
        self.fields_SF[slot, CLASS] = class_index
        while slot != EMPTY:
            update_subtree_classes(self, slot)
            slot = parent_of(self, slot)

    cdef void update_subtree(self, int64_t slot) noexcept:
        """Recompute the minimum requests and the classes of a slot's subtree, after its children have changed."""
        cdef int64_t smallest, left = self.fields_SF[slot, LEFT], right = self.fields_SF[slot, RIGHT]
        cdef Py_ssize_t column
        for column in range(self.width):
            smallest = self.amounts_S2W[slot, REQUESTS, column]
            if left != EMPTY:
                smallest = min(smallest, self.amounts_S2W[left, SUBTREE_MIN, column])
            if right != EMPTY:
                smallest = min(smallest, self.amounts_S2W[right, SUBTREE_MIN, column])
            self.amounts_S2W[slot, SUBTREE_MIN, column] = smallest
        update_subtree_classes(self, slot)

    cpdef int64_t joined(self, int64_t first, int64_t second) noexcept:
        """Return the concatenation of two sequences."""
        return join(self, first, second)

    def slots(self, int64_t sequence):
        """Return the slots of a sequence, in order."""
        if sequence == EMPTY:
            return []
        return [*self.slots(self.fields_SF[sequence, LEFT]), sequence, *self.slots(self.fields_SF[sequence, RIGHT])]

    cdef int64_t first_slot(self, int64_t sequence) noexcept:
        while self.fields_SF[sequence, LEFT] != EMPTY:
            sequence = self.fields_SF[sequence, LEFT]
        return sequence

    cdef int64_t without_first(self, int64_t sequence) noexcept:
        """Detach the first slot of a sequence, and return the rest."""
        cdef int64_t rest = sequence, left = self.fields_SF[sequence, LEFT]
        if left == EMPTY:
            rest = self.fields_SF[sequence, RIGHT]
            self.fields_SF[sequence, RIGHT] = EMPTY
        else:
            self.fields_SF[sequence, LEFT] = self.without_first(left)
        self.update_subtree(sequence)
        return rest


cdef inline void update_subtree_classes(Slots slots, int64_t slot) noexcept:
    """Recompute the classes and the size of a slot's subtree, drop its frontier, and link its children to it."""
    cdef int64_t child, classes = class_bit(slots.fields_SF[slot, CLASS])
    cdef Subtree *subtree = subtree_of(slots, slot)
    cdef int side
    slots.frontiers.note_change(subtree)
    subtree.size = 1
    for side in range(LEFT, RIGHT + 1):
        child = slots.fields_SF[slot, side]
        if child != EMPTY:
            classes |= slots.fields_SF[child, SUBTREE_CLASSES]
            subtree.size += subtree_of(slots, child).size
            slots.fields_SF[child, PARENT] = slot
    slots.fields_SF[slot, SUBTREE_CLASSES] = classes


cdef inline int64_t parent_of(Slots slots, int64_t slot) noexcept:
    """Return a slot's parent, or EMPTY for a root. A root keeps the link to its former parent, so the link is checked."""
    cdef int64_t parent = slots.fields_SF[slot, PARENT]
    return parent if slot == slots.fields_SF[parent, LEFT] or slot == slots.fields_SF[parent, RIGHT] else EMPTY


cdef int64_t join(Slots slots, int64_t first, int64_t second) noexcept:
    """Concatenate two treaps and return the new root. The root with the higher heap priority stays on top, which keeps the tree shallow."""
    if first == EMPTY or second == EMPTY:
        return max(first, second)  # the one that is not EMPTY, if any
    if heap_priority(first) > heap_priority(second):
        slots.fields_SF[first, RIGHT] = join(slots, slots.fields_SF[first, RIGHT], second)
        slots.update_subtree(first)
        return first
    slots.fields_SF[second, LEFT] = join(slots, first, slots.fields_SF[second, LEFT])
    slots.update_subtree(second)
    return second
