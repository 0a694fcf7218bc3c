# Keep a cluster's nodes in groups of similar scores, so that score_index.pyx can find the best nodes for a Pod in a few of those groups.
#
# A node's group follows from three things:
#
# 1. Its *kind*. Nodes of one kind have the same allocatable amounts, and allow the same Pods.
# 2. Its *ladder*, one of three in each kind. A node's *skew* is its used percentage of cpu minus that of memory. One ladder has the nodes
#    with a negative skew, one the other nodes that are in use, and one the empty nodes. A Pod that has more cpu than memory can improve
#    the balance only on the first.
# 3. Its *rung* on that ladder, from 0 to 100: the score that NodeResourcesFit gives the node as it is, without a new Pod.
#
# For example, a node uses 24 % of its cpu and 36 % of its memory. Its skew is -12, and on average 70 % is free. With the default scores,
# it is thus on rung 70 of the ladder NEGATIVE_SKEW. If it gets a Pod with 16 % of its cpu, it moves to rung 62 of OTHER_SKEW.
#
# Call ``find_kinds`` once, ``mark_stale`` for each new or changed node, ``move_stale_nodes`` before each search, and ``free_rungs`` at the
# end. rungs.pxd stores the nodes of one rung.
#
# A *row* is the index of a node, and the *kernel* is the scheduler's vectorized loop that scores rows. A *class* is the Pods whose
# selectors and tolerations allow the same nodes. Array suffixes give the dimensions: N rows, R resources, and B the 64-bit words of a set
# of rows, which has one bit for each row.
from cpython.mem cimport PyMem_RawFree
from libc.stdint cimport int32_t, uint64_t

from kubesim._core.array_loop.rungs cimport BOUNDED_RESOURCES, Rung, SpareRungs, append_node, release_memory, remove_slot, reuse_memory
from kubesim._core.scheduler.kernels cimport GROUP_ROWS, NO_ROOM, SCORE_MAX, Amounts, add_row, remove_row, set_bytes
from kubesim._core.scheduler.memory cimport allocate

# Rounding changes a percentage by less than 1e-12, both here and in the kernel. Each upper bound of a score adds this far larger margin.
cdef extern from *:
    const double SLACK "1e-7"

cdef enum:
    CPU, MEMORY  # the first two resources

cdef enum:
    NEGATIVE_SKEW, OTHER_SKEW, EMPTY, LADDER_COUNT  # the ladders of a kind, and their number

cdef enum:
    KINDS_MAX = 64    # each further kind makes every search slower
    RUNG_COUNT = 101  # one for each score


cdef struct Ladder:
    double lowest_skew, highest_skew  # the skew of each node here is within this range
    uint64_t occupied[2]              # one bit for each rung that has a node
    Rung rungs[RUNG_COUNT]


cdef struct NodeKind:
    Py_ssize_t first_row    # any node of the kind would do, to read its allocatable amounts
    Py_ssize_t size         # its number of nodes, padded for the kernel
    uint64_t classes        # one bit for each class of Pods that may run on its nodes
    double *allocatable     # for each resource, ``size`` equal values. The kernel needs one per node, and all rungs share this array
    float *unit             # likewise for ``Amounts.unit``
    double percent_per_millicore  # these two turn an amount into a percentage of one node
    double percent_per_byte
    uint64_t *empty_B       # its empty nodes
    Py_ssize_t empty_count  # their number
    double used_max[BOUNDED_RESOURCES]  # set by a search, for each resource: the Pod fits on no node that uses more
    Ladder ladders[LADDER_COUNT]


cdef struct Position:  # where a node is stored
    NodeKind *kind
    Ladder *ladder  # NULL if the node is on no rung: it is new, or has reached its limit of Pods
    int32_t rung
    int32_t slot    # its index in that rung's arrays
    bint is_stale   # whether its usage has changed since it was put there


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
    SpareRungs spares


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
    cdef Py_ssize_t resource, slot
    kind.size = padded(kind.size)
    kind.empty_B = <uint64_t *> allocate(memory, set_bytes(nodes.block_count))
    kind.allocatable = <double *> allocate(memory, nodes.resource_count * kind.size * sizeof(double))
    kind.unit = <float *> allocate(memory, nodes.resource_count * kind.size * sizeof(float))
    for resource in range(nodes.resource_count):
        for slot in range(resource * kind.size, (resource + 1) * kind.size):
            kind.allocatable[slot] = nodes.amounts_R[resource].allocatable[kind.first_row]
            kind.unit[slot] = nodes.amounts_R[resource].unit[kind.first_row]
    kind.percent_per_millicore = 100 / nodes.amounts_R[<int> CPU].allocatable[kind.first_row]
    kind.percent_per_byte = 100 / nodes.amounts_R[<int> MEMORY].allocatable[kind.first_row]
    kind.ladders[<int> NEGATIVE_SKEW].lowest_skew = -100
    kind.ladders[<int> OTHER_SKEW].highest_skew = 100


cdef inline Py_ssize_t padded(size_t count) noexcept nogil:
    """Round a number of nodes up, since the kernel scores GROUP_ROWS of them at a time."""
    return (count + GROUP_ROWS - 1) // GROUP_ROWS * GROUP_ROWS


cdef inline void free_rungs(SortedNodes *nodes) noexcept:
    """Free the memory of all rungs. That of the kinds belongs to the list that ``find_kinds`` was given."""
    cdef NodeKind *kind
    cdef Py_ssize_t ladder, rung
    for rung in range(nodes.spares.count):
        PyMem_RawFree(nodes.spares.rungs[rung].used)
    for kind in nodes.kinds[: nodes.kind_count]:
        for ladder in range(LADDER_COUNT):
            for rung in range(RUNG_COUNT):
                if kind.ladders[ladder].rungs[rung].used != NULL:
                    PyMem_RawFree(kind.ladders[ladder].rungs[rung].used)


# ---- moving nodes ----------------------------------------------------------------------------------------------------------------


cdef inline void mark_stale(SortedNodes *nodes, Py_ssize_t row) noexcept nogil:
    """Record that a row's usage has changed, for ``move_stale_nodes``."""
    if not nodes.position_N[row].is_stale:
        nodes.position_N[row].is_stale = True
        nodes.stale_rows[nodes.stale_count] = row
        nodes.stale_count += 1


cdef inline int move_stale_nodes(SortedNodes *nodes) except -1 nogil:
    """Move each changed node to its new rung. A node that has reached its limit of Pods is on no rung."""
    cdef int32_t row
    for row in nodes.stale_rows[: nodes.stale_count]:
        nodes.position_N[row].is_stale = False
        if nodes.position_N[row].ladder != NULL:
            remove_from_rung(nodes, row)
        if nodes.base_N[row] != NO_ROOM:
            add_to_rung(nodes, row)
    nodes.stale_count = 0


cdef inline int rung_of(SortedNodes *nodes, double cpu_percent, double memory_percent) noexcept nogil:
    """Return the rung of a node with these used percentages: its unrounded score of NodeResourcesFit, rounded down.

    A score such as 69.9999999 counts as 70, since the upper bounds of score_index.pyx need it to be more than SLACK below the next rung.
    """
    cdef double mean = nodes.cpu_weight * cpu_percent + nodes.memory_weight * memory_percent
    return <int> ((mean if nodes.prefers_full else SCORE_MAX - mean) + 2 * SLACK)


cdef inline int add_to_rung(SortedNodes *nodes, Py_ssize_t row) except -1 nogil:
    """Add a node to the rung for its present usage."""
    cdef Position *position = &nodes.position_N[row]
    cdef NodeKind *kind = position.kind
    cdef double cpu_percent = nodes.amounts_R[<int> CPU].real.used[row] * kind.percent_per_millicore
    cdef double memory_percent = nodes.amounts_R[<int> MEMORY].real.used[row] * kind.percent_per_byte
    position.rung = rung_of(nodes, cpu_percent, memory_percent)
    if is_empty(nodes, row):
        position.ladder = &kind.ladders[<int> EMPTY]
        add_row(kind.empty_B, row)
        kind.empty_count += 1
        if kind.empty_count > 1:  # empty nodes all score the same, so the rung keeps a copy of only one
            return 0
    else:
        # NEGATIVE_SKEW is OTHER_SKEW - 1. Subtracting the condition avoids a branch that is hard to predict.
        position.ladder = &kind.ladders[<int> OTHER_SKEW - (nodes.has_skew & (cpu_percent < memory_percent))]
    add_row(position.ladder.occupied, position.rung)
    cdef Rung *rung = &position.ladder.rungs[position.rung]
    if not rung.count:
        reuse_memory(rung, &nodes.spares)
    position.slot = append_node(rung, row, nodes.base_N[row], nodes.amounts_R, nodes.resource_count)


cdef inline bint is_empty(SortedNodes *nodes, Py_ssize_t row) noexcept nogil:
    cdef Py_ssize_t resource
    for resource in range(nodes.resource_count):
        if nodes.amounts_R[resource].real.used[row]:
            return False
    return True


cdef inline int remove_from_rung(SortedNodes *nodes, Py_ssize_t row) except -1 nogil:
    """Remove a node from its rung."""
    cdef Position *position = &nodes.position_N[row]
    cdef Ladder *ladder = position.ladder
    cdef Rung *rung = &ladder.rungs[position.rung]
    position.ladder = NULL
    if ladder == &position.kind.ladders[<int> EMPTY]:
        remove_row(position.kind.empty_B, row)
        position.kind.empty_count -= 1
        if position.kind.empty_count:  # the rung's one copy stands for the other empty nodes too
            return 0
        position.slot = 0
    else:
        nodes.position_N[rung.rows[rung.count - 1]].slot = position.slot  # the rung's last node will take this slot
    remove_slot(rung, position.slot, nodes.resource_count)
    if not rung.count:
        remove_row(ladder.occupied, position.rung)
        release_memory(rung, &nodes.spares)
