# Declarations for node_index.pyx, a tree that finds the node on which room for a Pod has the lowest price.
# Array suffixes: T subtrees, L levels of all dimensions, D dimensions (the resources, then their combination), C columns of a node.
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.nodes.node_resources cimport NodeResources, UnitRequest

cdef extern from "<float.h>":
    const double FREE "(-DBL_MAX)"  # the price of room that is free now
    const double ANY_PRICE "DBL_MAX"

cdef enum:
    HEIGHT_MAX = 16  # enough for 2^32 leaves


cdef class NodeIndex:
    cdef NodeResources resources
    cdef Py_ssize_t dimension_count
    cdef double exchange_rate                   # how much of the first resource is worth one unit of the second
    cdef double *amount_L                       # the levels of each dimension in turn, ascending
    cdef Py_ssize_t level_count
    cdef Py_ssize_t *first_level_D              # where each dimension's levels begin, and where the last one's end
    cdef bint has_slots                         # whether the leaves are slots, and not rows
    cdef Py_ssize_t leaf_count
    cdef Py_ssize_t height                      # of the root; a leaf has 0
    cdef Py_ssize_t first_subtrees[HEIGHT_MAX + 1]  # by height
    cdef double *price_TL                       # NULL until the first search
    cdef uint8_t *is_current_T                  # false for a changed node's leaf and all its ancestors
    cdef int64_t layout_version                 # that of ``resources`` for which the tree was built, or 0
    cdef int64_t work                           # how many nodes and subtrees have been read or searched

    # While a node is read:
    cdef double *leaf_L
    cdef Py_ssize_t *next_level_D               # the lowest levels that have no price yet

    # During a search:
    cdef const UnitRequest *request
    cdef Py_ssize_t first_leaf, end_leaf        # the range that has its nodes
    cdef Py_ssize_t *asked_level_D              # the highest levels that do not exceed the request
    cdef double price_max                       # dearer nodes are skipped; ``visit`` lowers it
    cdef double price_min                       # nodes that are at least this cheap are visited in the order of their rows

    cdef void note_change(self, Py_ssize_t row) noexcept
    cdef int search(self, const UnitRequest *request, double price_min, double price_max) except -1
    cdef bint offer(self, const int64_t *room_C, double price) noexcept
    cdef int read_node(self, Py_ssize_t row) except -1
    cdef int visit(self, Py_ssize_t row) except -1
