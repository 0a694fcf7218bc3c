"""``NodeIndex``: a branch-and-bound search for the best node for a Pod, which skips most of the others.

A subclass says what to minimise. For backfilling, it is the time at which the Pod can start. For a queue that suspends jobs, it is the rank
of the most important job that must give way. The tree has only lower bounds of that value, and the subclass evaluates the nodes that those
do not rule out.

Each resource has a few *levels*, which are amounts that Pods request. A leaf has the bound for each level on one node, and a subtree has
the minimum of its children. For example, no node of a subtree has 8 cores free before t=50, or 32 GiB before t=70. A Pod with 9 cores and
40 GiB then cannot start there before t=70, and a search that has found a node for t=60 skips the subtree.

In a full cluster, one node of a subtree often frees cores early, and another memory, so that bound is far too low. The tree therefore has
one more dimension than there are resources: the smaller of the first two amounts, scaled so that all of the largest node's memory equals
all its cores. With nodes of 32 cores and 128 GiB, that Pod needs min(9, 40 / 4) = 9. A node with 20 free cores and 4 free GiB has only 1.

A node has a leaf in each of its ``Partitions``, so the nodes that a job may use are one range of leaves. If the partitions overlap much,
that would take too much memory and too many updates, so each node has a single leaf. If the nodes change, the tree is rebuilt.

Array suffixes: T subtrees, L levels of all dimensions, D dimensions, C columns of a node.
"""

from cpython.mem cimport PyMem_Free
from libc.math cimport INFINITY, sqrt
from libc.string cimport memset

from kubesim._core.batch.memory cimport reallocate, zeroed

cdef enum:
    CHILD_BITS = 2
    CHILD_COUNT = 4
    LEAVES_PER_ROW_MAX = 2
    RANGES_MIN = 8   # see ``add_levels``
    RANGES_MAX = 32
    LEVELS_MAX = 33  # for one dimension: one in each range of the largest node, and one for all of it


cdef class NodeIndex:
    """A subclass implements ``read_node`` and ``visit``, and calls ``note_change`` whenever the bounds of a node may have changed."""

    def __init__(self, NodeResources resources not None):
        self.resources = resources

    def __dealloc__(self):
        PyMem_Free(self.amount_L)
        PyMem_Free(self.first_level_D)
        PyMem_Free(self.next_level_D)
        PyMem_Free(self.asked_level_D)
        PyMem_Free(self.is_current_T)
        PyMem_Free(self.bound_TL)

    cdef void note_change(self, Py_ssize_t row) noexcept:
        """Have a node read again before the next search."""
        cdef Py_ssize_t position
        if self.layout_version != self.resources.layout_version:  # the next search reads all nodes
            return
        if not self.has_partition_leaves:
            outdate(self, row)
            return
        for position in range(self.resources.partitions.start_N[row], self.resources.partitions.start_N[row + 1]):
            outdate(self, self.resources.partitions.entries_by_row[position])

    cdef int search(self, const UnitRequest *request, double bound_min, double bound_max) except -1:
        """Call ``visit`` for each allowed node whose bound for one requested Pod is at most ``bound_max``, the lowest bounds first."""
        cdef Py_ssize_t dimension, level
        cdef double amount
        if self.layout_version != self.resources.layout_version:
            build(self)
        update(self, self.height, 0)
        for dimension in range(self.dimension_count):
            amount = amount_in(self, request.amounts, dimension)
            level = self.first_level_D[dimension + 1] - 1
            while self.amount_L[level] > amount:
                level -= 1
            self.asked_level_D[dimension] = level
        self.request = request
        self.first_leaf = request.partition.first_entry if self.has_partition_leaves else 0
        self.end_leaf = self.first_leaf + request.partition.row_count if self.has_partition_leaves else self.leaf_count
        self.bound_min = bound_min
        self.bound_max = bound_max
        if lower_bound(self, self.height, 0) <= bound_max:
            descend(self, self.height, 0)
        return 0

    cdef bint offer(self, const int64_t *room_C, double bound) noexcept:
        """Record that the node that is being read has this room from this bound on. Return whether every level has a bound now."""
        cdef Py_ssize_t dimension, level, end
        cdef double room
        cdef bint is_complete = True
        for dimension in range(self.dimension_count):
            room = max(amount_in(self, room_C, dimension), 0.0)  # an overdrawn resource does not matter to a Pod that requests none of it
            level = self.next_level_D[dimension]
            end = self.first_level_D[dimension + 1]
            while level < end and self.amount_L[level] <= room:
                self.leaf_L[level] = bound
                level += 1
            self.next_level_D[dimension] = level
            is_complete &= level == end
        return is_complete

    cdef int read_node(self, Py_ssize_t row) except -1:
        """Call ``offer`` with a node's room, in ascending order of the bounds."""
        raise NotImplementedError

    cdef int visit(self, Py_ssize_t row) except -1:
        """Evaluate a node for ``request``."""
        raise NotImplementedError


cdef inline double amount_in(NodeIndex self, const int64_t *amounts_C, Py_ssize_t dimension) noexcept:
    """Return how much a request or a node's room is in one dimension. More of a resource never gives less, so the bounds hold."""
    if dimension < self.resources.resource_count:
        return amounts_C[dimension]
    return min(<double> amounts_C[0], amounts_C[1] * self.scale)


cdef inline Py_ssize_t row_at(NodeIndex self, Py_ssize_t leaf) noexcept:
    return self.resources.partitions.rows[leaf] if self.has_partition_leaves else leaf


cdef inline double *bounds_of(NodeIndex self, Py_ssize_t height, Py_ssize_t number) noexcept:
    """Return the bounds of a subtree. The subtrees of each height are numbered from 0."""
    return self.bound_TL + (self.first_subtrees[height] + number) * self.level_count


# ---- building --------------------------------------------------------------------------------------------------------------------

cdef int build(NodeIndex self) except -1:
    """Allocate a tree for the present nodes, in which no subtree is current."""
    cdef NodeResources resources = self.resources
    if self.layout_version:  # any levels give true bounds, and choosing them takes a pass over the whole trace
        resources.shortcuts.rebuilt_trees += 1
    else:
        choose_levels(self)
    self.has_partition_leaves = resources.partitions.entry_count <= LEAVES_PER_ROW_MAX * resources.row_count
    self.leaf_count = resources.partitions.entry_count if self.has_partition_leaves else resources.row_count
    self.height = 0
    cdef Py_ssize_t count = self.leaf_count  # the subtrees of the present height
    while count > 1:
        count = (count + CHILD_COUNT - 1) >> CHILD_BITS
        self.first_subtrees[self.height + 1] = self.first_subtrees[self.height] + count * CHILD_COUNT
        self.height += 1
    cdef Py_ssize_t subtree_count = self.first_subtrees[self.height] + 1
    self.is_current_T = <uint8_t *> reallocate(self.is_current_T, subtree_count)
    memset(self.is_current_T, False, subtree_count)
    self.bound_TL = <double *> reallocate(self.bound_TL, subtree_count * self.level_count * sizeof(double))
    self.layout_version = resources.layout_version
    return 0


cdef int choose_levels(NodeIndex self) except -1:
    cdef Py_ssize_t dimension
    self.dimension_count = self.resources.resource_count
    if self.resources.resource_count > 2:  # the last resource is the number of Pods
        self.scale = largest_size(self, 0) / largest_size(self, 1)
        self.dimension_count += 1
    self.amount_L = <double *> zeroed(self.dimension_count * LEVELS_MAX * sizeof(double))
    self.first_level_D = <Py_ssize_t *> zeroed((self.dimension_count + 1) * sizeof(Py_ssize_t))
    self.next_level_D = <Py_ssize_t *> zeroed(self.dimension_count * sizeof(Py_ssize_t))
    self.asked_level_D = <Py_ssize_t *> zeroed(self.dimension_count * sizeof(Py_ssize_t))
    for dimension in range(self.dimension_count):
        add_levels(self, dimension)
        self.first_level_D[dimension + 1] = self.level_count
    return 0


cdef double largest_size(NodeIndex self, Py_ssize_t dimension) noexcept:
    """Return the most that any node has in a dimension, but at least 1."""
    cdef Py_ssize_t row
    cdef double size_max = 1
    for row in range(self.resources.row_count):
        size_max = max(size_max, amount_in(self, &self.resources.size_NC[row, 0], dimension))
    return size_max


cdef void add_levels(NodeIndex self, Py_ssize_t dimension) noexcept:
    """Divide the largest node into ranges, and make a level of the smallest request in each. Few requests thus get exact bounds.

    The ranges of small amounts are narrower, since most nodes of a full cluster have a little room. If a request of 1.9 cores had the
    level 0.3, a search would visit all of those. With 32 ranges of 32 cores, some begin at 1.5, 2 and 2.5 cores, and at 28 and 30.

    Each level makes it slower to read a changed node, and saves visits only among many nodes. So 400 nodes get 8 ranges, and 4,000 get 25.
    """
    cdef NodeResources resources = self.resources
    cdef Py_ssize_t pod, level
    cdef double amount
    cdef double size_max = largest_size(self, dimension)
    cdef Py_ssize_t range_count = <Py_ssize_t> (0.4 * sqrt(resources.row_count))
    cdef double smallest[LEVELS_MAX]
    range_count = min(max(range_count, <Py_ssize_t> RANGES_MIN), <Py_ssize_t> RANGES_MAX)
    for level in range(LEVELS_MAX):
        smallest[level] = INFINITY
    for pod in range(resources.request_PR.shape[0]):
        amount = amount_in(self, &resources.request_PR[pod, 0], dimension)
        level = <Py_ssize_t> (sqrt(min(amount, size_max) / size_max) * range_count)
        smallest[level] = min(smallest[level], amount)
    for level in range(LEVELS_MAX):
        if smallest[level] != INFINITY:
            self.amount_L[self.level_count] = smallest[level]
            self.level_count += 1


# ---- updating --------------------------------------------------------------------------------------------------------------------

cdef inline void outdate(NodeIndex self, Py_ssize_t leaf) noexcept:
    cdef Py_ssize_t height
    for height in range(self.height + 1):
        self.is_current_T[self.first_subtrees[height] + (leaf >> height * CHILD_BITS)] = False


cdef inline int update(NodeIndex self, Py_ssize_t height, Py_ssize_t number) except -1:
    cdef Py_ssize_t subtree = self.first_subtrees[height] + number
    if not self.is_current_T[subtree]:
        compute_bounds(self, height, number)
        self.is_current_T[subtree] = True
    return 0


cdef int compute_bounds(NodeIndex self, Py_ssize_t height, Py_ssize_t number) except -1:
    cdef Py_ssize_t child, level, dimension, count = self.level_count
    cdef double *bound_L = bounds_of(self, height, number)
    cdef bint is_padding = number << height * CHILD_BITS >= self.leaf_count
    self.work += 1
    if height and not is_padding:
        for child in range(number * CHILD_COUNT, (number + 1) * CHILD_COUNT):
            update(self, height - 1, child)
        set_minimum(bound_L, bounds_of(self, height - 1, number * CHILD_COUNT), count)
        return 0
    for level in range(count):
        bound_L[level] = INFINITY
    if not is_padding:
        self.leaf_L = bound_L
        for dimension in range(self.dimension_count):
            self.next_level_D[dimension] = self.first_level_D[dimension]
        self.read_node(row_at(self, number))
    return 0


cdef inline void set_minimum(double *bound_L, const double *children, Py_ssize_t count) noexcept:
    """Set ``bound_L`` to the elementwise minimum of four consecutive vectors."""
    cdef Py_ssize_t level
    cdef double left, right
    for level in range(count):
        left = min(children[level], children[count + level])
        right = min(children[2 * count + level], children[3 * count + level])
        bound_L[level] = min(left, right)


# ---- searching -------------------------------------------------------------------------------------------------------------------

cdef inline double lower_bound(NodeIndex self, Py_ssize_t height, Py_ssize_t number) noexcept:
    """Return the request's lower bound in a subtree, but at least ``bound_min``."""
    cdef Py_ssize_t dimension, shift = height * CHILD_BITS
    if (number + 1) << shift <= self.first_leaf or number << shift >= self.end_leaf:
        return INFINITY
    cdef const double *bound_L = bounds_of(self, height, number)
    cdef double bound = self.bound_min
    for dimension in range(self.dimension_count):
        bound = max(bound, bound_L[self.asked_level_D[dimension]])
    return bound


cdef int descend(NodeIndex self, Py_ssize_t height, Py_ssize_t number) except -1:
    """Search a subtree. The child with the lowest bound goes first, since what is found there often rules out the others."""
    cdef Py_ssize_t row, child, lowest
    cdef double bounds[CHILD_COUNT]
    self.work += 1
    if not height:
        row = row_at(self, number)
        return self.visit(row) if self.request.allowed_N[row] else 0
    for child in range(CHILD_COUNT):
        bounds[child] = lower_bound(self, height - 1, number * CHILD_COUNT + child)
    while True:
        lowest = 0
        for child in range(1, CHILD_COUNT):
            if bounds[child] < bounds[lowest]:
                lowest = child
        if bounds[lowest] > self.bound_max:
            return 0
        bounds[lowest] = INFINITY
        descend(self, height - 1, number * CHILD_COUNT + lowest)
