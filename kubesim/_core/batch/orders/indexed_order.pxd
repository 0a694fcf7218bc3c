# Declarations for indexed_order.pyx, a tree of all jobs of a batch queue that finds the first one that may start.
# Array suffixes: J jobs, T subtrees, X columns of a profile.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t

from kubesim._core.batch.bit_set cimport BitSet
from kubesim._core.batch.nodes.partitions cimport Partitions
from kubesim._core.batch.orders.order cimport Order


cdef struct Subtree:
    int32_t position           # the lowest position of its members that are not hidden, or NO_POSITION
    int32_t parent             # -1 for the root
    int32_t right              # its right child, or 0 in a leaf. The left child is the next subtree
    int32_t start, end         # its range of ``entries``
    int32_t owner, partition   # the one that all its jobs share, or SEVERAL
    int64_t too_large_at       # ``partitions.version`` when a search last found all its members too large or hidden, or 0


cdef struct Entry:  # a job's place in the tree
    int32_t job
    int32_t leaf
    int32_t position  # NO_POSITION unless the job is a member, and is not hidden


@cython.final
cdef class IndexedOrder(Order):
    cdef Partitions partitions  # None if the filter has no sizes
    cdef const int64_t[::1] position_J
    cdef Subtree *subtrees      # in pre-order
    cdef Py_ssize_t subtree_count
    cdef int64_t *minimum_TX    # the minimum profile of each subtree's members, and one more row as scratch space
    cdef Entry *entries         # sorted by code
    cdef int32_t *entry_J
    cdef int32_t *job_by_position
    cdef Py_ssize_t member_count
    cdef uint8_t *is_taken_J
    cdef int32_t *taken         # the jobs that ``take`` has returned since the last ``rewind``
    cdef Py_ssize_t taken_count
    # How many of those are hidden in the tree. Only a search with a filter hides the others, and ``rewind`` often comes first.
    cdef Py_ssize_t hidden_count
    cdef BitSet untaken         # the positions of the other members
    cdef int32_t best_position  # the lowest position of a passing job that the current search has found
    cdef int group_shift

    cdef Py_ssize_t list_passing(self, int32_t *jobs, Py_ssize_t count_max) except -2
