# Declarations for residents.pyx, which has the running jobs of each node in the order of a queue that suspends jobs.
# Array suffixes: N nodes, C columns of a node.
cimport cython
from libc.math cimport INFINITY
from libc.stdint cimport INT32_MAX, INT32_MIN, int32_t, int64_t

from kubesim._core.batch.memory cimport reallocate
from kubesim._core.batch.node_index cimport NodeIndex
from kubesim._core.batch.node_resources cimport UnitRequest
from kubesim._core.batch.order cimport Ranked, RankedOrder, precedes


cdef struct RankedStack:  # jobs in reverse order, so that the first of the queue's order is on top
    Ranked *items
    int32_t count, capacity


cdef struct Vacancy:  # room for one Pod
    Py_ssize_t row              # -1 if there is none
    Py_ssize_t displaced_count  # how many residents must give way, from the last in the order on
    Ranked displaced            # the first of those in the order. If the room is free, a rank behind that of any job


@cython.final
cdef class ResidentIndex(NodeIndex):
    cdef RankedOrder order
    cdef double drift             # by how much the key of a running job grows in a second
    cdef int64_t now_ns
    cdef Py_ssize_t row_count
    cdef RankedStack *residents_N
    cdef int64_t *ranked_ns_N     # when the keys of a node's residents were last read
    cdef int64_t *planned_NC      # what the present plan adds to the free resources: its victims' usage minus its claims
    cdef int64_t *room_C          # scratch space

    # During a search:
    cdef Vacancy best
    cdef Ranked good_enough       # the search ends at a node that displaces no job before this rank

    cdef int add(self, Py_ssize_t row, Py_ssize_t job) except -1
    cdef void discard(self, Py_ssize_t row, Py_ssize_t job) noexcept
    cdef const RankedStack *residents_of(self, Py_ssize_t row) noexcept
    cdef int64_t *room_without(self, Py_ssize_t row, Py_ssize_t displaced_count) except NULL
    cdef int64_t *room_for(self, Py_ssize_t row, const Ranked *rank) except NULL
    cdef int find(self, const UnitRequest *request, Ranked rank, const Ranked *good_enough) except -1
    cdef int find_among(self, const UnitRequest *request, Ranked rank, const int32_t *rows, Py_ssize_t row_count) except -1


cdef inline Ranked behind_all() noexcept:
    return Ranked(INFINITY, INT32_MIN, INT32_MAX)


cdef inline void sink(Ranked *items, Py_ssize_t position, Ranked item) noexcept:
    """Put an item in its place among the first ``position`` items of a stack, which then take one more."""
    while position and precedes(&items[position - 1], &item):
        items[position] = items[position - 1]
        position -= 1
    items[position] = item


cdef inline int insert(RankedStack *stack, Ranked item) except -1:
    if stack.count == stack.capacity:
        stack.items = <Ranked *> reallocate(stack.items, (2 * stack.capacity + 4) * sizeof(Ranked))
        stack.capacity = 2 * stack.capacity + 4
    sink(stack.items, stack.count, item)
    stack.count += 1
    return 0
