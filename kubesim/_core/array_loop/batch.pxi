# The array loop's calls to a batch queue or a quota gate (_core/batch/), which holds arriving jobs back and decides when each starts.
#
# The queue needs the GIL. A quota gate has set its callbacks on ``player``, the running ``ArrayLoop``, and a batch queue is called as
# ``store.batch_queue``. Both keep their timers in ``player.kernel``, the simulation's event queue. Each of them makes or requests a
# decision, so they all run after the arrivals and ends of the same time. Only faults have other events there (faults.pxi).

# The loop estimates its work, to know when to check for signals (instant.pxi). One event of the queue counts as this many operations.
cdef enum:
    QUEUE_OPERATIONS_MIN = 1024
    QUEUE_OPERATIONS_MAX = 8192


cdef inline int64_t next_decision_ns(JobFeed player) noexcept nogil:
    """Return the time of the queue's next event, or NO_TIME."""
    # ``heap[0]`` is the earliest event. The loop counts time from the start of the trace, which is ``origin_ns`` on the kernel's clock.
    return player.kernel.heap[0].time_ns - player.origin_ns if player.kernel.heap_count else NO_TIME


cdef inline bint is_batch_queue_idle(JobFeed player) noexcept nogil:
    """Return whether the queue has only background events, such as the time slices of jobs that never end."""
    return player.kernel.pending_count == player.kernel.background_count


cdef inline bint is_gate_due(JobFeed player, Instant instant) noexcept nogil:
    return next_decision_ns(player) <= instant.now_ns and player.kernel.heap[0].priority <= PRIORITY_GATE


cdef inline bint is_step_due(Store store) noexcept nogil:
    return store.batch_queue is not None and store.batch_queue.is_step_due


cdef int run_batch_queue(JobFeed player, Store store, Instant instant) except -1 with gil:
    """Run one timer of the queue, or else the step that is due. It may call a user's function, and visit every unfinished job."""
    cdef Py_ssize_t unfinished_count = player.arrived_count - player.ended_count
    instant.count_operations(min(QUEUE_OPERATIONS_MIN + unfinished_count, QUEUE_OPERATIONS_MAX))
    PyErr_CheckSignals()
    if next_decision_ns(player) <= instant.now_ns:
        player.kernel.dispatch(player.kernel.now_ns, event_max=1, until_idle=False)
    else:
        store.batch_queue.step()


cdef int call_gate(JobFeed player, Store store, Py_ssize_t job) except -1 with gil:
    """Hand an arriving job to the queue, instead of creating its Pods."""
    if store.batch_queue is None:
        player.gate(job)
    else:
        store.batch_queue.on_job_arrival(job)


cdef int call_on_pod_ends(JobFeed player, Store store, const Unit *unit) except -1:
    cdef Py_ssize_t pod
    for pod in range(unit.pod, unit.pod + unit.size):
        if store.batch_queue is not None:
            store.batch_queue.on_pod_end(pod, unit.end_state)
        for callback in player.on_end:
            callback(pod, unit.end_state)


cdef inline int call_on_job_end(JobFeed player, Store store, Py_ssize_t job) except -1:
    if store.batch_queue is not None:
        store.batch_queue.on_job_end(job)
    for callback in player.on_job_end:
        callback(job)


cdef int call_on_end(JobFeed player, Store store, const Unit *unit, const Unit *last, bint ends_job) except -1 with gil:
    """Tell the queue that the ``last`` Pods of a unit (a gang or one Pod) have ended. Then report the job's end, or requeue the unit.

    ``ends_job`` says that they were the job's last unfinished Pods. A unit that was preempted or suspended goes back to the queue. If that
    has set no ``requeue``, the caller has already arranged to create the unit again.
    """
    call_on_pod_ends(player, store, last)
    if ends_job:
        call_on_job_end(player, store, unit.job)
    elif is_interrupted(unit) and player.requeue is not None and not (player.abandoned and unit.job in player.abandoned):
        player.requeue(unit.pod)
