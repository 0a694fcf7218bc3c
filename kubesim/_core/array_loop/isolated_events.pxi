# A shortcut past the list of events. An arrival, a start and an exit each make one write, which the watch delivers after its latency.
# If the event is isolated, so that nothing else happens until that delivery, all that follows from it can be plain calls in a fixed order:
#
#     5 s       A job arrives.               At 5.001 s, the scheduler tries it.
#     5.002 s   Its binding is delivered.    At 5.003 s, the scheduler sees it run.
#     65.002 s  It exits.                    At 65.003 s, the scheduler frees its room.
#
# Each call leaves the state that events.pxi would, so either file can continue from there. The general loop has no such shortcut.
# A unit is a gang, or one Pod of any other job.


cdef bint run_isolated_events(ArrayLoop loop, Instant instant) except -1 nogil:
    """Run the isolated events that come next, while nothing is due now. Return False if the caller must advance the clock itself."""
    while run_isolated_event(loop, instant):
        instant.work_left -= WORK_PER_SHORTCUT
        if instant.events.count or loop.kubelets.reports.count or instant.is_stopped or instant.work_left <= 0:
            return True
    return False


cdef inline bint run_isolated_event(ArrayLoop loop, Instant instant) except -1 nogil:
    """Run the next event unless another is known to come before its delivery. Return whether it has run."""
    cdef int64_t arrival_ns = loop.feed.arrival_ns
    cdef int64_t exit_ns = loop.kubelets.exit_ns
    if loop.watch.writes.count:
        if not loop.watch.has_only_binding() or not is_isolated(loop, loop.watch.delivery_ns, min(arrival_ns, exit_ns)):
            return False
        start_isolated(loop, instant)
    elif exit_ns < arrival_ns:
        # A run stops at the end of its last job, before the watch delivers that.
        if loop.ended_count + 1 == loop.view.job_count or not is_isolated(loop, exit_ns, arrival_ns):
            return False
        exit_isolated(loop, instant)
    else:
        if arrival_ns == NO_TIME or not loop.view.is_one_unit(loop.arrived_count):
            return False
        if not is_isolated(loop, arrival_ns, min(exit_ns, loop.view.arrival_ns(loop.arrived_count + 1))):
            return False
        arrive_isolated(loop, instant)
    return True


cdef inline bint is_isolated(ArrayLoop loop, int64_t time_ns, int64_t other_ns) noexcept nogil:
    """Return whether a write at ``time_ns`` is delivered before ``other_ns``, before the next retry, and before the run ends."""
    if other_ns - time_ns <= loop.watch.latency_ns:
        loop.shortcuts.overlaps_event += 1
    elif min(loop.feed.resubmission_ns(), loop.scheduler.queue.flush_ns()) - time_ns <= loop.watch.latency_ns:
        loop.shortcuts.overlaps_retry += 1
    elif loop.horizon_ns - time_ns <= loop.watch.latency_ns:
        loop.shortcuts.overlaps_horizon += 1
    else:
        return True
    return False


cdef inline int arrive_isolated(ArrayLoop loop, Instant instant) except -1 nogil:
    """Create the unit of the next job, and let the scheduler try it."""
    set_clock(loop, instant, loop.feed.arrival_ns)
    cdef Py_ssize_t job = loop.feed.take_arrival(loop)
    cdef Unit *unit = loop.store.record_creation(loop.view.first_pod(job), instant.now_ns)
    set_clock(loop, instant, instant.now_ns + loop.watch.latency_ns)
    require(not loop.scheduler.queue.active.count and not loop.scheduler.queue.backoff.count, "a new unit overtakes one that is ready")
    loop.scheduler.try_unit(unit)
    loop.shortcuts.isolated_arrival += 1


cdef inline int start_isolated(ArrayLoop loop, Instant instant) except -1 nogil:
    """Deliver the binding that is in transit, and start its unit."""
    set_clock(loop, instant, loop.watch.delivery_ns)
    loop.watch.delivery_ns = NO_TIME
    cdef Unit *unit = loop.watch.receive().unit
    loop.store.free_last_status(unit)
    loop.kubelets.start_work(unit)
    if is_exit_near(loop, instant):
        loop.shortcuts.overlaps_own_exit += 1
        return loop.kubelets.report(unit, RUNNING)
    loop.store.record_running(unit)
    set_clock(loop, instant, instant.now_ns + loop.watch.latency_ns)
    loop.scheduler.on_started(unit)
    loop.shortcuts.isolated_start += 1


cdef inline int exit_isolated(ArrayLoop loop, Instant instant) except -1 nogil:
    """End the unit whose timer is the first, and free its room."""
    set_clock(loop, instant, loop.kubelets.exit_ns)
    cdef Unit *unit = loop.kubelets.take_exit()
    if is_exit_near(loop, instant):
        loop.shortcuts.overlaps_other_exit += 1
        return loop.kubelets.report(unit, unit.exit_state)
    loop.store.record_end(unit, unit.exit_state)
    loop.store.clear_shown_rows(unit)
    loop.feed.on_end(loop, unit, unit)
    set_clock(loop, instant, instant.now_ns + loop.watch.latency_ns)
    loop.scheduler.on_ended(unit)
    loop.store.free_unit(unit)
    loop.shortcuts.isolated_exit += 1


cdef inline bint is_exit_near(ArrayLoop loop, Instant instant) noexcept nogil:
    """Return whether a unit exits before a write of this instant is delivered. That shows only once a timer is set or taken."""
    return loop.kubelets.exit_ns - instant.now_ns <= loop.watch.latency_ns
