# Let equal Pods that wait together, as those of a job array do, share one search for a start. conservative.pyx explains the terms.
#
# Take consecutive reservations of one Pod each, with the same requests, length, start and node. Only the first, the leader, gets a search.
# Those that follow it could not find an earlier start or a better node, so they get the leader's start and node as long as that node has
# room. The same holds for consecutive equal Pods that are UNBOOKED.
#
# For example, 64 Pods are reserved on a node from t=900, and the first moves to t=300 on a node with room for 40. The next 39 follow it,
# and the one after them is the next leader.

cdef enum:
    FOLLOWERS_MAX = 64  # shrinks to 2


cdef Py_ssize_t count_followers(KeptReservations kept, Py_ssize_t position) except -1:
    """Return the number of followers of the reservation at ``position``. Call this before that reservation moves."""
    cdef const Reservation *leader = &kept.items[position]
    cdef Py_ssize_t count_max = min(kept.count - position - 1, <int> FOLLOWERS_MAX)
    if not count_max or kept.forecast.search is None or not can_follow(kept, leader, leader + 1):
        return 0
    cdef UnitRequest request = kept.resources.request_like(leader.unit, leader.unit)
    if request.count > 1 or request.gpu_milli or has_topology(&request) or kept.jobs.state_P[leader.unit] != WAITING:
        return 0
    cdef Py_ssize_t count = 1
    while count < count_max and can_follow(kept, leader, &leader[count + 1]):
        count += 1
    return count


cdef inline bint can_follow(KeptReservations kept, const Reservation *leader, const Reservation *other) noexcept:
    if other.start_ns != leader.start_ns or other.shape != leader.shape or other.booking_count != leader.booking_count:
        return False
    if other.start_ns != UNBOOKED and other.round == kept.round:  # it has had its search in this round
        return False
    if other.booking_count and booking_at(kept, other, 0).row != booking_at(kept, leader, 0).row:
        return False
    if kept.forecast.quotas is not None and kept.jobs.job_P[other.unit] != kept.jobs.job_P[leader.unit]:
        return False
    return kept.jobs.state_P[other.unit] == WAITING and kept.jobs.estimate_ns_P[other.unit] == kept.jobs.estimate_ns_P[leader.unit]


cdef int move_followers(KeptReservations kept, Reservation *leader, Py_ssize_t count) except -1:
    """Give the result of a leader's search to as many of its ``count`` followers as have room."""
    cdef Reservation *follower = leader + 1
    cdef Py_ssize_t index
    cdef bint has_moved = leader.start_ns != follower.start_ns
    if has_moved and leader.booking_count:
        count = count_fitting(kept, leader, count)
    if has_moved and count:
        # The followers are equal, so two calls add all their new bookings to the timeline and remove all their old ones.
        kept.hold(leader, sign=count)
        kept.hold(follower, sign=-count)
    for index in range(count):
        copy_reservation(kept, leader, follower + index)
    return 0


cdef Py_ssize_t count_fitting(KeptReservations kept, const Reservation *leader, Py_ssize_t count) noexcept:
    """Return how many followers fit beside a leader that has moved."""
    cdef const Reservation *follower = leader + 1
    cdef int32_t row = booking_at(kept, leader, 0).row
    cdef int64_t length_ns = leader.length_ns
    # Followers that stay on their node already hold room there from their old start on, so only the time before that is checked.
    if follower.booking_count and booking_at(kept, follower, 0).row == row:
        length_ns = min(length_ns, follower.start_ns - leader.start_ns)
    cdef UnitRequest request = kept.resources.request_like(leader.unit, leader.unit)
    cdef Partition leader_node = request.partition[0]
    leader_node.rows = &row
    leader_node.row_count = 1
    request.partition = &leader_node
    request.count = count
    cdef const int64_t *room_NC = kept.timeline.room_during(&request, leader.start_ns, length_ns)
    return kept.resources.count_on_node(room_NC + row * kept.resources.width, &request)


cdef inline int copy_reservation(KeptReservations kept, const Reservation *leader, Reservation *follower) except -1:
    """Overwrite a follower with its leader's reservation. It keeps its unit, its position, and the memory of its bookings."""
    cdef size_t size_bytes = leader.booking_count * kept.timeline.booked.shape[1] * sizeof(int64_t)
    cdef Reservation copy = leader[0]
    copy.unit = follower.unit
    copy.position = follower.position
    copy.bookings = follower.bookings
    if size_bytes:
        if not follower.booking_count:
            copy.bookings = <int64_t *> reallocate(follower.bookings, size_bytes)
        memcpy(copy.bookings, leader.bookings, size_bytes)
    follower[0] = copy
    return 0
