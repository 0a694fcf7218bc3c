# Declarations for node_index.pyx, a tree of lower bounds that finds the best node for a Pod.
# Array suffixes: T subtrees, L levels of all dimensions, D dimensions (the resources, then two of them combined), C columns of a node.
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.nodes.node_resources cimport NodeResources, UnitRequest

cdef extern from "<float.h>":
    const double FREE_NOW "(-DBL_MAX)"  # the bound of room that is free now
    const double ANY_BOUND "DBL_MAX"

cdef enum:
    HEIGHT_MAX = 16  # enough for 2^32 leaves


cdef class NodeIndex:
    cdef NodeResources resources
    cdef Py_ssize_t dimension_count
    cdef double scale                           # how much of the first resource corresponds to one unit of the second
    cdef double *amount_L                       # the levels of each dimension in turn, ascending
    cdef Py_ssize_t level_count
    cdef Py_ssize_t *first_level_D              # where each dimension's levels begin, and where the last one's end
    cdef bint has_partition_leaves              # whether a node has a leaf in each of its partitions, and not just one
    cdef Py_ssize_t leaf_count
    cdef Py_ssize_t height                      # of the root; a leaf has 0
    cdef Py_ssize_t first_subtrees[HEIGHT_MAX + 1]  # by height
    cdef double *bound_TL                       # NULL until the first search
    cdef uint8_t *is_current_T                  # false for a changed node's leaf and all its ancestors
    cdef int64_t layout_version                 # that of ``resources`` for which the tree was built, or 0
    cdef int64_t work                           # how many nodes and subtrees have been read or searched

    # While a node is read:
    cdef double *leaf_L
    cdef Py_ssize_t *next_level_D               # the lowest levels that have no bound yet

    # During a search:
    cdef const UnitRequest *request
    cdef Py_ssize_t first_leaf, end_leaf        # the range that has its nodes
    cdef Py_ssize_t *asked_level_D              # the highest levels that do not exceed the request
    cdef double bound_max                       # nodes with a higher bound are skipped; ``visit`` lowers it
    cdef double bound_min                       # nodes whose bound is no higher are visited in the order of their rows

    cdef void note_change(self, Py_ssize_t row) noexcept
    cdef int search(self, const UnitRequest *request, double bound_min, double bound_max) except -1
    cdef bint offer(self, const int64_t *room_C, double bound) noexcept
    cdef int read_node(self, Py_ssize_t row) except -1
    cdef int visit(self, Py_ssize_t row) except -1
