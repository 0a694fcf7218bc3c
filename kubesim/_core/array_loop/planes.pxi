# The room on each row (node) for the Pods of one priority. The reference is _core/scheduler/availability.pyx.
#
# That room depends on the priority level, which is 0 for the lowest of the trace. A Pod must leave room for the nominated Pods of
# its level and above, and by preemption it can gain what the Pods below its level use. So each level has two *planes*, which are tables of
# the room by column and row: plane 2 * level is its room now, and plane 2 * level - 1 its room after preemption. Level 0 has only plane 0.
#
# For example, a node of 8 cores runs a Pod of level 0 with 3 cores, and one of level 1 with 4. Planes 0 and 2 have 1 core, and plane 1 has
# 4.
#
# ``Nodes`` keeps only plane 0 up to date. The rows of another plane are computed when they are read, and cached until they change.
# A *block* is 64 rows, and ``rows`` has a bit for each row of one block. The *columns* (suffix C) are the resources, and then the number
# of Pods.

cdef enum:
    CACHED_ROWS_MAX = 131_072  # of all cached planes together, but two planes are always cached; shrinks to 1


cdef struct PlaneStamp:  # what one block of a slot holds
    int64_t plane
    int64_t version  # a value of ``Nodes.version``
    uint64_t rows    # those that were up to date at that version


cdef inline bint is_after_preemption(int plane) noexcept nogil:
    return plane & 1


cdef inline int plane_now(const TemplateInfo *info) noexcept nogil:
    return 2 * info.priority_level


cdef inline int plane_after(const TemplateInfo *info) noexcept nogil:
    """Return the plane with the most room that the Pods of a template can get."""
    return 2 * info.priority_level - 1 if info.may_preempt and info.priority_level else 2 * info.priority_level


@cython.final
cdef class PlaneCache:
    """The planes above 0, in a number of *slots* that is a power of two. After its columns, a slot has the victims of each row."""

    cdef double *slots         # by slot, column and row
    cdef PlaneStamp *stamps    # by slot and block
    cdef Py_ssize_t slot_mask  # the number of slots minus 1
    cdef Py_ssize_t slot_size  # the values in one slot

    def __cinit__(self, Nodes nodes, Memory memory):
        cdef Py_ssize_t slot_count = 2
        while slot_count < 2 * (nodes.plan.priority_count - 1) and 2 * slot_count * nodes.size <= CACHED_ROWS_MAX:
            slot_count *= 2
        self.slot_mask = slot_count - 1
        self.slot_size = (nodes.width + 1) * nodes.size
        self.slots = <double *> memory.zeroed(slot_count * self.slot_size * sizeof(double))
        self.stamps = <PlaneStamp *> memory.zeroed(slot_count * nodes.block_count * sizeof(PlaneStamp))

    cdef const double *read(self, Nodes nodes, int plane, Py_ssize_t block, uint64_t rows) noexcept nogil:
        """Bring some rows of a plane up to date, and return its slot."""
        cdef Py_ssize_t slot = plane & self.slot_mask
        cdef double *room_CN = self.slots + slot * self.slot_size
        cdef PlaneStamp *stamp = &self.stamps[slot * nodes.block_count + block]
        if stamp.plane != plane:
            stamp[0] = PlaneStamp(plane, nodes.version, 0)
        elif stamp.version < nodes.changed_at_B[block]:
            stamp.rows &= ~nodes.changed_rows(block, stamp.version)
            stamp.version = nodes.version
        cdef uint64_t missing = rows & ~stamp.rows
        stamp.rows |= rows
        compute_room(nodes, room_CN, plane, block, missing)
        return room_CN


cdef inline void compute_room(Nodes nodes, double *room_CN, int plane, Py_ssize_t block, uint64_t rows) noexcept nogil:
    """Write some rows of a plane. They have the room of plane 0, and what the Pods below its level would give up."""
    cdef int64_t level = (plane + 1) >> 1
    cdef int64_t evicted_below = level if is_after_preemption(plane) else 0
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
    """Give a row of a plane the room that plane 0 keeps for nominated Pods below its level."""
    cdef const Unit *other = nodes.nominated_N[row]
    cdef Py_ssize_t column
    while other != NULL:
        if not other.is_tried and level_of(other) < level:
            for column in range(nodes.width):
                room_CN[column * nodes.size + row] += other.shape.request_C[column]
        other = other.next
