# Tables of the free capacity of each row (node), for the Pods of one priority. The reference is _core/scheduler/availability.pyx.
#
# That capacity depends on the priority level, which is 0 for the lowest of the trace. A Pod must leave room for the nominated Pods of its
# level and above, and by preemption it can gain what the Pods below its level use. So each level has two tables, by column and row: table 2
# * level has its room now, and table 2 * level - 1 its room after preemption. Level 0 has only table 0.
#
# For example, a node of 8 cores runs a Pod of level 0 with 3 cores, and one of level 1 with 4. Tables 0 and 2 have 1 core, and table 1 has
# 4.
#
# ``Nodes`` keeps only table 0 up to date. The rows of another table are computed when they are read, and cached until they change. A
# *block* is 64 rows, and ``rows`` has a bit for each row of one block. The *columns* (suffix C) are the resources, and then the number of
# Pods.

cdef enum:
    CACHED_ROWS_MAX = 131_072  # of all cached capacity tables together, but two capacity tables are always cached; shrinks to 1


cdef struct TableStamp:  # what one block of a cache entry holds
    int64_t table
    int64_t version  # a value of ``Nodes.version``
    uint64_t rows    # those that were up to date at that version


cdef inline bint is_after_preemption(int table) noexcept nogil:
    return table & 1


cdef inline int table_now(const TemplateInfo *info) noexcept nogil:
    return 2 * info.priority_level


cdef inline int table_after(const TemplateInfo *info) noexcept nogil:
    """Return the capacity table with the most room that the Pods of a template can get."""
    return 2 * info.priority_level - 1 if info.may_preempt and info.priority_level else 2 * info.priority_level


@cython.final
cdef class TableCache:
    """A direct-mapped cache of the tables above 0. After its columns, an entry has the number of victims on each row."""

    cdef double *entries        # by entry, column and row
    cdef TableStamp *stamps     # by entry and block
    cdef Py_ssize_t entry_mask  # the number of entries minus 1; that number is a power of two
    cdef Py_ssize_t entry_size  # the values in one entry

    def __cinit__(self, Nodes nodes, Memory memory):
        cdef Py_ssize_t entry_count = 2
        while entry_count < 2 * (nodes.plan.priority_count - 1) and 2 * entry_count * nodes.size <= CACHED_ROWS_MAX:
            entry_count *= 2
        self.entry_mask = entry_count - 1
        self.entry_size = (nodes.width + 1) * nodes.size
        self.entries = <double *> memory.zeroed(entry_count * self.entry_size * sizeof(double))
        self.stamps = <TableStamp *> memory.zeroed(entry_count * nodes.block_count * sizeof(TableStamp))

    cdef const double *read(self, Nodes nodes, int table, Py_ssize_t block, uint64_t rows) noexcept nogil:
        """Bring some rows of a capacity table up to date, and return its entry."""
        cdef Py_ssize_t entry = table & self.entry_mask
        cdef double *room_CN = self.entries + entry * self.entry_size
        cdef TableStamp *stamp = &self.stamps[entry * nodes.block_count + block]
        if stamp.table != table:
            stamp[0] = TableStamp(table, nodes.version, 0)
        elif stamp.version < nodes.changed_at_B[block]:
            stamp.rows &= ~nodes.changed_rows(block, stamp.version)
            stamp.version = nodes.version
        cdef uint64_t missing = rows & ~stamp.rows
        stamp.rows |= rows
        compute_room(nodes, room_CN, table, block, missing)
        return room_CN


cdef inline void compute_room(Nodes nodes, double *room_CN, int table, Py_ssize_t block, uint64_t rows) noexcept nogil:
    """Write some rows of a capacity table. They have the room of table 0, and what the Pods below its level would give up."""
    cdef int64_t level = (table + 1) >> 1
    cdef int64_t evicted_below = level if is_after_preemption(table) else 0
    cdef uint64_t nominated_rows = rows & nodes.nominated_B[block]
    cdef const double *free_CN = nodes.free_CN
    cdef const double *gained_C
    cdef Py_ssize_t column, row
    cdef Py_ssize_t width = nodes.width
    cdef Py_ssize_t size = nodes.size
    while rows:
        row = take_row(&rows, block)
        gained_C = nodes.residents.below(row, evicted_below).used_C
        for column in range(width):
            room_CN[column * size + row] = free_CN[column * size + row] + gained_C[column]
        room_CN[width * size + row] = gained_C[width - 1]  # the last column counts Pods
    while nominated_rows:
        ignore_lower_nominations(nodes, room_CN, level, take_row(&nominated_rows, block))


cdef inline void ignore_lower_nominations(Nodes nodes, double *room_CN, int64_t level, Py_ssize_t row) noexcept nogil:
    """Give a row of a capacity table the room that table 0 keeps for nominated Pods below its level."""
    cdef const Unit *other = nodes.nominated_N[row]
    cdef Py_ssize_t column
    while other != NULL:
        if not other.is_tried and level_of(other) < level:
            for column in range(nodes.width):
                room_CN[column * nodes.size + row] += other.shape.request_C[column]
        other = other.next
