# Place the Pods of a job with a ``topology``: each segment in one domain. _core/batch/nodes/domains.pyx explains the terms.
#
# The reference is scheduler/runtime/gang_topology.py. The array loop runs such jobs only with a batch queue, which releases a job only if
# it fits. The Pods of a job are equal, and the run has no nominations, node sampling or shared GPUs (studies/replay/arrays/topologies.py).
#
# A set of rows (suffix ``_B``) has one word for each *block* of 64 rows. An array in ``_D`` has an entry per domain.
# A row is a node's index.


cdef bint place_segments(Placer placer, Shape *shape, Py_ssize_t first_pod, Py_ssize_t size, bint has_limits) except -1 nogil:
    """Implement ``Placer.place`` for a job with a topology."""
    cdef Topology topology = topology_of(placer.domains, placer.view.job_of(first_pod))
    cdef Py_ssize_t position = 0, number, row
    placer.view.read_requests(shape, first_pod)
    count_room(placer, shape, &topology, size, has_limits)
    if not placer.domains.choose(topology.segment_size, size):
        return False
    while placer.placed.count < size:
        number = placer.domains.chosen[position]
        position += 1
        select_domain(placer, &topology, number)
        row = NO_ROW
        for _ in range(placer.domains.items[number].pod_count):
            row = row_in_domain(placer, shape, has_limits, last_row=row)
            require(row != NO_ROW, "a domain has less room than was counted")
            placer.add(row, shape)
    return True


cdef int count_room(Placer placer, const Shape *shape, const Topology *topology, Py_ssize_t size, bint has_limits) except -1 nogil:
    """Count the room of each domain, and set ``fitting_B`` to the rows that pass the filters.

    A batch queue caps each row's limit at ``size``. A limit that high may stand for more room, so it is ignored.
    """
    cdef Py_ssize_t block, row, count
    cdef uint64_t rows
    cdef Domain *domain_D = placer.domains.items
    placer.chooser.filter(shape, is_scored=False)
    memcpy(placer.fitting_B, placer.chooser.rows_B, set_bytes(placer.nodes.block_count))
    clear_room(placer.domains)
    for block in range(placer.nodes.block_count):
        rows = placer.fitting_B[block]
        while rows:
            row = take_row(&rows, block)  # removes the first row from the set
            count = copies_on_row(placer.nodes, placer.nodes.room_on(row, table_now(shape.info)), shape.request_C, INT32_MAX)
            if has_limits and placer.limit_N[row] < size:
                count = min(count, placer.limit_N[row])
            domain_D[topology.domain_N[row]].room += count


cdef void select_domain(Placer placer, const Topology *topology, Py_ssize_t number) noexcept nogil:
    """Set ``domain_B`` to the rows of ``fitting_B`` that are in the domain with this number."""
    cdef RowList nodes = rows_in(placer.domains, topology, number)
    cdef Py_ssize_t row
    clear_rows(placer.domain_B, placer.nodes.block_count)
    for row in nodes.rows[: nodes.count]:
        if has_row(placer.fitting_B, row):
            add_row(placer.domain_B, row)


cdef Py_ssize_t row_in_domain(Placer placer, const Shape *shape, bint has_limits, Py_ssize_t last_row) except -2 nogil:
    """Return the row that a Pod gets in ``domain_B``, or NO_ROW. ``last_row`` is that of the Pod before it in this domain, or NO_ROW."""
    cdef Py_ssize_t row
    if has_limits:
        return placer.choose_within_limits(shape, placer.domain_B)
    if last_row != NO_ROW and not placer.nodes.fits(last_row, shape):  # as when each Pod takes a whole node; no other score has changed
        row = placer.chooser.other_best_row(last_row)
        if row != NO_ROW:
            return row
    return placer.chooser.best_row(draws=True) if placer.chooser.filter_among(shape, placer.domain_B) else NO_ROW
