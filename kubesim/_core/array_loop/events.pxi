# Run the events, and hand each to the part of the loop that it concerns. Only this file and its two shortcuts see the whole ``ArrayLoop``.
#
# An *instant* is one value of the virtual clock. Within an instant, an event runs only when none of an earlier kind is due. The order is
# that of all other replays (_core/replay/steps.pxd):
#
# 1. Pods exit, and then jobs are cancelled.
# 2. The events in ``instant.events``, in the order in which they were scheduled: jobs arrive, the watch sends or delivers writes, the
#    scheduler wakes, or the feed of jobs is notified that a unit has ended.
# 3. The kubelets write the statuses of the Pods that have started or exited.
# 4. A quota gate admits jobs, and then preempted Pods are created again.
# 5. The scheduling queue retries the Pods that have been unschedulable for too long, as upstream's periodic flush does.
# 6. A batch queue decides.
#
# ``Store`` stands in for the apiserver, and ``Watch`` delays its writes on their way to the scheduler and the kubelets. A batch queue sits
# in front of the scheduler, and decides when each job starts. NO_TIME is the largest int64, and means never.
# A unit is a gang, or one Pod of any other job.


cdef int run_events(ArrayLoop loop, Instant instant) except -1 nogil:
    """Run until the loop is stopped, or it is time to check for signals.

    ``work_left`` counts down to that check. The caller handles signals such as Ctrl-C, resets the count, and calls again.
    """
    if loop.scheduler.batch_left:  # the last check for signals has interrupted the scheduler
        loop.scheduler.continue_batch()
    while not instant.is_stopped and instant.work_left > 0:
        instant.work_left -= 1
        if loop.kubelets.exit_ns <= instant.now_ns:
            loop.kubelets.exit_next()
        elif is_fault_event_next(loop, instant):
            run_fault_event(loop)
        elif instant.events.count:
            run_next_event(loop, instant)
        elif loop.kubelets.reports.count:
            loop.kubelets.write_reports()
        elif loop.feed.resubmission_ns() <= instant.now_ns and not is_gate_due(loop, instant):
            loop.feed.resubmit_next()
        elif loop.scheduler.queue.flush_ns() <= instant.now_ns and not is_gate_due(loop, instant):
            loop.scheduler.run_batch()
        elif next_decision_ns(loop) <= instant.now_ns or is_step_due(loop.store):
            if instant.holds_decision:
                instant.is_stopped = True
            elif loop.kubelets.faults is not None and next_decision_ns(loop) <= instant.now_ns:
                run_fault_event(loop)
            else:
                run_batch_queue(loop, loop.store, instant)
        elif not (loop.has_isolated_events and run_isolated_events(loop, instant)):
            advance_clock(loop, instant)


cdef inline int run_next_event(ArrayLoop loop, Instant instant) except -1 nogil:
    """Run the oldest event of ``instant.events``."""
    cdef Event event
    take(&instant.events, &event)
    if event.action == SEND:
        loop.watch.send()
    elif event.action == DELIVER:
        deliver(loop.watch, loop.store, loop.scheduler, loop.kubelets)
    elif event.action == WAKE:
        loop.scheduler.on_wake()
    elif event.action == ARRIVE:
        loop.feed.admit_arrivals(loop)
    elif event.action == CANCEL:
        cancel_due_jobs(loop)
    else:  # NOTIFY
        require(event.unit.number != FREED, "the feed is told of a unit that is freed")
        loop.store.clear_shown_rows(event.unit)  # updates the array in which Python code reads each Pod's node
        if event.unit.gang == NULL:
            loop.kubelets.on_end(event.unit)
            loop.feed.on_end(loop, event.unit, event.unit)
            if event.unit.end_state == CANCELLED:
                loop.store.free_unit(event.unit)
            return 0
        if not event.unit.gang.notified_count:  # a gang stops with the first of its Pods that ends
            loop.kubelets.on_end(event.unit.gang)
        loop.feed.on_member_end(loop, event.unit)


cdef inline int deliver(Watch watch, Store store, Scheduler scheduler, Kubelets kubelets) except -1 nogil:
    """Show the writes in transit to the scheduler and the kubelets."""
    cdef Write write
    while watch.in_transit_count:
        write = watch.receive()
        if write.change == CREATED:
            scheduler.on_created(write.unit)
        elif write.change == STATUS_UPDATED:
            scheduler.on_status(write.unit)
        elif write.change == BOUND:
            store.free_last_status(write.unit)
            if kubelets.faults is not None:
                kubelets.faults.on_binding(write.unit)
            elif not has_ended(write.unit):  # it may have ended while its binding was in transit
                kubelets.start(write.unit)
        elif write.change == STARTED:
            scheduler.on_started(write.unit)
        elif write.change == ENDED:  # which is the last write to a unit
            scheduler.on_ended(write.unit)
            if kubelets.faults is not None:
                kubelets.faults.show_to_controllers(write.unit)
            store.free_unit(write.unit)


cdef inline int64_t next_instant_ns(ArrayLoop loop) noexcept nogil:
    """Return the time of the next event, or NO_TIME if the replay is idle. A flush is a background event, and does not count."""
    cdef int64_t time_ns = min(loop.feed.arrival_ns, loop.feed.resubmission_ns(), loop.watch.delivery_ns, loop.kubelets.exit_ns)
    time_ns = min(time_ns, loop.feed.cancel_ns)
    if time_ns == NO_TIME and is_batch_queue_idle(loop):
        return NO_TIME
    return min(time_ns, next_decision_ns(loop))


cdef inline int advance_clock(ArrayLoop loop, Instant instant) except -1 nogil:
    """Go to the next instant, and schedule its first events; or stop."""
    require(loop.watch.in_transit_count == loop.watch.writes.count, "time passes before a write is sent")
    cdef int64_t time_ns = next_instant_ns(loop)
    if time_ns == NO_TIME:
        if loop.stops_when_done and not instant.is_open:
            instant.is_stopped = True
            return 0
        time_ns = next_decision_ns(loop)  # in a run of a given length, background events still run
    time_ns = min(time_ns, loop.scheduler.queue.flush_ns())
    if time_ns > loop.horizon_ns:  # the time up to which the caller has asked to run
        instant.is_stopped = True
        return 0
    require(time_ns >= instant.now_ns, "the clock goes back")
    set_clock(loop, instant, time_ns)
    if loop.feed.cancel_ns == time_ns:
        append[Event](&instant.events, Event(CANCEL, NULL, 0))
    # An arrival and a delivery may run in either order, because the new Pods miss that delivery anyway. Only faults can tell.
    cdef bint is_arrival_first = loop.feed.arrival_sequence < loop.watch.delivery_sequence
    if loop.feed.arrival_ns == time_ns and is_arrival_first:
        append[Event](&instant.events, Event(ARRIVE, NULL, loop.feed.arrival_sequence))
    if loop.watch.arrives_at(time_ns):
        # In most instants, the delivery is the only event. It then need not be scheduled.
        if min(loop.feed.arrival_ns, loop.kubelets.exit_ns, next_decision_ns(loop)) > time_ns and not instant.events.count:
            return deliver(loop.watch, loop.store, loop.scheduler, loop.kubelets)
        append[Event](&instant.events, Event(DELIVER, NULL, loop.watch.delivery_sequence))
    if loop.feed.arrival_ns == time_ns and not is_arrival_first:
        append[Event](&instant.events, Event(ARRIVE, NULL, loop.feed.arrival_sequence))


cdef inline void set_clock(JobFeed player, Instant instant, int64_t time_ns) noexcept nogil:
    """Also set the clock that Python code reads: that of ``kernel``, the event queue, where the trace starts at ``origin_ns``."""
    instant.now_ns = time_ns
    player.kernel.now_ns = player.origin_ns + time_ns
