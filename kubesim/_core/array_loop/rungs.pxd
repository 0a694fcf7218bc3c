# The storage of score_index.pyx. A *rung* has a copy of some nodes' usage, in the arrays that the scheduler's score kernel reads.
#
# A node's position in those arrays is its *slot*, and its index in the cluster is its *row*. The slots have no order and no gaps: if a rung
# has the rows [7, 3, 9, 4], and row 3 leaves, it has [7, 4, 9]. A rung starts as zeros, and its owner frees ``used``.
from cpython.mem cimport PyMem_RawCalloc, PyMem_RawFree
from libc.stdint cimport int32_t
from libc.string cimport memcpy, memset

from kubesim._core.scheduler.kernels cimport NO_ROOM, Amounts

cdef enum:
    CHECKED_MAX = 4  # a rung knows the least usage of this many resources
    SLOTS_MIN = 16   # a multiple of the kernel's GROUP_ROWS


cdef struct Rung:
    double *used    # by resource and slot; the start of the rung's one allocation
    float *free     # likewise
    int32_t *base   # as ``Query.base``. The unused slots have NO_ROOM, so no Pod fits there
    int32_t *rows
    int32_t count
    int32_t capacity
    bint has_lost_node              # whether a node has left since ``least_used`` was exact
    double least_used[CHECKED_MAX]  # by resource, no node here uses less


cdef inline int32_t append_node(
    Rung *rung, Py_ssize_t row, int32_t base, const Amounts *amounts_R, Py_ssize_t resource_count
) except -1 nogil:
    """Copy a node's usage to the end of a rung, and return its slot."""
    cdef Py_ssize_t resource
    cdef Py_ssize_t slot = rung.count
    cdef double used
    if slot == rung.capacity:
        resize_rung(rung, max(2 * rung.capacity, <int> SLOTS_MIN), resource_count)
    for resource in range(resource_count):
        used = amounts_R[resource].real.used[row]
        rung.used[resource * rung.capacity + slot] = used
        rung.free[resource * rung.capacity + slot] = amounts_R[resource].real.free[row]
        if resource < CHECKED_MAX:
            rung.least_used[resource] = min(rung.least_used[resource], used) if slot else used
    rung.base[slot] = base
    rung.rows[slot] = row
    rung.count += 1
    return slot


cdef inline int remove_slot(Rung *rung, Py_ssize_t slot, Py_ssize_t resource_count) except -1 nogil:
    """Remove a node. The rung's last node takes its slot."""
    cdef Py_ssize_t resource, first
    cdef Py_ssize_t last = rung.count - 1
    for resource in range(resource_count):
        first = resource * rung.capacity
        rung.used[first + slot] = rung.used[first + last]
        rung.free[first + slot] = rung.free[first + last]
    rung.rows[slot] = rung.rows[last]
    rung.base[slot] = rung.base[last]
    rung.base[last] = NO_ROOM
    rung.count = last
    rung.has_lost_node = True
    # As a cluster fills, most nodes pass through most rungs, so a rung must give its memory back.
    if rung.capacity > SLOTS_MIN and 4 * rung.count < rung.capacity:
        resize_rung(rung, rung.capacity // 2, resource_count)


cdef inline int resize_rung(Rung *rung, Py_ssize_t capacity, Py_ssize_t resource_count) except -1 nogil:
    cdef Py_ssize_t resource
    cdef Py_ssize_t cell_count = resource_count * capacity
    cdef Rung old = rung[0]
    cdef double *used = <double *> PyMem_RawCalloc(1, cell_count * (sizeof(double) + sizeof(float)) + 2 * capacity * sizeof(int32_t))
    if used == NULL:
        with gil:
            raise MemoryError
    rung.capacity = capacity
    rung.used = used
    rung.free = <float *> (used + cell_count)
    rung.base = <int32_t *> (rung.free + cell_count)
    rung.rows = rung.base + capacity
    memset(rung.base, NO_ROOM, capacity * sizeof(int32_t))  # -1 in every byte
    if old.used == NULL:
        return 0
    for resource in range(resource_count):
        memcpy(rung.used + resource * capacity, old.used + resource * old.capacity, old.count * sizeof(double))
        memcpy(rung.free + resource * capacity, old.free + resource * old.capacity, old.count * sizeof(float))
    memcpy(rung.base, old.base, old.count * sizeof(int32_t))
    memcpy(rung.rows, old.rows, old.count * sizeof(int32_t))
    PyMem_RawFree(old.used)


cdef inline void find_least_used(Rung *rung, Py_ssize_t resource_count) noexcept nogil:
    """Make ``least_used`` exact again, on a rung that has a node."""
    cdef Py_ssize_t resource
    cdef const double *used_by_slot
    cdef double used, least
    for resource in range(min(resource_count, <Py_ssize_t> CHECKED_MAX)):
        used_by_slot = rung.used + resource * rung.capacity
        least = used_by_slot[0]
        for used in used_by_slot[1 : rung.count]:
            least = min(least, used)
        rung.least_used[resource] = least
    rung.has_lost_node = False
