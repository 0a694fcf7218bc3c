# The scheduler's attempts for gangs, whose Pods are bound together or not at all. The reference is scheduler/loop/scheduling_loop.py.
#
# A gang is one ``Unit`` in the queue. In a run with shared GPUs, several priorities or faults, each of its Pods also has a record, a
# *member*, which is what lives on a row (node). A gang that cannot preempt has one status for all its Pods. One that can has a status for
# each member, since each is nominated to its own row.


cdef int attempt_gang(Scheduler scheduler, Unit *gang) except -1 nogil:
    """Bind all Pods of a gang, or reject it with the reasons of the first that does not fit.

    The random numbers that broke the ties of its earlier Pods stay used even then, except behind a batch queue.
    """
    cdef Shape shape = gang.shape
    cdef RejectionCounts counts
    cdef ChoiceState saved
    cdef bint rewinds = scheduler.store.batch_queue is not None
    if rewinds:
        save_choices(scheduler.chooser, &saved)
    if scheduler.placer.place(&shape, gang.pod, gang.size, has_limits=False):
        return bind_gang(scheduler, gang)
    diagnose(scheduler.chooser, &shape, &counts)  # counts the rows by reason, while the earlier Pods still take their room
    scheduler.placer.undo(&shape, gang.pod)
    if rewinds:
        restore_choices(scheduler.chooser, &saved)
    scheduler.reject(gang, &counts, NO_ROW)


cdef int attempt_members(Scheduler scheduler, GangTrial trial, Unit *gang) except -1 nogil:
    """Bind a gang that may preempt, or reject it. If its members all fit by preemption, nominate each, and evict the victims."""
    cdef ChoiceState saved
    cdef bint rewinds = scheduler.store.batch_queue is not None
    if rewinds:
        save_choices(scheduler.chooser, &saved)
    trial.run(gang)
    if trial.fits_now():
        return bind_gang(scheduler, gang)
    trial.undo(gang)
    requeue_members(scheduler, trial, gang)
    report_members(scheduler, trial, gang, nominates=trial.is_complete)
    if not trial.is_complete:
        if rewinds:
            restore_choices(scheduler.chooser, &saved)
        scheduler.rejected_count += 1
        return 0
    scheduler.preempting_count += 1
    cdef Unit *member = gang.next_member
    while member != NULL:
        trial.list_victims(member)
        scheduler.preempt(member, member.trial_row)
        member = member.next_member


cdef int bind_gang(Scheduler scheduler, Unit *gang) except -1 nogil:
    """Bind a gang to the rows on which ``placer`` has counted its Pods."""
    cdef Py_ssize_t index
    cdef Placement placement
    cdef Unit *member = gang.next_member
    for index in range(gang.size):
        placement = scheduler.placer.next_placement()
        gang.row = placement.row
        if member == NULL:
            scheduler.store.write_node(gang, index, placement.row)
        else:
            scheduler.settle(member, placement)
            member = member.next_member
    scheduler.placed_count += gang.size
    scheduler.store.write_binding(gang)


cdef int requeue_members(Scheduler scheduler, GangTrial trial, Unit *gang) except -1 nogil:
    """Let a gang wait, after a member has not fitted. The reference is ``GangTrial.copies`` and ``Outcomes.reject_gang``."""
    cdef bint may_be_screened = not trial.is_complete and not has_nominated_member(gang)
    cdef bint is_one_entry = may_be_screened and last_role(scheduler.store.view, gang).pod == gang.pod
    gang.stand_in = gang.next_member if is_one_entry else trial.last_refused
    gang.reasons = trial.reasons
    gang.exclusion = trial.counts.exclusion
    gang.failure_count += 1
    if may_be_screened and gang.stand_in.seen.nominated_row == NO_ROW:
        scheduler.queue.wait_screened(gang, scheduler.instant.now_ns, lacks_gpu=trial.reasons >> scheduler.nodes.width & 1)
    else:
        scheduler.queue.wait(gang, scheduler.instant.now_ns)
    if not gang.is_in_cohort and not is_one_entry:
        scheduler.queue.count_further_entries(trial.refused_count - 1)


cdef int report_members(Scheduler scheduler, GangTrial trial, Unit *gang, bint nominates) except -1 nogil:
    """Write the failure of a gang's trial to each member. If no placement was found, the members lose their nominations."""
    cdef const RejectionCounts *counts = &trial.counts
    cdef Unit *member = gang.next_member
    while member != NULL:
        if not trial.is_complete:
            scheduler.nodes.drop_nomination(member)
        scheduler.store.write_failure(member, counts, reason_bits(counts), member.trial_row if nominates else NO_ROW)
        member = member.next_member


cdef void forget_gang(Scheduler scheduler, Unit *gang) noexcept nogil:
    """Take a gang off its rows. Without members, only the log has those, as node numbers, which sort the nodes by name."""
    cdef const int64_t *node_numbers = scheduler.store.log.entries(gang.number, NODE)
    cdef Py_ssize_t index
    cdef Unit *member = gang.next_member
    if member == NULL:
        for index in range(gang.size):
            scheduler.store.view.read_requests(&gang.shape, gang.pod + index)
            scheduler.nodes.count_pod(scheduler.plan.row_by_number[node_numbers[index]], &gang.shape, -1)
    while member != NULL:
        scheduler.nodes.forget(member)
        member = member.next_member


# ---- for a batch queue ---------------------------------------------------------------------------------------------------------------


cdef bint park_members_if_placeable(Scheduler scheduler, Unit *gang) except -1:
    """As ``Scheduler.park_if_placeable``."""
    if not try_members(scheduler, gang):
        return False
    if not scheduler.gang_trial.fits_now():
        scheduler.rejected_count += 1
        scheduler.forbidden_preemptors.add(gang.pod)
        report_members(scheduler, scheduler.gang_trial, gang, nominates=False)
    scheduler.parked_P[gang.pod] = gang
    return True


cdef bint fits_by_preemption(Scheduler scheduler, Py_ssize_t first_pod) except -1:
    """Return whether the scheduler would place a gang that has no Pods now, if need be by preemption."""
    cdef Unit *gang = scheduler.store.new_trial_gang(first_pod)
    cdef bint fits = try_members(scheduler, gang)
    scheduler.store.free_trial_gang(gang)
    return fits


cdef bint try_members(Scheduler scheduler, Unit *gang) except -1:
    """Return whether a trial finds a row for each member. It affects no later choice."""
    cdef ChoiceState saved
    save_choices(scheduler.chooser, &saved)
    scheduler.gang_trial.run(gang)
    scheduler.gang_trial.undo(gang)
    restore_choices(scheduler.chooser, &saved)
    return scheduler.gang_trial.is_complete
