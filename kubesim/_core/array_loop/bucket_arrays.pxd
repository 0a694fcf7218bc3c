# Sort a cluster's nodes into buckets by their scores, so that score_index.pyx can find the best nodes for a Pod in a few buckets.
#
# Three things select a node's bucket:
#
# 1. Its *kind*. Nodes of one kind have the same allocatable amounts, and allow the same Pods.
# 2. Its *skew*: its used percentage of cpu minus that of memory. Each kind has three bucket arrays: for the nodes with a negative skew,
#    for the other nodes in use, and for the empty ones. A Pod with more cpu than memory can improve the balance only in the first.
# 3. The score that NodeResourcesFit gives the node without a new Pod. That score, from 0 to 100, is the index in the bucket array.
#
# For example, a node uses 24 % of its cpu and 36 % of its memory. Its skew is -12, and on average 70 % is free. With the default scores, it
# is thus in bucket 70 of the array NEGATIVE_SKEW. If it gets a Pod with 16 % of its cpu, it moves to bucket 62 of OTHER_SKEW.
#
# Call ``find_kinds`` once, ``mark_stale`` for each new or changed node, ``move_stale_nodes`` before each search, and ``free_buckets`` at
# the end. buckets.pxd stores the nodes of one bucket.
#
# A *row* is the index of a node. The score kernel is the scheduler's vectorized C loop over rows. A *class* is the Pods whose selectors and
# tolerations allow the same nodes. Array suffixes give the dimensions: N rows, R resources, and B the 64-bit words of a set of rows, which
# has one bit for each row.
from cpython.mem cimport PyMem_RawFree
from libc.stdint cimport int32_t, uint64_t

from kubesim._core.array_loop.buckets cimport (
    BOUNDED_RESOURCES, Bucket, SpareBuckets, append_node, release_memory, remove_node, reuse_memory,
)
from kubesim._core.scheduler.kernels cimport GROUP_ROWS, NO_ROOM, SCORE_MAX, Amounts, add_row, remove_row, set_bytes
from kubesim._core.scheduler.memory cimport allocate

# Rounding changes a percentage by less than 1e-12, both here and in the kernel. Each upper bound of a score adds this far larger margin.
cdef extern from *:
    const double SLACK "1e-7"

cdef enum:
    CPU, MEMORY  # the first two resources

cdef enum:
    NEGATIVE_SKEW, OTHER_SKEW, EMPTY, ARRAYS_PER_KIND  # the bucket arrays of a kind, and their number

cdef enum:
    KINDS_MAX = 64      # each further kind makes every search slower
    BUCKET_COUNT = 101  # one for each score


cdef struct BucketArray:
    double lowest_skew, highest_skew  # the skew of each node here is within this range
    uint64_t occupied[2]              # one bit for each bucket that has a node
    Bucket buckets[BUCKET_COUNT]


cdef struct NodeKind:
    Py_ssize_t first_row    # any node of the kind would do, to read its allocatable amounts
    Py_ssize_t size         # its number of nodes, padded for the kernel
    uint64_t classes        # one bit for each class of Pods that may run on its nodes
    double *allocatable     # for each resource, ``size`` equal values. The kernel needs one per node, and all buckets share this array
    float *unit             # likewise for ``Amounts.unit``
    double percent_per_millicore  # these two turn an amount into a percentage of one node
    double percent_per_byte
    uint64_t *empty_B       # its empty nodes
    Py_ssize_t empty_count  # their number
    double used_max[BOUNDED_RESOURCES]  # set by a search, for each resource: the Pod fits on no node that uses more
    BucketArray bucket_arrays[ARRAYS_PER_KIND]


cdef struct Position:  # where a node is stored
    NodeKind *kind
    BucketArray *bucket_array  # NULL if the node is in no bucket: it is new, or has reached its limit of Pods
    int32_t bucket
    int32_t offset             # its index in that bucket's arrays
    bint is_stale              # whether its usage has changed since it was put there


cdef struct SortedNodes:
    # The array loop owns these two arrays, and keeps them up to date:
    const Amounts *amounts_R  # the allocatable and the used amounts
    const int32_t *base_N     # each node's balance score without a new Pod, or NO_ROOM if it has reached its limit of Pods

    Py_ssize_t resource_count, row_count
    Py_ssize_t block_count  # the words in a set of rows

    # The scores by which the nodes are sorted:
    double cpu_weight, memory_weight  # in the score of NodeResourcesFit; their sum is 1
    bint prefers_full                 # whether that plugin's strategy is MostAllocated
    bint has_skew                     # whether the balance score compares cpu with memory; if not, NEGATIVE_SKEW stays empty

    NodeKind *kinds[KINDS_MAX]
    Py_ssize_t kind_count
    Position *position_N
    int32_t *stale_rows  # the nodes whose position ``is_stale``
    Py_ssize_t stale_count
    SpareBuckets spares


# ---- the kinds -------------------------------------------------------------------------------------------------------------------


cdef inline bint find_kinds(SortedNodes *nodes, const uint64_t *classes_N, list memory) except -1:
    """Give each row its kind, or return False if there are more than KINDS_MAX.

    ``classes_N`` has each row's value of ``NodeKind.classes``. The list ``memory`` will own the arrays.
    """
    cdef Py_ssize_t row, number
    cdef NodeKind *kind = NULL
    for row in range(nodes.row_count):
        if kind == NULL or not is_of_kind(nodes, row, classes_N[row], kind):  # neighbours are usually of one kind
            kind = find_or_add_kind(nodes, row, classes_N[row], memory)
            if kind == NULL:
                return False
        nodes.position_N[row].kind = kind
        kind.size += 1
    for number in range(nodes.kind_count):
        fill_kind(nodes, nodes.kinds[number], memory)
    return True


cdef inline bint is_of_kind(SortedNodes *nodes, Py_ssize_t row, uint64_t classes, const NodeKind *kind) noexcept:
    cdef Py_ssize_t resource
    for resource in range(nodes.resource_count):
        if nodes.amounts_R[resource].allocatable[row] != nodes.amounts_R[resource].allocatable[kind.first_row]:
            return False
    return classes == kind.classes


cdef inline NodeKind *find_or_add_kind(SortedNodes *nodes, Py_ssize_t row, uint64_t classes, list memory) except? NULL:
    """Return the kind of a row, which may be new. Return NULL if a new kind would exceed KINDS_MAX."""
    cdef NodeKind *kind
    for kind in nodes.kinds[: nodes.kind_count]:
        if is_of_kind(nodes, row, classes, kind):
            return kind
    if nodes.kind_count == KINDS_MAX:
        return NULL
    kind = <NodeKind *> allocate(memory, sizeof(NodeKind))
    kind.first_row = row
    kind.classes = classes
    nodes.kinds[nodes.kind_count] = kind
    nodes.kind_count += 1
    return kind


cdef inline int fill_kind(SortedNodes *nodes, NodeKind *kind, list memory) except -1:
    """Allocate and fill the arrays of a kind whose nodes have been counted."""
    cdef Py_ssize_t resource, offset
    kind.size = padded(kind.size)
    kind.empty_B = <uint64_t *> allocate(memory, set_bytes(nodes.block_count))
    kind.allocatable = <double *> allocate(memory, nodes.resource_count * kind.size * sizeof(double))
    kind.unit = <float *> allocate(memory, nodes.resource_count * kind.size * sizeof(float))
    for resource in range(nodes.resource_count):
        for offset in range(resource * kind.size, (resource + 1) * kind.size):
            kind.allocatable[offset] = nodes.amounts_R[resource].allocatable[kind.first_row]
            kind.unit[offset] = nodes.amounts_R[resource].unit[kind.first_row]
    kind.percent_per_millicore = 100 / nodes.amounts_R[<int> CPU].allocatable[kind.first_row]
    kind.percent_per_byte = 100 / nodes.amounts_R[<int> MEMORY].allocatable[kind.first_row]
    kind.bucket_arrays[<int> NEGATIVE_SKEW].lowest_skew = -100
    kind.bucket_arrays[<int> OTHER_SKEW].highest_skew = 100


cdef inline Py_ssize_t padded(size_t count) noexcept nogil:
    """Round a number of nodes up, since the kernel scores GROUP_ROWS of them at a time."""
    return (count + GROUP_ROWS - 1) // GROUP_ROWS * GROUP_ROWS


cdef inline void free_buckets(SortedNodes *nodes) noexcept:
    """Free the memory of all buckets. That of the kinds belongs to the list that ``find_kinds`` was given."""
    cdef NodeKind *kind
    cdef Py_ssize_t bucket_array, bucket
    for bucket in range(nodes.spares.count):
        PyMem_RawFree(nodes.spares.buckets[bucket].used)
    for kind in nodes.kinds[: nodes.kind_count]:
        for bucket_array in range(ARRAYS_PER_KIND):
            for bucket in range(BUCKET_COUNT):
                if kind.bucket_arrays[bucket_array].buckets[bucket].used != NULL:
                    PyMem_RawFree(kind.bucket_arrays[bucket_array].buckets[bucket].used)


# ---- moving nodes ----------------------------------------------------------------------------------------------------------------


cdef inline void mark_stale(SortedNodes *nodes, Py_ssize_t row) noexcept nogil:
    """Record that a row's usage has changed, for ``move_stale_nodes``."""
    if not nodes.position_N[row].is_stale:
        nodes.position_N[row].is_stale = True
        nodes.stale_rows[nodes.stale_count] = row
        nodes.stale_count += 1


cdef inline int move_stale_nodes(SortedNodes *nodes) except -1 nogil:
    """Move each changed node to its new bucket. A node that has reached its limit of Pods is in no bucket."""
    cdef int32_t row
    for row in nodes.stale_rows[: nodes.stale_count]:
        nodes.position_N[row].is_stale = False
        if nodes.position_N[row].bucket_array != NULL:
            remove_from_bucket(nodes, row)
        if nodes.base_N[row] != NO_ROOM:
            add_to_bucket(nodes, row)
    nodes.stale_count = 0


cdef inline int bucket_of(SortedNodes *nodes, double cpu_percent, double memory_percent) noexcept nogil:
    """Return the bucket of a node with these used percentages: its unrounded score of NodeResourcesFit, rounded down.

    A score such as 69.9999999 counts as 70, since the upper bounds of score_index.pyx need it to be more than SLACK below the next bucket.
    """
    cdef double mean = nodes.cpu_weight * cpu_percent + nodes.memory_weight * memory_percent
    return <int> ((mean if nodes.prefers_full else SCORE_MAX - mean) + 2 * SLACK)


cdef inline int add_to_bucket(SortedNodes *nodes, Py_ssize_t row) except -1 nogil:
    """Add a node to the bucket for its present usage."""
    cdef Position *position = &nodes.position_N[row]
    cdef NodeKind *kind = position.kind
    cdef double cpu_percent = nodes.amounts_R[<int> CPU].real.used[row] * kind.percent_per_millicore
    cdef double memory_percent = nodes.amounts_R[<int> MEMORY].real.used[row] * kind.percent_per_byte
    position.bucket = bucket_of(nodes, cpu_percent, memory_percent)
    if is_empty(nodes, row):
        position.bucket_array = &kind.bucket_arrays[<int> EMPTY]
        add_row(kind.empty_B, row)
        kind.empty_count += 1
        if kind.empty_count > 1:  # empty nodes all score the same, so the bucket keeps a copy of only one
            return 0
    else:
        # NEGATIVE_SKEW is OTHER_SKEW - 1. Subtracting the condition avoids a branch that is hard to predict.
        position.bucket_array = &kind.bucket_arrays[<int> OTHER_SKEW - (nodes.has_skew & (cpu_percent < memory_percent))]
    add_row(position.bucket_array.occupied, position.bucket)
    cdef Bucket *bucket = &position.bucket_array.buckets[position.bucket]
    if not bucket.count:
        reuse_memory(bucket, &nodes.spares)
    position.offset = append_node(bucket, row, nodes.base_N[row], nodes.amounts_R, nodes.resource_count)


cdef inline bint is_empty(SortedNodes *nodes, Py_ssize_t row) noexcept nogil:
    cdef Py_ssize_t resource
    for resource in range(nodes.resource_count):
        if nodes.amounts_R[resource].real.used[row]:
            return False
    return True


cdef inline int remove_from_bucket(SortedNodes *nodes, Py_ssize_t row) except -1 nogil:
    """Remove a node from its bucket."""
    cdef Position *position = &nodes.position_N[row]
    cdef BucketArray *bucket_array = position.bucket_array
    cdef Bucket *bucket = &bucket_array.buckets[position.bucket]
    position.bucket_array = NULL
    if bucket_array == &position.kind.bucket_arrays[<int> EMPTY]:
        remove_row(position.kind.empty_B, row)
        position.kind.empty_count -= 1
        if position.kind.empty_count:  # the bucket's one copy stands for the other empty nodes too
            return 0
        position.offset = 0
    else:
        nodes.position_N[bucket.rows[bucket.count - 1]].offset = position.offset  # the bucket's last node will take this place
    remove_node(bucket, position.offset, nodes.resource_count)
    if not bucket.count:
        remove_row(bucket_array.occupied, position.bucket)
        release_memory(bucket, &nodes.spares)
