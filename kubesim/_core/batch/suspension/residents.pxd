# Declarations for residents.pyx, which has the running Pods of each node in the order of a queue that suspends jobs.
# Array suffixes: N nodes, C columns of a node. A unit is a gang, or one Pod of any other job.
cimport cython
from libc.math cimport INFINITY
from libc.stdint cimport INT32_MAX, INT32_MIN, int32_t, int64_t

from kubesim._core.batch.memory cimport reallocate
from kubesim._core.batch.nodes.node_index cimport NodeIndex
from kubesim._core.batch.nodes.node_resources cimport UnitRequest
from kubesim._core.batch.orders.order cimport Ranked, RankedOrder


cdef struct RankedPod:  # a Pod with its place in the order: by that of its job, and then by its unit
    Ranked place
    int32_t unit
    int32_t pod


cdef struct RankedStack:  # Pods in reverse order, so that the first of the queue's order is on top
    RankedPod *items
    int32_t count, capacity


cdef struct Residents:  # the Pods on one node
    RankedStack stack
    int64_t decision    # the one in which their keys were last read
    int64_t ranked_ns   # its time


cdef struct Vacancy:  # room for one Pod
    Py_ssize_t row              # -1 if there is none
    Py_ssize_t displaced_count  # how many residents must give way, from the last in the order on
    RankedPod displaced         # the first of those in the order. If the room is free, a place behind that of any Pod


@cython.final
cdef class ResidentIndex(NodeIndex):
    cdef RankedOrder order
    cdef double drift             # the most by which the key of a running job grows in a second
    cdef double jump              # the most by which it grows beyond that, at a checkpoint
    cdef bint bounds_age          # whether keys may grow much more slowly, so that old bounds are too low
    cdef int64_t now_ns
    cdef Py_ssize_t row_count
    cdef Residents *residents_N
    cdef int64_t *planned_NC      # what the present plan adds to the free resources: its victims' usage minus its claims
    cdef int64_t *room_C          # scratch space

    # During a search:
    cdef Vacancy best
    cdef RankedPod good_enough    # the search ends at a node that displaces no Pod ahead of this one

    cdef int add(self, Py_ssize_t pod) except -1
    cdef void discard(self, Py_ssize_t pod) noexcept
    cdef const RankedStack *residents_of(self, Py_ssize_t row) noexcept
    cdef Py_ssize_t count_from(self, Py_ssize_t row, const RankedPod *first) noexcept
    cdef int64_t *room_without(self, Py_ssize_t row, Py_ssize_t displaced_count) except NULL
    cdef int64_t *room_for(self, Py_ssize_t row, const RankedPod *claimant) except NULL
    cdef int find(self, const UnitRequest *request, RankedPod claimant, const RankedPod *good_enough) except -1
    cdef int find_among(self, const UnitRequest *request, RankedPod claimant, const int32_t *rows, Py_ssize_t row_count) except -1


cdef inline RankedPod ranked_unit(Ranked place, Py_ssize_t unit) noexcept:
    """Return the first Pod of a unit, whose job has this place."""
    cdef RankedPod first
    first.place = place
    first.unit = first.pod = unit
    return first


cdef inline RankedPod ahead_of_all() noexcept:
    return ranked_unit(Ranked(-INFINITY, INT32_MAX, -1), -1)


cdef inline RankedPod behind_all() noexcept:
    return ranked_unit(Ranked(INFINITY, INT32_MIN, INT32_MAX), INT32_MAX)


cdef inline bint is_ahead(const RankedPod *first, const RankedPod *second) noexcept:
    """As ``precedes`` for jobs, since units are numbered in the order of their jobs. No Pod of a gang is ahead of another."""
    if first.place.priority != second.place.priority:
        return first.place.priority > second.place.priority
    return first.place.key < second.place.key or (first.place.key <= second.place.key and first.unit < second.unit)


cdef inline void sink(RankedPod *items, Py_ssize_t position, RankedPod item) noexcept:
    """Put an item in its place among the first ``position`` items of a stack, which then take one more."""
    while position and is_ahead(&items[position - 1], &item):
        items[position] = items[position - 1]
        position -= 1
    items[position] = item


cdef inline int insert(RankedStack *stack, RankedPod item) except -1:
    if stack.count == stack.capacity:
        stack.items = <RankedPod *> reallocate(stack.items, (2 * stack.capacity + 4) * sizeof(RankedPod))
        stack.capacity = 2 * stack.capacity + 4
    sink(stack.items, stack.count, item)
    stack.count += 1
    return 0
