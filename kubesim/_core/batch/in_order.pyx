"""The strategy of a batch queue (like Slurm's or Kueue's) that goes through the waiting jobs in order, and starts each one that may start.

A *decision* is one pass over the queue: the caller calls ``begin``, and then ``next_start`` until it returns FINISHED. A *unit* is a set of
Pods that must start together: a gang, or one Pod of a job of independent Pods. It is identified by the index of its first Pod.

A unit that does not fit is *blocked*, and a blocking queue stops there. With backfilling, the first blocked unit (EASY backfilling) or
every blocked unit (conservative backfilling) gets a *reservation*, a future start time on certain nodes. A later unit starts only if it
delays no reservation. Reservations are computed lazily, once a later unit fits in the free resources. If owners may borrow each other's
quota, the queue is traversed twice: first for the jobs within their owner's quota, and then for the others.

Usually, resource amounts show whether a unit fits. The Pods of a gang may differ, so there are two bounds: ``least`` counts all of them as
the smallest Pod, and ``most`` as the largest. Where that is not enough, a *trial* (a dry run of the scheduler) decides. A *verdict* says
where a unit may start: NOWHERE, ANYWHERE, or WITHIN_LIMITS, which is with at most ``resources.limit_N`` of its Pods on each node.

ENDLESS is a time that never comes. Array suffixes give the dimensions: J jobs, P Pods, O quota owners, N nodes (rows), C resource columns.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.jobs cimport ENDLESS, WAITING
from kubesim._core.batch.order cimport Order, JobFilter
from kubesim._core.batch.node_resources cimport ANYWHERE, NOWHERE, WITHIN_LIMITS, UnitRequest, NodeResources
from kubesim._core.batch.strategy cimport FINISHED, TRIAL_ALWAYS, Strategy
from kubesim._core.batch.timeline cimport Timeline

import numpy as np


@cython.final
cdef class InOrderStrategy(Strategy):
    """Starts jobs in queue order. ``timeline`` is None without backfilling. ``preempts_J`` marks the jobs that may preempt others."""

    def __init__(
        self, NodeResources resources, Order order, trials, needs_trial_J, bint blocking, Timeline timeline, bint reserves_for_all,
        preempts_J,
    ):
        Strategy.__init__(self, resources, order, trials, needs_trial_J, blocking and timeline is None)
        self.job_filter = order.job_filter
        self.quota = order.job_filter.quota
        self.timeline = timeline
        self.reserves_for_all = reserves_for_all
        self.preempts_J = preempts_J.view(np.uint8)
        self.blocked = []
        self.blocked_J = np.zeros(len(preempts_J), np.int64)

    cdef int begin(self, int64_t now_ns) except -1:
        self.order.begin(now_ns)
        if self.timeline is not None:
            self.timeline.clear(now_ns)
        return self.start_over(-1)

    cdef int start_over(self, Py_ssize_t chosen) except -1:
        """Return to the front of the queue; nothing may have started yet. Unless ``chosen`` is -1, that job is tried first."""
        self.order.rewind()
        self.resources.generation += 1  # numbers the passes; incrementing it clears ``blocked_J`` and the cached failures to fit
        self.job_filter.reset(not self.blocking, False)
        self.job, self.pod = chosen, 0
        self.first_blocked = -1
        self.is_over = False
        self.is_stale = True
        self.is_chosen_only = chosen >= 0
        self.blocked.clear()
        self.reserved_count = 0
        self.head_ns = ENDLESS
        return 0

    cdef Py_ssize_t next_start(self) except -3:
        """Return the next unit to start, or FINISHED. The caller must have placed the previous unit by now."""
        cdef Py_ssize_t unit
        while not self.is_over:
            if self.job < 0:
                self.job, self.pod = next_job(self), 0
                self.is_over = self.job < 0
                continue
            unit = self.jobs.next_queued(self.job, self.pod)
            if unit < 0:  # the job has no more queued units
                self.job = -1
                self.is_over = self.is_chosen_only
                continue
            if may_start(self, unit):
                self.pod = unit + self.jobs.unit_size(self.job)
                self.is_stale = True  # the free resources are about to change, so ``set_bounds`` must run again
                return unit
            if self.is_chosen_only and self.pod:  # some Pods of the chosen job have started, which ends the decision
                break
            self.is_chosen_only = False
            self.pod = unit + self.jobs.unit_size(self.job)
            mark_blocked(self, unit)
        return FINISHED


cdef Py_ssize_t next_job(InOrderStrategy strategy) except -2:
    """Return the next job that its quota admits and that may fit or needs a reservation, or -1."""
    cdef Py_ssize_t job
    while True:
        job = take_job(strategy)
        if job < 0:
            if strategy.quota is None or not strategy.quota.borrowing or strategy.job_filter.may_borrow:
                return -1
            strategy.job_filter.reset(not strategy.blocking, True)  # traverse the queue again, now with borrowing
            strategy.order.rewind()
            strategy.is_stale = True
        elif strategy.quota is not None and not strategy.quota.admits(job, strategy.job_filter.may_borrow):
            # In a blocking queue, a job that exceeds its quota blocks the other jobs of its owner.
            strategy.job_filter.skipped_O[strategy.quota.owner_J[job]] = strategy.job_filter.generation
        elif strategy.blocked_J[job] != strategy.resources.generation:  # it has not been blocked in this decision
            return job


cdef Py_ssize_t take_job(InOrderStrategy strategy) except -2:
    """Take the next job from the order, or return -1. Once a unit is blocked, jobs that cannot fit are filtered out."""
    if strategy.first_blocked >= 0 and strategy.is_stale:
        set_bounds(strategy)
        if strategy.reserves_for_all and not strategy.order.has_any():
            return -1
        strategy.job_filter.checks_resources = not strategy.reserves_for_all
    return strategy.order.take()


cdef void set_bounds(InOrderStrategy strategy) noexcept:
    """Give the job filter the free resources: what is free now, and what stays free even when the first reservation begins.

    A job that ends before that reservation must fit in the former, and a longer job in the latter.
    """
    cdef int64_t first_ns = ENDLESS if strategy.timeline is None else strategy.timeline.first_ns
    cdef JobFilter job_filter = strategy.job_filter
    cdef Py_ssize_t row
    job_filter.free_now.clear()
    job_filter.free_beyond.clear()
    for row in range(strategy.resources.row_count):
        job_filter.free_now.add(&strategy.resources.free_NC[row, 0])
        if first_ns != ENDLESS:
            job_filter.free_beyond.add(strategy.timeline.lowest(row, first_ns + 1))
    job_filter.until_reservation_ns = ENDLESS if first_ns == ENDLESS else first_ns - strategy.timeline.now_ns
    job_filter.checks_resources = True
    strategy.is_stale = False


cdef int mark_blocked(InOrderStrategy strategy, Py_ssize_t unit) except -1:
    """Record that a unit cannot start now."""
    strategy.blocked_J[strategy.job] = strategy.resources.generation
    if strategy.timeline is not None and (strategy.reserves_for_all or strategy.first_blocked < 0):
        strategy.blocked.append(unit)
    if strategy.first_blocked < 0:
        strategy.first_blocked = unit
    if not strategy.reserves_for_all:
        strategy.job = -1  # skip the job's other units, which are at least as large
    strategy.is_over = strategy.blocking
    return 0


cdef bint may_start(InOrderStrategy strategy, Py_ssize_t unit) except -1:
    """Return whether a unit of the current job may start now, and set ``is_limited`` if it must avoid some nodes."""
    cdef NodeResources resources = strategy.resources
    cdef UnitRequest least = resources.lower_request(unit)
    cdef int verdict = ANYWHERE
    strategy.is_limited = False
    if strategy.jobs.state_P[unit] != WAITING or resources.was_refused(strategy.job):
        return False
    if resources.count(resources.free_NC, &least) < least.count:
        resources.refuse(strategy.job, 0)  # cache that no job with these requests fits in this pass, however short it is
        return may_preempt(strategy, &least)
    if strategy.blocked:
        verdict = fits_around(strategy, unit, &least)
    if (verdict == ANYWHERE and strategy.needs_trial(unit)) or (verdict == WITHIN_LIMITS and strategy.needs_trial_J[strategy.job]):
        verdict = confirm_by_trial(strategy, unit, verdict)
    strategy.is_limited = verdict == WITHIN_LIMITS
    return verdict != NOWHERE or may_preempt(strategy, &least)


cdef bint may_preempt(InOrderStrategy strategy, const UnitRequest *request) except -1:
    """Return whether the current job may start by preempting Pods of lower priority, which requires that no unit is blocked before it.

    If so, this decision ends; the end of the victims triggers the next one.
    """
    cdef int64_t priority = strategy.jobs.priority_J[strategy.job]
    if strategy.first_blocked >= 0 or not strategy.preempts_J[strategy.job] or not strategy.trials.has_pods_below(priority):
        return False
    strategy.is_over = strategy.resources.fits_after_preemption(request, priority)
    return strategy.is_over


cdef int fits_around(InOrderStrategy strategy, Py_ssize_t unit, const UnitRequest *least) except -1:
    """Return the verdict on where a unit can run without delaying a reservation.

    Blocked units that have no reservation yet get one here, one at a time, for as long as this unit still fits.
    """
    cdef UnitRequest most = strategy.resources.request_like(unit, unit)
    cdef int64_t estimate_ns = strategy.jobs.estimate_ns_J[strategy.job]
    cdef int verdict = strategy.timeline.fits_around(least, &most, estimate_ns) if strategy.reserved_count else ANYWHERE
    while verdict != NOWHERE and strategy.reserved_count < len(strategy.blocked):
        reserve(strategy, strategy.blocked[strategy.reserved_count])
        strategy.reserved_count += 1
        strategy.is_stale = True
        verdict = strategy.timeline.fits_around(least, &most, estimate_ns)
    if verdict == NOWHERE:
        strategy.resources.refuse(strategy.job, estimate_ns)
    return verdict


cdef int reserve(InOrderStrategy strategy, Py_ssize_t unit) except -1:
    """Make a reservation for a blocked unit, unless it will never fit. Only the first blocked unit may use a trial for this."""
    cdef Py_ssize_t pod, job = strategy.jobs.job_P[unit]
    cdef Timeline timeline = strategy.timeline
    cdef bint always_needs_trial = strategy.needs_trial_J[job] == TRIAL_ALWAYS
    cdef int64_t length_ns = strategy.jobs.estimate_ns_J[job]
    cdef UnitRequest request = strategy.resources.upper_request(unit)
    cdef UnitRequest least = strategy.resources.lower_request(unit)
    cdef bint may_use_trial = strategy.needs_trial_J[job] and unit == strategy.first_blocked
    cdef int64_t lower_bound_ns = timeline.earliest(&least, length_ns) if may_use_trial else 0
    cdef int64_t start_ns = timeline.earliest(&request, length_ns)
    # For a gang of unequal Pods, a trial adds nothing if the upper and the lower bound of its request give the same start.
    cdef bint bounds_agree = start_ns == lower_bound_ns and not always_needs_trial and request.amounts != least.amounts
    if not may_use_trial or lower_bound_ns == ENDLESS or bounds_agree:
        return 0 if start_ns == ENDLESS else timeline.reserve(&request, start_ns, length_ns)
    # Let a trial find the start time and each Pod's node, and reserve exactly those.
    start_ns, rows = strategy.trials.earliest(unit, lower_bound_ns, timeline.ends())
    strategy.head_ns = start_ns if always_needs_trial else ENDLESS
    for pod, row in enumerate(rows, unit):
        request = strategy.resources.request_like(unit, pod)
        timeline.book(row, &request, 1, start_ns, length_ns)
    return 0


cdef int confirm_by_trial(InOrderStrategy strategy, Py_ssize_t unit, int verdict) except -1:
    """Confirm a verdict with a trial. A unit that outlasts the first reservation is confined to the nodes that the trial used."""
    if strategy.head_ns == ENDLESS or strategy.timeline.now_ns + strategy.jobs.estimate_ns_J[strategy.job] <= strategy.head_ns:
        return verdict if strategy.trials.fits(unit, strategy.resources.limit_N if verdict == WITHIN_LIMITS else None) else NOWHERE
    ended_pods = [pod for end_ns, pod in strategy.timeline.ends() if end_ns <= strategy.head_ns]
    return WITHIN_LIMITS if strategy.trials.fits_beside(unit, strategy.resources.limit_N, strategy.first_blocked, ended_pods) else NOWHERE
