# Cancel the jobs whose ``cancel_after`` has passed. The reference is ``TraceFeed.cancel`` in _core/replay/feed.pyx.
#
# A cancelled unit ends like any other, so the watch reports its end to the scheduler. If the unit had
# no node yet, the scheduler then removes it from its queue. Array suffixes: J jobs, P Pods. A unit is a gang, or one Pod of any other job.


@cython.final
cdef class CancelTimers:
    """The times at which jobs that have arrived are cancelled."""

    cdef Heap timers          # of ``Exit``, whose ``serial`` is the job. A finished job's timer is dropped when it reaches the top
    cdef int64_t *after_ns_J  # the job's ``cancel_after``, or NEVER
    cdef uint8_t *is_over_J   # whether it has ended or is cancelled

    def __cinit__(self, TraceView view, Memory memory):
        cdef Py_ssize_t job
        cdef Column given_ns_J
        self.after_ns_J = <int64_t *> memory.zeroed(view.job_count * sizeof(int64_t))
        self.is_over_J = <uint8_t *> memory.zeroed(view.job_count)
        if view.trace.cancel_after_ns_J is not None:  # otherwise jobs are submitted during the run, and open_run.pxi writes each value
            given_ns_J = view.column(view.trace.cancel_after_ns_J)
            for job in range(view.job_count):
                self.after_ns_J[job] = value_at(given_ns_J, job)

    def __dealloc__(self):
        PyMem_RawFree(self.timers.buffer)

    cdef int64_t first_ns(self) noexcept nogil:
        """Return the time of the next cancellation, or NO_TIME. Jobs that are over must not keep the replay from being idle."""
        cdef Exit outdated
        while self.timers.count and self.is_over_J[(<Exit *> self.timers.buffer).serial]:
            pop(&self.timers, &outdated)
        return (<Exit *> self.timers.buffer).time_ns if self.timers.count else NO_TIME


cdef int cancel_due_jobs(ArrayLoop loop) except -1 with gil:
    """Cancel the jobs whose timers are due. This runs after the exits of an instant, and before all its other events."""
    cdef Exit due
    while loop.feed.cancel_ns <= loop.instant.now_ns:
        due = (<Exit *> loop.feed.cancel_timers.timers.buffer)[0]
        loop.feed.mark_over(due.serial)
        cancel_job(loop, due.serial)
    if loop.watch.in_transit_count:  # as in ``DirectPodStore.send_early``
        loop.watch.in_transit_count = loop.watch.writes.count


cdef int cancel_job(ArrayLoop loop, Py_ssize_t job) except -1:
    """End the units of a job that have not exited. The job ends once the feed has received the end of each unit that exists."""
    cdef Py_ssize_t pod, first_pod = loop.view.first_pod(job)
    cdef Py_ssize_t size = loop.view.job_size(job)
    cdef Py_ssize_t existing_count = 0
    cdef Py_ssize_t finished_count = 0 if loop.feed.finished_pods_J == NULL else loop.feed.finished_pods_J[job]
    cdef Unit *unit
    for pod in range(first_pod, first_pod + size // loop.view.unit_size(job)):
        unit = loop.store.unit_P[pod]
        if unit == NULL:
            continue
        existing_count += unit.size
        if unit.state_to_report in (COMPLETED, TIMED_OUT):
            finished_count += unit.size
        else:
            unit.holder_count = 2  # the watch and the feed both need the record, and the watch may be done with it first
            loop.kubelets.halt(unit)
            loop.store.end(unit, CANCELLED)
    if finished_count == size:  # the job completes in this instant anyway
        return 0
    if loop.kubelets.tracker is not None:
        for pod in range(first_pod, first_pod + size):
            loop.progress.stop(pod)
            loop.progress.end(pod)
    if not existing_count:
        return loop.feed.end_without_pods(loop, job)
    loop.cancelled[job] = loop.instant.now_ns
    if loop.feed.finished_pods_J != NULL:
        loop.feed.finished_pods_J[job] = size - existing_count


cdef int forget_pending(Scheduler scheduler, Unit *unit) except -1 with gil:
    """Remove a unit that has ended without a node. The reference is ``SchedulingLoop.on_pending_pod_removed``."""
    cdef bint was_nominated = False
    cdef Unit *pod = unit
    if scheduler.parked_P != NULL:
        scheduler.parked_P[unit.pod] = NULL
    scheduler.queue.remove(unit)
    while pod != NULL:
        was_nominated |= pod.seen.nominated_row != NO_ROW
        scheduler.nodes.drop_nomination(pod)
        pod = pod.next_member
    scheduler.store.free_last_status(unit)
    if was_nominated and scheduler.queue.on_more_room(level_of(unit), scheduler.instant.now_ns):
        scheduler.wake()
