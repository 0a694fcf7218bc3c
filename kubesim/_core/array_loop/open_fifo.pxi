# The shortcut for queue="fifo" (arrival_order.pxi) in an open run (open_run.pxi). Only the head of the queue can start.
#
# An ordinary replay stays in ``wait_for_room`` until the head fits. Here control returns to the caller after each exit, so that state is
# kept in ``is_head_blocked`` and ``head_row``. Array suffixes: K kinds of job, F fields, T templates, M masks, B blocks, C columns, N rows.
# A row is a node's index.


cdef bint suits_shortcut(OpenLoop run, const int64_t *job) noexcept:
    """Return whether a job ends, is not cancelled, and fits on an empty node, as the shortcut requires."""
    cdef Plan plan = run.loop.plan
    cdef Py_ssize_t resource, resource_count = run.loop.view.resource_count
    cdef int64_t template = run.kind_KF[job[<int> JOB_KIND], <int> KIND_TEMPLATE]
    cdef const TemplateInfo *info = <const TemplateInfo *> &plan.infos[plan.info_T[template], 0]
    cdef bint fits
    if job[<int> JOB_DURATION_NS] < 0 or job[<int> JOB_CANCEL_NS] != NEVER:
        return False
    # Start at the row on which the last job fitted, which usually ends the search there.
    for _ in range(plan.row_count):
        fits = has_row(&plan.allowed_MB[info.mask, 0], run.roomy_row)
        fits &= plan.allocatable_CN[resource_count, run.roomy_row] >= 1  # the last column counts Pods
        for resource in range(resource_count):
            fits &= run.request_of(job, 0, resource) <= plan.allocatable_CN[resource, run.roomy_row]
        if fits:
            return True
        run.roomy_row = (run.roomy_row + 1) % plan.row_count
    return False


cdef int end_pods_at_once(OpenLoop run) except -1:
    """Run the exits of this instant. A blocked head can fit only on the rows that they free."""
    cdef ArrayLoop loop = run.loop
    cdef Py_ssize_t row
    cdef Shape shape
    set_clock(loop, loop.instant, run.now_ns)
    while loop.kubelets.exit_ns == run.now_ns:
        row = end_at_once(loop)
        run.head_row = NO_ROW  # if an earlier exit made room for the head, it may now fit on two rows
        if run.is_head_blocked:
            loop.view.read_shape(&shape, loop.store.log.count)
            run.is_head_blocked = not loop.scheduler.nodes.fits(row, &shape)
            if not run.is_head_blocked and loop.plan.sample_size > 1:  # ``wait_for_room`` explains this condition
                run.head_row = row


cdef inline int start_pods_at_once(OpenLoop run) except -1:
    """Finish the current instant: take its arrivals, and start waiting jobs until the head is blocked."""
    cdef ArrayLoop loop = run.loop
    set_clock(loop, loop.instant, run.now_ns)
    while loop.feed.arrival_ns == run.now_ns:
        loop.feed.take_arrival(loop)
    if run.head_row != NO_ROW:
        start_at_once(loop, loop.instant, loop.store.log.count, run.head_row)
        run.head_row = NO_ROW
    cdef bint has_waiting_jobs = loop.store.log.count < loop.arrived_count  # the log has one attempt for each job that has started
    cdef bint is_exit_due = loop.kubelets.exit_ns == run.now_ns  # a Pod that takes no time exits in the instant of its start
    if not run.is_head_blocked and (has_waiting_jobs or is_exit_due):
        run.run_loop(holds_decision=False)
        run.is_head_blocked = loop.store.log.count < loop.arrived_count
