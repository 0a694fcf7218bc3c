# Count the reasons why a Pod fits nowhere, and find the rows on which preemption would help. The reference is _core/scheduler/fits.pyx.
#
# The counts are those of the message "0/5 nodes are available: 3 Insufficient cpu, 4 Insufficient memory". A node counts for each resource
# that it lacks. They are cached for each *block* of 64 rows (nodes), and only the blocks that have changed are counted again.
#
# ``rows`` has a bit for each row of one block. A Pod's *shape* is its requests, priority and allowed rows. The ``width`` *columns*
# (suffix ``_C``) are the resources, and then the number of Pods. ``table`` selects the room now or after preemption.
#
# Arrays in ``_N`` have an entry per row, and in ``_B`` per block. In ``RejectionCounts``, ``now`` and ``after`` count the rows that lack
# each column, before and after preemption. Their next entry counts the rows on which a request fails only because of how the GPUs are
# shared.

cdef struct Verdict:  # why the rows of one block refuse a shape
    RejectionCounts counts
    uint64_t resolvable  # the rows that could hold the Pod if they were empty
    uint64_t candidates  # the rows on which preemption makes enough room


cdef void diagnose(Chooser chooser, const Shape *shape, RejectionCounts *total) noexcept nogil:
    """Write the counts of all rows for the Pod that ``chooser`` has just found no row for.

    That search has pointed ``chooser.cache`` at the cached results for this shape. ``changed_at_B`` and ``diagnosed_at`` are values of
    ``nodes.version``, which counts the changes to rows.
    """
    cdef Cache *cache = chooser.cache
    cdef Py_ssize_t block
    cdef size_t index
    cdef double request_C[REASONS_MAX]
    cdef RejectionCounts counts  # a local sum can stay in registers
    memset(&counts, 0, sizeof(RejectionCounts))
    memcpy(request_C, shape.request_C, sizeof(request_C))
    if chooser.nodes.least_pod_room >= 1:  # every row has room for one more Pod, and a request of 0 is not compared
        request_C[chooser.nodes.width - 1] = 0
    for block in range(chooser.nodes.block_count):
        if chooser.nodes.changed_at_B[block] > cache.diagnosed_at:
            diagnose_block(chooser.nodes, shape, request_C, block, &cache.verdict_B[block])
        for index in range(sizeof(RejectionCounts) // sizeof(int32_t)):  # a ``RejectionCounts`` has only int32 counts
            (<int32_t *> &counts)[index] += (<int32_t *> &cache.verdict_B[block].counts)[index]
    cache.diagnosed_at = chooser.nodes.version
    total[0] = counts
    if chooser.nodes.exclusion_M != NULL:
        total.exclusion = chooser.nodes.exclusion_M[shape.info.mask]


cdef void diagnose_block(Nodes nodes, const Shape *shape, const double *request_C, Py_ssize_t block, Verdict *verdict) noexcept nogil:
    """Fill ``verdict`` for those rows of a block that the Pod's selectors and tolerations allow. ``request_C`` has what they may lack."""
    cdef RejectionCounts *counts = &verdict.counts
    cdef uint64_t rows = nodes.allowed_B(shape)[block]
    cdef Py_ssize_t column, row
    cdef Py_ssize_t gpu_reason = nodes.width
    memset(verdict, 0, sizeof(Verdict))
    # The Pod fits nowhere, so a row that has all its amounts lacks a GPU.
    cdef uint64_t lacking_gpu = rows_with_room(nodes, request_C, table_now(shape.info), block, rows, counts.now)
    counts.now[gpu_reason] = row_count(nodes, lacking_gpu)
    if not shape.info.may_preempt:  # its message then says nothing more
        return
    # Preemption helps on a row that passes four checks.
    # 1. It could hold the Pod if it were empty.
    for column in range(nodes.width - 1):
        if request_C[column] > nodes.plan.smallest_C[column]:
            rows = nodes.rows_at_least(&nodes.plan.allocatable_CN[column, 0], request_C[column], block, rows)
    verdict.resolvable = rows
    counts.resolvable = row_count(nodes, rows)
    # 2. It has Pods of a lower priority.
    rows = nodes.rows_with_victims(table_after(shape.info), block, rows)
    counts.without_victims = counts.resolvable - row_count(nodes, rows)
    # 3. It has enough of each resource without them.
    rows = rows_with_room(nodes, request_C, table_after(shape.info), block, rows, counts.after)
    verdict.candidates = rows
    # 4. The request fits on its single GPUs without them.
    while rows and shape.gpu_milli:
        row = take_row(&rows, block)  # removes the first row from the set
        if not nodes.has_gpus(row, shape, devices_without_victims(nodes, row, shape)):
            verdict.candidates ^= row_bit(row)
            counts.after[gpu_reason] += 1
    counts.candidates = row_count(nodes, verdict.candidates)


cdef uint64_t rows_with_room(
    Nodes nodes, const double *request_C, int table, Py_ssize_t block, uint64_t rows, int32_t *lacking_C
) noexcept nogil:
    """Return those of a block's ``rows`` that have room for amounts. Count in ``lacking_C`` how many lack each, unless that is NULL."""
    cdef uint64_t having
    cdef uint64_t having_all = rows
    cdef const double *room_CN = nodes.room_CN(table, block, rows)
    cdef Py_ssize_t column
    for column in range(nodes.width):
        if rows and request_C[column]:
            having = nodes.rows_at_least(room_CN + column * nodes.size, request_C[column], block, rows)
            having_all &= having
            if lacking_C != NULL:
                lacking_C[column] = row_count(nodes, rows ^ having)
    return having_all


cdef inline int32_t row_count(Nodes nodes, uint64_t rows) noexcept nogil:
    return nodes.kernels.count_rows(&rows, 1) if rows else 0


cdef Devices devices_without_victims(Nodes nodes, Py_ssize_t row, const Shape *shape) noexcept nogil:
    """Return the GPUs of a row without its Pods of a lower priority."""
    cdef Devices devices = nodes.devices_N[row]
    cdef Unit *other = nodes.residents.below(row, shape.info.priority_level).first
    while other != NULL:
        release_devices(&devices, other, 1)
        other = other.next
    return devices


cdef inline int reason_bits(const RejectionCounts *counts) noexcept nogil:
    """Return a bit for each reason that some row has given."""
    cdef int reason
    cdef int bits = 0
    for reason in range(REASONS_MAX):
        bits |= (counts.now[reason] > 0) << reason
    return bits


cdef inline void keep_only_filter_counts(RejectionCounts *counts) noexcept nogil:
    """After a successful preemption, the scheduler's message has only the reasons of the filters."""
    memset(counts.after, 0, sizeof(counts.after))
    counts.resolvable = 0
    counts.without_victims = 0
    counts.candidates = 1  # the message does not say how many there were, so all successes must compare equal
