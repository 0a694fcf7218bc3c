# cython: nonecheck=False
# The checked build turns ``nonecheck`` on, with which Cython refuses ``self.count += 1`` without the GIL.
"""A k-d tree of rows (nodes), with a dimension for each field. A leaf has up to 64 similar rows, and their bounding box.

A full leaf is split in two, at the mean of its widest field. If all its rows are equal, as empty nodes are, it stores their fields once
instead, for any number of rows. Leaves are never joined; the tree is rebuilt.

For example, with leaves of two, rows with 8, 8 and 8 free cores share one leaf. The first gets a Pod, and has 5 left. A split then sends
all below 8 to a new leaf, whose box is [5, 5]. A search relies only on the boxes, so a poor split costs time, but changes no result.
"""

cimport cython
from libc.math cimport INFINITY, nextafter
from libc.stdint cimport int32_t, uint64_t

from kubesim._core.formula.structs cimport SLOTS, Leaf
from kubesim._core.scheduler.kernels cimport BLOCK_ROWS, add_row, clear_rows, remove_row, set_bytes
from kubesim._core.scheduler.memory cimport allocate

LEAF_SIZE_MAX = 64  # tests lower it; shrinks to 2

cdef enum:
    SPARE_LEAVES = 5  # the capacity is this many times the number of leaves that the rows would fill
    NO_FIELD = -1


@cython.final
cdef class BoxTree:
    """The tree of ``row_count`` rows, with a field for each weight. Set ``loops``, and call ``clear``, before any other method."""

    def __init__(self, list weights, Py_ssize_t scored_field_count, Py_ssize_t row_count):
        cdef Py_ssize_t field_count = len(weights)
        self.memory = []
        self.scored_field_count = scored_field_count
        self.leaf_size_max = min(LEAF_SIZE_MAX, SLOTS)
        self.capacity = 1
        if row_count > self.leaf_size_max:
            leaf_count = SPARE_LEAVES * row_count // self.leaf_size_max
            self.capacity = (leaf_count // SLOTS + 1) * SLOTS  # whole groups
        cdef Py_ssize_t group_count = (self.capacity + SLOTS - 1) // SLOTS
        self.tree.field_count = field_count
        self.tree.block_count = (row_count + BLOCK_ROWS - 1) // BLOCK_ROWS
        self.tree.leaves = <Leaf *> allocate(self.memory, self.capacity * sizeof(Leaf))
        self.tree.values = <double *> allocate(self.memory, self.capacity * field_count * SLOTS * sizeof(double))
        self.tree.boxes = <double *> allocate(self.memory, group_count * field_count * 2 * SLOTS * sizeof(double))
        self.splits = <Split *> allocate(self.memory, self.capacity * sizeof(Split))
        self.place_N = <int32_t *> allocate(self.memory, row_count * sizeof(int32_t))
        self.weight_F = <double *> allocate(self.memory, field_count * sizeof(double))
        for field, weight in enumerate(weights):
            self.weight_F[field] = weight

    cdef void clear(self) noexcept nogil:
        """Remove all rows."""
        cdef Py_ssize_t number
        for number in range(self.capacity):
            empty_leaf(self, number)
        self.tree.leaf_count = 1
        self.root = ~0

    cdef bint add(self, Py_ssize_t row, const double *point_F) except -1 nogil:
        """Add a row. Return False if there is no leaf left for it, after which the tree must be cleared."""
        return add_below(self, descend(self, &self.root, point_F), row, point_F)

    cdef bint move(self, Py_ssize_t row, const double *point_F) except -1 nogil:
        """Give a row another point. The result is as for ``add``."""
        cdef Py_ssize_t field
        if self.capacity == 1:  # a search reads no box of a single leaf
            for field in range(self.tree.field_count):
                self.tree.values[field * SLOTS + self.place_N[row]] = point_F[field]
            return True
        cdef int32_t *link = descend(self, &self.root, point_F)
        remove(self, row)
        return add_below(self, link, row, point_F)


cdef inline double *values_of(BoxTree boxes, size_t leaf) noexcept nogil:
    """Return a leaf's values. Those of field f begin at ``f * SLOTS``."""
    return boxes.tree.values + leaf * boxes.tree.field_count * SLOTS


cdef inline double *low_of(BoxTree boxes, size_t leaf, Py_ssize_t field) noexcept nogil:
    """Return the low end of a leaf's field. The high end is SLOTS items further."""
    return boxes.tree.boxes + ((leaf // SLOTS * boxes.tree.field_count + field) * 2) * SLOTS + leaf % SLOTS


cdef inline void fit_field(BoxTree boxes, Py_ssize_t leaf, Py_ssize_t field) noexcept nogil:
    """Shrink one field of a leaf's box to the values of its rows."""
    cdef double *low = low_of(boxes, leaf, field)
    boxes.loops.extremes(values_of(boxes, leaf) + field * SLOTS, boxes.tree.leaves[leaf].size, low, low + SLOTS)


cdef void empty_leaf(BoxTree boxes, Py_ssize_t leaf) noexcept nogil:
    cdef Py_ssize_t field
    boxes.tree.leaves[leaf].size = 0
    boxes.tree.leaves[leaf].equal_count = 0
    for field in range(boxes.tree.field_count):
        low_of(boxes, leaf, field)[0] = INFINITY
        low_of(boxes, leaf, field)[SLOTS] = -INFINITY


cdef inline int32_t *descend(BoxTree boxes, int32_t *link, const double *point_F) noexcept nogil:
    """Return the branch below ``link`` that has the leaf of a point."""
    cdef Split *split
    while link[0] >= 0:
        split = &boxes.splits[link[0]]
        link = &split.branches[point_F[split.field] > split.limit]
    return link


cdef inline void remove(BoxTree boxes, Py_ssize_t row) noexcept nogil:
    """Take a row out of its leaf, whose last row then takes its slot."""
    cdef size_t number = <size_t> boxes.place_N[row] // SLOTS
    cdef size_t slot = <size_t> boxes.place_N[row] % SLOTS
    cdef Leaf *leaf = &boxes.tree.leaves[number]
    cdef double *values = values_of(boxes, number)
    cdef double *low = low_of(boxes, number, 0)
    cdef double value
    cdef Py_ssize_t field
    cdef bint was_at_end
    if leaf.equal_count > 1:
        remove_row(leaf.equal_B, row)
        leaf.equal_count -= 1
        return
    if leaf.size == 1:
        empty_leaf(boxes, number)
        return
    leaf.size -= 1
    leaf.rows[slot] = leaf.rows[leaf.size]
    boxes.place_N[leaf.rows[slot]] = number * SLOTS + slot
    for field in range(boxes.tree.field_count):
        value = values[slot]
        values[slot] = values[leaf.size]
        was_at_end = (low[0] < low[SLOTS]) & ((value == low[0]) | (value == low[SLOTS]))  # ``&`` and ``|`` leave a single branch
        if (field < boxes.scored_field_count) & was_at_end:
            fit_field(boxes, number, field)
        values += SLOTS
        low += 2 * SLOTS


cdef inline bint add_below(BoxTree boxes, int32_t *link, Py_ssize_t row, const double *point_F) except -1 nogil:
    """Add a row to the leaf of a branch, which may have to be cut first."""
    cdef Py_ssize_t number = ~link[0]
    cdef Py_ssize_t field
    while boxes.tree.leaves[number].size == boxes.leaf_size_max or boxes.tree.leaves[number].equal_count:
        field = widest_field(boxes, number, point_F)
        if field == NO_FIELD:
            add_equal_row(boxes, number, row)
            return True
        if boxes.tree.leaf_count == boxes.capacity:
            return False
        cut(boxes, link, field, point_F[field])
        link = descend(boxes, link, point_F)
        number = ~link[0]
    append(boxes, number, row, point_F, 1)
    return True


cdef inline void append(BoxTree boxes, Py_ssize_t number, Py_ssize_t row, const double *point, Py_ssize_t stride) noexcept nogil:
    """Give a row the next slot of a leaf. Its fields are ``stride`` items apart."""
    cdef Leaf *leaf = &boxes.tree.leaves[number]
    cdef double *values = values_of(boxes, number) + leaf.size
    cdef double *low = low_of(boxes, number, 0)
    cdef double value
    cdef Py_ssize_t field
    for field in range(boxes.tree.field_count):
        value = point[field * stride]
        values[field * SLOTS] = value
        low[0] = min(value, low[0])
        low[SLOTS] = max(value, low[SLOTS])
        low += 2 * SLOTS
    leaf.rows[leaf.size] = row
    boxes.place_N[row] = number * SLOTS + leaf.size
    leaf.size += 1


cdef Py_ssize_t widest_field(BoxTree boxes, Py_ssize_t number, const double *point_F) noexcept nogil:
    """Return the field in which a leaf and a further point differ most, or NO_FIELD if they are all equal."""
    cdef double *low
    cdef double width
    cdef double widest = 0
    cdef Py_ssize_t field
    cdef Py_ssize_t found = NO_FIELD
    for field in range(boxes.tree.field_count):
        if field >= boxes.scored_field_count and not boxes.tree.leaves[number].equal_count:
            fit_field(boxes, number, field)
        low = low_of(boxes, number, field)
        width = (max(point_F[field], low[SLOTS]) - min(point_F[field], low[0])) * boxes.weight_F[field]
        if width > widest:
            found = field
            widest = width
    return found


cdef int add_equal_row(BoxTree boxes, Py_ssize_t number, Py_ssize_t row) except -1 nogil:
    """Add a row to a leaf whose rows all equal it."""
    cdef Leaf *leaf = &boxes.tree.leaves[number]
    cdef Py_ssize_t slot
    if leaf.equal_B == NULL:
        with gil:
            leaf.equal_B = <uint64_t *> allocate(boxes.memory, set_bytes(boxes.tree.block_count))
    if not leaf.equal_count:
        clear_rows(leaf.equal_B, boxes.tree.block_count)
        for slot in range(leaf.size):
            add_row(leaf.equal_B, leaf.rows[slot])
        leaf.equal_count = leaf.size
        leaf.size = 1
    add_row(leaf.equal_B, row)
    leaf.equal_count += 1
    boxes.place_N[row] = number * SLOTS


cdef double limit_of_cut(BoxTree boxes, Py_ssize_t number, Py_ssize_t field, double newcomer) noexcept nogil:
    """Return a value that divides a leaf's rows and a further one into two parts, neither of them empty."""
    cdef const Leaf *leaf = &boxes.tree.leaves[number]
    cdef double low = min(newcomer, low_of(boxes, number, field)[0])
    cdef double high = max(newcomer, low_of(boxes, number, field)[SLOTS])
    cdef double total = newcomer
    cdef double value
    if leaf.equal_count:  # as little as possible stays on the side of the equal rows
        return low if newcomer > low else nextafter(high, low)
    for value in (values_of(boxes, number) + field * SLOTS)[: leaf.size]:
        total += value
    cdef double mean = total / (leaf.size + 1)
    return mean if low <= mean < high else low


cdef void cut(BoxTree boxes, int32_t *link, Py_ssize_t field, double newcomer) noexcept nogil:
    """Put a split in the place of a leaf. The rows on the side of its first one stay, and the others go to a new leaf."""
    cdef Py_ssize_t old = ~link[0]
    cdef Py_ssize_t new = boxes.tree.leaf_count
    cdef Leaf *leaf = &boxes.tree.leaves[old]
    cdef const double *values = values_of(boxes, old)
    cdef Py_ssize_t slot
    cdef Py_ssize_t size = leaf.size
    cdef bint side
    cdef Split *split = &boxes.splits[new - 1]
    split.field = field
    split.limit = limit_of_cut(boxes, old, field, newcomer)
    cdef bint old_side = values[field * SLOTS] > split.limit
    split.branches[old_side] = ~old
    split.branches[not old_side] = ~new
    link[0] = new - 1
    boxes.tree.leaf_count += 1
    if leaf.equal_count:
        return
    empty_leaf(boxes, old)
    for slot in range(size):  # a row moves only to an earlier slot of the old leaf
        side = values[field * SLOTS + slot] > split.limit
        append(boxes, ~split.branches[side], leaf.rows[slot], values + slot, SLOTS)
