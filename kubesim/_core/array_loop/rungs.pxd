# Store a *rung*: a group of nodes with similar scores (ladders.pxd). It has a copy of their usage in contiguous arrays, so that the
# scheduler's vectorized loop, the *kernel*, can score just these nodes.
#
# A node's position in those arrays is its *slot*, and its index in the cluster is its *row*. The slots have no order and no gaps: if a rung
# has the rows [7, 3, 9, 4], and row 3 leaves, it has [7, 4, 9]. A zeroed struct is an empty rung. The owner must free ``used``.
#
# With many kinds of node, most rungs are empty at any time, and most have had a node. So an empty rung passes its memory on.
from cpython.mem cimport PyMem_RawCalloc, PyMem_RawFree
from libc.stdint cimport int32_t
from libc.string cimport memcpy, memset

from kubesim._core.scheduler.kernels cimport NO_ROOM, Amounts

cdef enum:
    BOUNDED_RESOURCES = 4  # a rung keeps ``least_used`` for only the first resources, up to this many
    SLOTS_MIN = 16         # the smallest capacity; a multiple of the kernel's GROUP_ROWS; shrinks to 8
    SPARES_MAX = 16        # so many empty rungs keep their memory, which saves most calls of the allocator; shrinks to 1


cdef struct Rung:
    double *used    # indexed by ``resource * capacity + slot``. All four arrays are in one allocation, which begins here
    float *free     # the copy of ``Usage.free``, indexed likewise
    int32_t *base   # each slot's balance without a new Pod. The unused slots have NO_ROOM, so that no Pod fits there
    int32_t *rows   # each slot's row
    int32_t count
    int32_t capacity
    bint has_lost_node                    # whether a node has left, so that ``least_used`` may be too low
    double least_used[BOUNDED_RESOURCES]  # for each resource, a lower bound of the usage of these nodes


cdef struct SpareRungs:  # empty rungs with memory. The owner must free each one's ``used``
    Rung rungs[SPARES_MAX]
    Py_ssize_t count


cdef inline void release_memory(Rung *rung, SpareRungs *spares) noexcept nogil:
    """Take the memory from a rung whose last node has left."""
    if spares.count < SPARES_MAX:
        spares.rungs[spares.count] = rung[0]
        spares.count += 1
    else:
        PyMem_RawFree(rung.used)
    rung.used = NULL
    rung.capacity = 0


cdef inline void reuse_memory(Rung *rung, SpareRungs *spares) noexcept nogil:
    """Give an empty rung the memory of a spare one. If there is none, ``append_node`` will allocate some."""
    if spares.count:
        spares.count -= 1
        rung[0] = spares.rungs[spares.count]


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
        if resource < BOUNDED_RESOURCES:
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
    # As a cluster fills, most nodes pass through most rungs, so memory would grow far if rungs never shrank.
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
    memset(rung.base, NO_ROOM, capacity * sizeof(int32_t))  # works since NO_ROOM is -1, which has four equal bytes
    if old.used == NULL:
        return 0
    for resource in range(resource_count):
        memcpy(rung.used + resource * capacity, old.used + resource * old.capacity, old.count * sizeof(double))
        memcpy(rung.free + resource * capacity, old.free + resource * old.capacity, old.count * sizeof(float))
    memcpy(rung.base, old.base, old.count * sizeof(int32_t))
    memcpy(rung.rows, old.rows, old.count * sizeof(int32_t))
    PyMem_RawFree(old.used)


cdef inline void find_least_used(Rung *rung, Py_ssize_t resource_count) noexcept nogil:
    """Set ``least_used`` to the exact minima. The rung must have a node."""
    cdef Py_ssize_t resource
    cdef const double *used_by_slot
    cdef double used, least
    for resource in range(min(resource_count, <Py_ssize_t> BOUNDED_RESOURCES)):
        used_by_slot = rung.used + resource * rung.capacity
        least = used_by_slot[0]
        for used in used_by_slot[1 : rung.count]:
            least = min(least, used)
        rung.least_used[resource] = least
    rung.has_lost_node = False
