# Count the Pods that fit on a node for a stretch of time, and find when more may fit. timeline.pyx includes this file, and explains the
# terms.


cdef int64_t *min_free_during(Timeline timeline, Py_ssize_t row, int64_t start_ns, int64_t end_ns) noexcept:
    """Return what is free on a node throughout [start_ns, end_ns). The result is scratch space, which the caller may change."""
    cdef Track *track = &timeline.tracks[row]
    cdef Py_ssize_t index = 0, width = timeline.width
    cdef int64_t *free_C = &timeline.running_free_C[0]
    cdef int64_t *min_free_C = &timeline.min_free_C[0]
    # Find what is free at the start.
    if start_ns > timeline.now_ns:
        seek(timeline, row, start_ns, free_C)
        index = track.cursor
    else:  # only what is really free counts, and not what overdue Pods are expected to free
        memcpy(free_C, &timeline.resources.free_NC[row, 0], width * sizeof(int64_t))
    # Take the minimum over the changes that follow. After the last reservation has begun, the free amounts can only rise.
    memcpy(min_free_C, free_C, width * sizeof(int64_t))
    cdef int64_t scan_until_ns = min(end_ns - 1, track.last_ns)
    while index < track.count and change_time(track, index, width) <= scan_until_ns:
        add_scaled(free_C, change_amounts(track, index, width), 1, width)
        update_minimum(min_free_C, free_C, width)
        index += 1
    return min_free_C


cdef int64_t update_pod_count(Timeline timeline, Py_ssize_t row, const UnitRequest *request, int64_t start_ns, int64_t length_ns) noexcept:
    """Set the ``pod_count`` of a node's track to the number of Pods that fit there from ``start_ns`` for ``length_ns``.

    Return the next start time at which more may fit.
    """
    cdef Track *track = &timeline.tracks[row]
    cdef Py_ssize_t width = timeline.width
    cdef int64_t *free_C = &timeline.running_free_C[0]
    cdef int64_t *min_free_C = &timeline.min_free_C[0]

    # Count the Pods that fit at the start time.
    seek(timeline, row, start_ns, free_C)
    track.pod_count = timeline.resources.count_on_node(free_C, request)
    track.checked_ns = start_ns
    if track.pod_count:
        memcpy(min_free_C, free_C, width * sizeof(int64_t))

    # Reduce that count wherever a reservation begins while the Pods would run. Stop once it is too small to be of use.
    cdef int64_t useful_count = request.count if timeline.resources.has_one_node else 1  # a single node must take the whole unit
    cdef int64_t scan_until_ns = min(start_ns + length_ns - 1, track.last_ns)
    cdef Py_ssize_t index = track.cursor
    while track.pod_count >= useful_count and index < track.count and change_time(track, index, width) <= scan_until_ns:
        add_scaled(free_C, change_amounts(track, index, width), 1, width)
        index += 1
        if update_minimum(min_free_C, free_C, width):
            track.pod_count = timeline.resources.count_on_node(min_free_C, request)
    if track.pod_count == request.count:
        return ENDLESS
    cdef int64_t wanted_count = max(track.pod_count + 1, useful_count)
    if not track.last_ns:
        return next_unreserved_room(timeline, row, request, wanted_count)
    return next_room(timeline, row, request, wanted_count, length_ns)


cdef inline int64_t next_unreserved_room(Timeline timeline, Py_ssize_t row, const UnitRequest *request, int64_t pod_count) noexcept:
    """As ``next_room``, for a node without reservations. Its amounts only rise, so each resource can be awaited by itself."""
    cdef const Track *track = &timeline.tracks[row]
    cdef Py_ssize_t index, resource, width = timeline.width
    cdef Py_ssize_t last = track.cursor
    cdef int64_t missing
    for resource in range(timeline.resources.resource_count):
        missing = pod_count * request.amounts[resource] - timeline.running_free_C[resource]
        index = track.cursor
        while missing > 0 and request.amounts[resource]:
            if index == track.count:
                return ENDLESS
            missing -= change_amounts(track, index, width)[resource]
            index += 1
        last = max(last, index - 1)
    return change_time(track, last, width) if last < track.count else ENDLESS


cdef inline int64_t next_room(Timeline timeline, Py_ssize_t row, const UnitRequest *request, int64_t pod_count, int64_t length_ns) noexcept:
    """Return a lower bound of the next start at which so many Pods fit. It scans from the track's cursor, and compares only amounts."""
    cdef int64_t spare_R[4]
    cdef Py_ssize_t resource_count = timeline.resources.resource_count
    # With a constant count, the compiler keeps ``spare_R`` in registers.
    if resource_count == 3:
        return scan_for_room(timeline, row, request, pod_count, length_ns, spare_R, 3)
    if resource_count == 4:
        return scan_for_room(timeline, row, request, pod_count, length_ns, spare_R, 4)
    return scan_for_room(timeline, row, request, pod_count, length_ns, &timeline.running_free_C[0], resource_count)


cdef inline int64_t scan_for_room(
    Timeline timeline, Py_ssize_t row, const UnitRequest *request, int64_t pod_count, int64_t length_ns, int64_t *spare_R,
    Py_ssize_t resource_count
) noexcept:
    """Do the work of ``next_room``. ``spare_R`` is scratch space for what is free beyond the Pods' requests."""
    cdef const Track *track = &timeline.tracks[row]
    cdef Py_ssize_t index, resource, width = timeline.width
    cdef Py_ssize_t end = min(track.count, track.cursor + <int> LOOKAHEAD_CHANGES)
    cdef int64_t free, needed, time_ns, start_ns = 0
    cdef int64_t sign_bits = -1  # negative while any resource is short
    for resource in range(resource_count):
        needed = pod_count * request.amounts[resource]
        free = timeline.resources.free_NC[row, resource] + timeline.search_free_NC[row, resource]
        spare_R[resource] = free - needed if needed else ENDLESS
    for index in range(track.cursor, end):
        time_ns = change_time(track, index, width)
        start_ns = max(start_ns, time_ns & (sign_bits >> 63))  # a shortage delays the start to this change; a branch would be slower
        if time_ns > start_ns and time_ns >= min(start_ns + length_ns, track.last_ns + 1):
            return start_ns
        sign_bits = 0
        for resource in range(resource_count):
            spare_R[resource] += change_amounts(track, index, width)[resource]
            sign_bits |= spare_R[resource]
    if sign_bits >= 0:
        return start_ns
    return change_time(track, end, width) if end < track.count else ENDLESS


cdef int64_t recount_stale_nodes(
    Timeline timeline, Py_ssize_t heap_size, const UnitRequest *request, int64_t start_ns, int64_t length_ns
) noexcept:
    """Return exactly how many Pods fit from ``start_ns`` on the nodes in the heap.

    A count that was made for an earlier start may be too high, since a run that starts later may overlap another reservation.
    """
    cdef Py_ssize_t position, row
    cdef Track *track
    cdef int64_t total = 0
    begin_total(timeline.resources, request)
    for position in range(heap_size):
        row = timeline.heap[position].value
        track = &timeline.tracks[row]
        # Counting again is of use only if the count is for an earlier start, after which some reservation begins on this node.
        if track.pod_count and track.checked_ns < min(start_ns, track.last_ns):
            timeline.heap[position].key = update_pod_count(timeline, row, request, start_ns, length_ns)
        total += added_to_total(timeline.resources, request, row, track.pod_count)
    heapify(timeline.heap, heap_size)
    return total


cdef int64_t count_starting_now(Timeline timeline, Py_ssize_t row, const UnitRequest *request, int64_t until_ns) noexcept:
    """Return how many Pods fit on a node from now to ``until_ns``, given the GPUs that the scheduler will assign to them."""
    cdef NodeResources resources = timeline.resources
    cdef int64_t *min_free_C = min_free_during(timeline, row, timeline.now_ns, until_ns)
    cdef int64_t *free_now_C = &timeline.free_now_C[0]
    cdef int64_t placed_count
    cdef int64_t count_max = resources.count_on_node(min_free_C, request)
    cdef Py_ssize_t column
    if not request.gpu_milli:
        return count_max
    memcpy(free_now_C, &resources.free_NC[row, 0], resources.width * sizeof(int64_t))
    # Assign GPUs Pod by Pod, as the scheduler will. Stop at the first Pod that overdraws a GPU that a reservation needs.
    for placed_count in range(count_max):
        resources.subtract_pod(min_free_C, request, free_now_C, starts_later=False)
        resources.subtract_pod(free_now_C, request, free_now_C, starts_later=False)
        for column in range(resources.resource_count, resources.width):
            if min_free_C[column] < 0 and free_now_C[column] < resources.free_NC[row, column]:
                return placed_count
    return count_max


cdef inline bint update_minimum(int64_t *min_free_C, const int64_t *free_C, Py_ssize_t width) noexcept:
    """Set ``min_free_C`` to the elementwise minimum of both vectors. Return whether that changed anything."""
    cdef Py_ssize_t column
    cdef bint has_changed = False
    for column in range(width):
        if free_C[column] < min_free_C[column]:
            min_free_C[column] = free_C[column]
            has_changed = True
    return has_changed
