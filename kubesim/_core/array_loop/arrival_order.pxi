# A shortcut for ``queue="fifo"``: start single Pods of one priority in the order of their arrival. The reference is the real batch queue
# (_core/batch/in_order.pyx), which the general loop always uses.
#
# The queue is then a range of the trace: the jobs that have arrived and have no attempt yet. Only the head of the queue can start. A Pod is
# created only once it fits, and the watch has no latency, so it needs neither events nor the scheduling queue.
# ``ArrayLoop.keep_arrival_order`` lists the conditions.
#
# For example, two nodes of 8 cores are full, and the head needs 4 cores:
#
#     10 s   A Pod of 2 cores exits on row 0. The head does not fit there, and row 1 has not changed, so no row is scored.
#     12 s   A Pod of 4 cores exits on row 1. That is the only row on which the head can fit, so it starts there, again without scores.
#
# If another Pod had exited on row 0 at 12 s too, both rows might fit. That exit would run first, and the scheduler would then choose.
# A row is a node's index.


cdef bint can_start_all(TraceView view, Chooser chooser) except -1:
    """Return whether each job ends, and fits on an empty node. Otherwise the head may wait for ever, which only the real queue handles."""
    cdef Py_ssize_t job
    cdef Py_ssize_t row = 0  # where the last job has fitted, which spares most searches
    cdef Shape shape
    for job in range(view.job_count):
        if value_at(view.duration_ns_J, job) < 0:
            return False
        view.read_shape(&shape, job)
        if chooser.nodes.fits(row, &shape):
            continue
        if not chooser.filter(&shape, is_scored=False):
            return False
        row = chooser.nodes.kernels.nth_row(chooser.rows_B, 0)
    return True


cdef int run_in_arrival_order(ArrayLoop loop, Instant instant) except -1 nogil:
    """Run until the loop is stopped, or it is time to check for signals. As in any batch queue, an instant's exits precede its starts."""
    cdef Py_ssize_t head, row
    cdef Shape shape
    while not instant.is_stopped and instant.work_left > 0:
        head = loop.store.log.count  # each earlier job has one attempt
        if head == loop.arrived_count or loop.kubelets.exit_ns <= instant.now_ns:
            run_arrival_or_exit(loop, instant)
            continue
        loop.view.read_shape(&shape, head)
        instant.count_operations(OPERATIONS_PER_WORK_UNIT + loop.scheduler.nodes.block_count)
        row = loop.scheduler.chooser.choose(&shape)
        if row == NO_ROW:
            row = wait_for_room(loop, instant, &shape)
        if row != NO_ROW:
            start_at_once(loop, instant, head, row)


cdef inline Py_ssize_t wait_for_room(ArrayLoop loop, Instant instant, const Shape *shape) except -2 nogil:
    """Run on while a Pod fits nowhere. Return its row if that needs no scores, and NO_ROW if the caller must look again."""
    cdef Py_ssize_t row
    while True:
        row = run_arrival_or_exit(loop, instant)
        if row != NO_ROW and loop.scheduler.nodes.fits(row, shape):
            break
        if instant.is_stopped or instant.work_left <= 0:
            return NO_ROW
    # The Pod now fits on this row, and on no other. But another exit of this instant may free a better one.
    if loop.kubelets.exit_ns <= instant.now_ns:
        loop.shortcuts.fifo_overlaps_exit += 1
        return NO_ROW
    # Skipping the scheduler's choice must leave the chooser as that choice would. One row needs no random number. A search for a sample
    # of several rows would go once round all rows, and end where it began. But without score plugins, the sample is one row: that search
    # would stop at this row, and the next would begin after it. So it must run.
    if loop.plan.sample_size == 1:
        return NO_ROW
    loop.shortcuts.fifo_only_row += 1
    return row


cdef Py_ssize_t run_arrival_or_exit(ArrayLoop loop, Instant instant) except -2 nogil:
    """Move the clock to the next of these events, and run it; or stop. Return the row that an exit has freed, or else NO_ROW."""
    cdef int64_t time_ns = min(loop.kubelets.exit_ns, loop.feed.arrival_ns)
    instant.work_left -= WORK_PER_SHORTCUT
    if time_ns > loop.horizon_ns:
        instant.is_stopped = True
        return NO_ROW
    set_clock(loop, instant, time_ns)
    if time_ns == loop.kubelets.exit_ns:
        return end_at_once(loop)
    loop.feed.take_arrival(loop)
    return NO_ROW


cdef inline int start_at_once(ArrayLoop loop, Instant instant, Py_ssize_t job, Py_ssize_t row) except -1 nogil:
    """Create the Pod of a job, bind it to a row, and start it."""
    cdef Unit *pod = loop.store.record_creation(job, instant.now_ns)
    loop.scheduler.placed_count += 1
    loop.scheduler.assume(pod, row)
    loop.store.record_binding(pod)
    loop.store.free_last_status(pod)
    loop.kubelets.start_work(pod)
    if loop.kubelets.exit_ns > instant.now_ns:  # a Pod that takes no time is never ready
        loop.store.record_running(pod)


cdef inline Py_ssize_t end_at_once(ArrayLoop loop) except -1 nogil:
    """End the Pod whose timer is due, and return its row."""
    cdef Unit *pod = loop.kubelets.take_exit()
    cdef Py_ssize_t row = pod.row
    loop.store.record_end(pod, pod.exit_state)
    loop.store.clear_shown_rows(pod)
    loop.feed.on_end(loop, pod, pod)
    loop.scheduler.nodes.forget(pod)
    loop.store.free_unit(pod)
    return row
