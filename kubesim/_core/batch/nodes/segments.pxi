# Test and place a job with a topology, whose Pods are equal. node_resources.pyx includes this file, and domains.pyx explains the terms.


cdef bint fits_in_domains(NodeResources resources, const int64_t *amounts_NC, const UnitRequest *request) noexcept:
    """Implement ``NodeResources.fits`` for a request with a topology."""
    cdef Py_ssize_t row
    cdef int64_t count = 0, total = 0
    cdef const int64_t *free_C
    cdef const int64_t *counted_C = NULL  # the amounts that ``count`` is for. Most tests are on empty nodes, which are often equal
    clear_room(resources.domains)
    for row in request.partition.rows[: request.partition.row_count]:
        free_C = amounts_NC + row * resources.width
        if not request.allowed_N[row]:
            continue
        if counted_C == NULL or not (is_within(free_C, counted_C, resources.width) and is_within(counted_C, free_C, resources.width)):
            count = resources.count_on_node(free_C, request)
            counted_C = free_C
        total += add_room(resources.domains, &request.topology, row, count)
        if total >= request.count:
            return True
    return False


cdef bint fits_in_domains_now(NodeResources resources, const UnitRequest *request) except -1:
    """Implement ``NodeResources.fits_now`` for a request with a topology."""
    if not has_cached_rooms(resources, request):
        return fits_in_domains(resources, &resources.free_NC[0, 0], request)
    cdef DomainRoom *room_D = cached_rooms(resources, request)
    cdef Py_ssize_t domain
    cdef int64_t total = 0
    for domain in range(resources.domains.count_L[request.topology.label]):
        total += in_segments(&request.topology, free_room(resources, request, room_D, domain))
        if total >= request.count:
            return True
    return False


cdef inline int64_t add_node_room(NodeResources resources, Py_ssize_t row, const int64_t *free_C, const UnitRequest *request) noexcept:
    """Add the room on a node to its domain. Return how many more Pods then fit in whole segments."""
    cdef int64_t count = resources.count_on_node(free_C, request) if request.allowed_N[row] else 0
    return add_room(resources.domains, &request.topology, row, count) if count else 0


cdef list pack_segments(NodeResources resources, const UnitRequest *request, const int64_t *room_NC, bint prefers_full):
    """Implement ``NodeResources.pack`` for a request with a topology."""
    cdef Domains domains = resources.domains
    cdef UnitRequest unbounded = without_count(request)
    cdef Py_ssize_t row
    cdef int64_t count
    cdef Domain *domain
    clear_room(domains)
    for row in request.partition.rows[: request.partition.row_count]:
        add_node_room(resources, row, room_NC + row * resources.width, &unbounded)
    if not domains.choose(request.topology.segment_size, request.count):
        return []

    cdef list ranked = []
    for row in request.partition.rows[: request.partition.row_count]:
        domain = &domains.items[request.topology.domain_N[row]]
        if domain.pod_count and request.allowed_N[row]:
            ranked.append((domain.position, emptiness(resources, row) if prefers_full else 0, row))
    ranked.sort()
    cdef list rows = []
    for _, _, row in ranked:
        domain = &domains.items[request.topology.domain_N[row]]
        count = min(resources.count_on_node(room_NC + row * resources.width, request), domain.pod_count)
        domain.pod_count -= count
        rows += [row] * count
    return rows
