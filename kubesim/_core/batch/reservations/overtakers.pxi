# Keep a backfilled unit from causing a preemption that delays a reservation. conservative.pyx explains the terms.
#
# A waiting unit may have been overtaken: Pods of lower priority have started while it waited. For example, A has room now, but waits
# because B is reserved before A would end. C, of lower priority, backfills in that room. If A evicted C, it would delay B.
# A unit is a gang, or one Pod of any other job.

cdef bint would_wait_anyway(KeptReservations kept, Py_ssize_t unit, const int64_t[::1] since_ns_P) except -1:
    """Return whether only Pods that have overtaken a unit take its room, and it would wait for a reservation without them."""
    cdef Timeline timeline = kept.timeline
    cdef Py_ssize_t pod
    cdef list ends = [(pod, timeline.end_ns_P[pod]) for pod in overtakers_of(kept, unit, since_ns_P)]
    if not ends:
        return False
    for pod, _ in ends:
        timeline.move_end(pod, timeline.now_ns)
    cdef bint waits = has_room_unreserved(kept, unit) and not leaves_reservations(kept, unit)
    for pod, end_ns in ends:
        timeline.move_end(pod, end_ns)
    return waits


cdef list overtakers_of(KeptReservations kept, Py_ssize_t unit, const int64_t[::1] since_ns_P):
    cdef Py_ssize_t pod
    cdef int64_t priority = kept.jobs.priority_J[kept.jobs.job_P[unit]]
    cdef list pods = []
    for pod in kept.resources.placed[: kept.resources.placed_count]:
        if kept.jobs.priority_J[kept.jobs.job_P[pod]] < priority and since_ns_P[unit_of(kept.jobs, pod)] >= since_ns_P[unit]:
            pods.append(pod)
    return pods


cdef int hold_outranked(KeptReservations kept, Py_ssize_t unit, int64_t sign) except -1:
    """Do ``hold`` for the reservations that a unit need not respect: its own, and those of lower priority."""
    cdef Py_ssize_t position
    cdef int64_t priority = kept.jobs.priority_J[kept.jobs.job_P[unit]]
    for position in range(kept.count):
        if kept.items[position].unit == unit or kept.priority_at(position) < priority:
            kept.hold(&kept.items[position], sign)
    return 0


cdef bint has_room_unreserved(KeptReservations kept, Py_ssize_t unit) except -1:
    """Return whether a unit would have room now if nothing were reserved."""
    kept.hold_from(0, sign=-1)
    cdef bint has_room = has_room_for(kept, unit, length_ns=1)
    kept.hold_from(0, sign=1)
    return has_room


cdef bint leaves_reservations(KeptReservations kept, Py_ssize_t unit) except -1:
    """Return whether a unit could start now without delaying another of at least its priority."""
    hold_outranked(kept, unit, sign=-1)
    cdef bint leaves_them = has_room_for(kept, unit, length_of(kept.forecast, unit)) and kept.forecast.leaves_quota(unit)
    hold_outranked(kept, unit, sign=1)
    return leaves_them


cdef bint has_room_for(KeptReservations kept, Py_ssize_t unit, int64_t length_ns) except -1:
    """Return whether the timeline has a unit's amounts for ``length_ns`` from now."""
    cdef UnitRequest lower = kept.resources.minimum_request(unit)
    # The timeline counts the ends of this instant only from the next nanosecond on.
    cdef const int64_t *room_NC = kept.timeline.room_during(&lower, kept.timeline.now_ns + 1, max(length_ns - 1, 1))
    return holds(kept.resources, room_NC, unit, &lower)
