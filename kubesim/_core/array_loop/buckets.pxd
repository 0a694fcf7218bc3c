# Store a bucket of nodes with similar scores (bucket_arrays.pxd). It has a copy of their usage in contiguous arrays, so that the
# scheduler's vectorized score kernel can run on just these nodes.
#
# ``offset`` is a node's index in those arrays, and its *row* is its index in the cluster. The arrays have no order and no gaps: if a bucket
# has the rows [7, 3, 9, 4], and row 3 leaves, it has [7, 4, 9]. A zeroed struct is an empty bucket. The owner must free ``used``.
#
# With many kinds of node, most buckets are empty at any time, and most have had a node. So an empty bucket passes its memory on.
from cpython.mem cimport PyMem_RawCalloc, PyMem_RawFree
from libc.stdint cimport int32_t
from libc.string cimport memcpy, memset

from kubesim._core.scheduler.kernels cimport NO_ROOM, Amounts

cdef enum:
    BOUNDED_RESOURCES = 4  # a bucket keeps ``least_used`` for only the first resources, up to this many
    CAPACITY_MIN = 16      # the smallest capacity; a multiple of the kernel's GROUP_ROWS; shrinks to 8
    SPARES_MAX = 16        # so many empty buckets keep their memory, which saves most calls of the allocator; shrinks to 1


cdef struct Bucket:
    double *used    # indexed by ``resource * capacity + offset``. All four arrays are in one allocation, which begins here
    float *free     # the copy of ``Usage.free``, indexed likewise
    int32_t *base   # each node's balance without a new Pod. Unused entries have NO_ROOM, so that no Pod fits there
    int32_t *rows   # each node's row
    int32_t count
    int32_t capacity
    bint has_lost_node                    # whether a node has left, so that ``least_used`` may be too low
    double least_used[BOUNDED_RESOURCES]  # for each resource, a lower bound of the usage of these nodes


cdef struct SpareBuckets:  # empty buckets with memory. The owner must free each one's ``used``
    Bucket buckets[SPARES_MAX]
    Py_ssize_t count


cdef inline void release_memory(Bucket *bucket, SpareBuckets *spares) noexcept nogil:
    """Take the memory from a bucket whose last node has left."""
    if spares.count < SPARES_MAX:
        spares.buckets[spares.count] = bucket[0]
        spares.count += 1
    else:
        PyMem_RawFree(bucket.used)
    bucket.used = NULL
    bucket.capacity = 0


cdef inline void reuse_memory(Bucket *bucket, SpareBuckets *spares) noexcept nogil:
    """Give an empty bucket the memory of a spare one. If there is none, ``append_node`` will allocate some."""
    if spares.count:
        spares.count -= 1
        bucket[0] = spares.buckets[spares.count]


cdef inline int32_t append_node(
    Bucket *bucket, Py_ssize_t row, int32_t base, const Amounts *amounts_R, Py_ssize_t resource_count
) except -1 nogil:
    """Copy a node's usage to the end of a bucket, and return its offset."""
    cdef Py_ssize_t resource
    cdef Py_ssize_t offset = bucket.count
    cdef double used
    if offset == bucket.capacity:
        resize_bucket(bucket, max(2 * bucket.capacity, <int> CAPACITY_MIN), resource_count)
    for resource in range(resource_count):
        used = amounts_R[resource].real.used[row]
        bucket.used[resource * bucket.capacity + offset] = used
        bucket.free[resource * bucket.capacity + offset] = amounts_R[resource].real.free[row]
        if resource < BOUNDED_RESOURCES:
            bucket.least_used[resource] = min(bucket.least_used[resource], used) if offset else used
    bucket.base[offset] = base
    bucket.rows[offset] = row
    bucket.count += 1
    return offset


cdef inline int remove_node(Bucket *bucket, Py_ssize_t offset, Py_ssize_t resource_count) except -1 nogil:
    """Remove a node. The bucket's last node takes its place."""
    cdef Py_ssize_t resource, first
    cdef Py_ssize_t last = bucket.count - 1
    for resource in range(resource_count):
        first = resource * bucket.capacity
        bucket.used[first + offset] = bucket.used[first + last]
        bucket.free[first + offset] = bucket.free[first + last]
    bucket.rows[offset] = bucket.rows[last]
    bucket.base[offset] = bucket.base[last]
    bucket.base[last] = NO_ROOM
    bucket.count = last
    bucket.has_lost_node = True
    # As a cluster fills, most nodes pass through most buckets, so memory would grow far if buckets never shrank.
    if bucket.capacity > CAPACITY_MIN and 4 * bucket.count < bucket.capacity:
        resize_bucket(bucket, bucket.capacity // 2, resource_count)


cdef inline int resize_bucket(Bucket *bucket, Py_ssize_t capacity, Py_ssize_t resource_count) except -1 nogil:
    cdef Py_ssize_t resource
    cdef Py_ssize_t cell_count = resource_count * capacity
    cdef Bucket old = bucket[0]
    cdef double *used = <double *> PyMem_RawCalloc(1, cell_count * (sizeof(double) + sizeof(float)) + 2 * capacity * sizeof(int32_t))
    if used == NULL:
        with gil:
            raise MemoryError
    bucket.capacity = capacity
    bucket.used = used
    bucket.free = <float *> (used + cell_count)
    bucket.base = <int32_t *> (bucket.free + cell_count)
    bucket.rows = bucket.base + capacity
    memset(bucket.base, NO_ROOM, capacity * sizeof(int32_t))  # works since NO_ROOM is -1, which has four equal bytes
    if old.used == NULL:
        return 0
    for resource in range(resource_count):
        memcpy(bucket.used + resource * capacity, old.used + resource * old.capacity, old.count * sizeof(double))
        memcpy(bucket.free + resource * capacity, old.free + resource * old.capacity, old.count * sizeof(float))
    memcpy(bucket.base, old.base, old.count * sizeof(int32_t))
    memcpy(bucket.rows, old.rows, old.count * sizeof(int32_t))
    PyMem_RawFree(old.used)


cdef inline void find_least_used(Bucket *bucket, Py_ssize_t resource_count) noexcept nogil:
    """Set ``least_used`` to the exact minima. The bucket must have a node."""
    cdef Py_ssize_t resource
    cdef const double *used_by_node
    cdef double used, least
    for resource in range(min(resource_count, <Py_ssize_t> BOUNDED_RESOURCES)):
        used_by_node = bucket.used + resource * bucket.capacity
        least = used_by_node[0]
        for used in used_by_node[1 : bucket.count]:
            least = min(least, used)
        bucket.least_used[resource] = least
    bucket.has_lost_node = False
