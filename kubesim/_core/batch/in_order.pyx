"""The strategy of a batch queue (like Slurm's or Kueue's) that goes through the waiting jobs in order, and starts each one that may start.

Jobs start in *units*: a whole gang (Pods that must start together), or one Pod of any other job. A unit is identified by the index of its
first Pod. In each *decision* (pass over the queue), the caller calls ``begin``, and then ``next_start`` until it returns FINISHED.

What happens after a unit that does not fit (a *blocked* unit) depends on the queue:

- A blocking queue stops there, and a non-blocking queue skips the unit.
- With backfilling, the first blocked unit (EASY) or every blocked unit (conservative) gets a *reservation*: a future start time on certain
  nodes. A later unit starts only if it delays no reservation. For example, with 2 CPUs free and the whole node reserved in an hour, a job
  of 2 CPUs may start if it takes 30 minutes, but not if it takes two hours.

Resource amounts usually show whether a unit fits. Where they do not, a *trial* (a dry run of the scheduler) decides. If job owners may
borrow each other's quota, the queue is traversed twice: first for the jobs within their owner's quota, and then for the others.

ENDLESS is the time "never". Array suffixes give the dimensions: J jobs, P Pods, O quota owners, N nodes (rows), C resource columns.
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
    """Starts jobs in queue order.

    Args:
        resources: The free resources of the nodes, and the requests of the jobs.
        order: Yields the waiting jobs in queue order. Its ``job_filter`` skips those that certainly cannot start.
        trials: Runs the trials.
        needs_trial_J: When each job needs a trial: TRIAL_NEVER, TRIAL_ALWAYS, or TRIAL_IF_TIGHT for a gang of unequal Pods, which needs one
            only if it would not fit with every Pod as large as its largest.
        blocking: Whether a decision ends at the first blocked unit. It is ignored with backfilling.
        timeline: The reservations, and each node's expected free resources over time. None without backfilling.
        reserves_for_all: Whether backfilling is conservative rather than EASY.
        preempts_J: Whether each job may preempt others.
    """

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
        return self.start_over(-1)  # no job is chosen

    cdef int start_over(self, Py_ssize_t chosen) except -1:
        """Return to the front of the queue. Call this only before any unit has started in the current decision.

        ``chosen`` is a job that the user picked while the replay was paused, or -1. It is tried first, and if it starts, the decision ends.
        """
        self.order.rewind()
        self.resources.pass_number += 1  # this invalidates ``blocked_J`` and the cache of requests that did not fit
        self.job_filter.reset(checks_quota=not self.blocking, may_borrow=False)
        self.job, self.pod = chosen, 0
        self.first_blocked = -1  # the first unit that is blocked in this decision; none so far
        self.is_over = False
        self.filter_is_stale = True
        self.is_chosen_only = chosen >= 0
        self.blocked.clear()
        self.reserved_count = 0
        self.trial_reservation_ns = ENDLESS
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
                self.filter_is_stale = True  # the free resources are about to change, so ``update_filter`` must run again
                return unit
            if self.is_chosen_only and self.pod:  # some Pods of the chosen job have started, which ends the decision
                break
            self.is_chosen_only = False
            self.pod = unit + self.jobs.unit_size(self.job)
            mark_blocked(self, unit)
        return FINISHED


cdef Py_ssize_t next_job(InOrderStrategy strategy) except -2:
    """Return the next job that its quota admits and that may fit or needs a reservation, or -1."""
    cdef Py_ssize_t job, owner
    while True:
        job = take_job(strategy)
        if job < 0:
            if strategy.quota is None or not strategy.quota.borrowing or strategy.job_filter.may_borrow:
                return -1
            strategy.job_filter.reset(checks_quota=not strategy.blocking, may_borrow=True)  # traverse the queue again, now with borrowing
            strategy.order.rewind()
            strategy.filter_is_stale = True
        elif strategy.quota is not None and not strategy.quota.admits(job, strategy.job_filter.may_borrow):
            # In a blocking queue, a job that exceeds its quota blocks the other jobs of its owner.
            owner = strategy.quota.owner_J[job]
            strategy.job_filter.skipped_O[owner] = strategy.job_filter.generation  # skip them until the filter is reset
        elif strategy.blocked_J[job] != strategy.resources.pass_number:  # it has not been blocked in this decision
            return job


cdef Py_ssize_t take_job(InOrderStrategy strategy) except -2:
    """Take the next job from the order, or return -1. Once a unit is blocked, jobs that cannot fit are filtered out."""
    if strategy.first_blocked >= 0 and strategy.filter_is_stale:
        update_filter(strategy)
        # Conservative backfilling must also visit the jobs that do not fit, to reserve for them, but only while some job may still fit.
        if strategy.reserves_for_all and not strategy.order.has_any():
            return -1
        strategy.job_filter.checks_resources = not strategy.reserves_for_all
    return strategy.order.take()


cdef void update_filter(InOrderStrategy strategy) noexcept:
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
            job_filter.free_beyond.add(strategy.timeline.min_free_until(row, first_ns + 1))
    job_filter.until_reservation_ns = ENDLESS if first_ns == ENDLESS else first_ns - strategy.timeline.now_ns
    job_filter.checks_resources = True
    strategy.filter_is_stale = False


cdef int mark_blocked(InOrderStrategy strategy, Py_ssize_t unit) except -1:
    """Record that a unit cannot start now."""
    strategy.blocked_J[strategy.job] = strategy.resources.pass_number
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
    cdef UnitRequest lower = resources.minimum_request(unit)  # a lower bound: each of its Pods counts as the smallest
    strategy.is_limited = False
    if strategy.jobs.state_P[unit] != WAITING or resources.is_known_not_to_fit(strategy.job):
        return False

    # 1. Do all its Pods fit in what is free now?
    if resources.count(resources.free_NC, &lower) < lower.count:
        resources.record_no_fit(strategy.job, 0)  # no job with these requests fits in this pass, however short it is
        return may_preempt(strategy, &lower)

    # 2. Where can it run without delaying a reservation? WITHIN_LIMITS means with at most ``resources.limit_N`` Pods on each node.
    cdef int verdict = ANYWHERE
    if strategy.blocked:
        verdict = fits_around(strategy, unit, &lower)

    # 3. If resource amounts are not conclusive, does the scheduler agree?
    if verdict == ANYWHERE and strategy.needs_trial(unit):
        verdict = confirm_by_trial(strategy, unit, verdict)
    elif verdict == WITHIN_LIMITS and strategy.needs_trial_J[strategy.job]:
        verdict = confirm_by_trial(strategy, unit, verdict)
    strategy.is_limited = verdict == WITHIN_LIMITS
    return verdict != NOWHERE or may_preempt(strategy, &lower)


cdef bint may_preempt(InOrderStrategy strategy, const UnitRequest *request) except -1:
    """Return whether the current job may start by preempting Pods of lower priority, which requires that no unit is blocked before it.

    If so, this decision ends; the end of the victims triggers the next one.
    """
    cdef int64_t priority = strategy.jobs.priority_J[strategy.job]
    if strategy.first_blocked >= 0 or not strategy.preempts_J[strategy.job] or not strategy.trials.has_pods_below(priority):
        return False
    strategy.is_over = strategy.resources.fits_after_preemption(request, priority)
    return strategy.is_over


cdef int fits_around(InOrderStrategy strategy, Py_ssize_t unit, const UnitRequest *lower) except -1:
    """Return where a unit can run without delaying a reservation: NOWHERE, ANYWHERE or WITHIN_LIMITS.

    Reservations are computed lazily. Blocked units that have none yet get one here, one at a time, for as long as this unit still fits.
    """
    cdef UnitRequest upper = strategy.resources.request_like(unit, unit)  # an upper bound: each Pod counts as the first and largest
    cdef int64_t estimate_ns = strategy.jobs.estimate_ns_J[strategy.job]
    cdef int verdict = strategy.timeline.fits_around(lower, &upper, estimate_ns) if strategy.reserved_count else ANYWHERE
    while verdict != NOWHERE and strategy.reserved_count < len(strategy.blocked):
        reserve(strategy, strategy.blocked[strategy.reserved_count])
        strategy.reserved_count += 1
        strategy.filter_is_stale = True
        verdict = strategy.timeline.fits_around(lower, &upper, estimate_ns)
    if verdict == NOWHERE:
        strategy.resources.record_no_fit(strategy.job, estimate_ns)
    return verdict


cdef int reserve(InOrderStrategy strategy, Py_ssize_t unit) except -1:
    """Make a reservation for a blocked unit, unless it will never fit. Only the first blocked unit may use a trial for this."""
    cdef Py_ssize_t job = strategy.jobs.job_P[unit]
    cdef Timeline timeline = strategy.timeline
    cdef int64_t length_ns = strategy.jobs.estimate_ns_J[job]
    cdef UnitRequest upper = strategy.resources.upper_request(unit)
    cdef UnitRequest lower = strategy.resources.minimum_request(unit)
    cdef bint may_use_trial = strategy.needs_trial_J[job] and unit == strategy.first_blocked
    cdef int64_t lower_bound_ns = timeline.earliest(&lower, length_ns) if may_use_trial else 0
    cdef int64_t start_ns = timeline.earliest(&upper, length_ns)
    # For a gang of unequal Pods, a trial adds nothing if the upper and the lower bound of its request give the same start.
    cdef bint only_sizes_differ = strategy.needs_trial_J[job] != TRIAL_ALWAYS and upper.amounts != lower.amounts
    cdef bint bounds_agree = only_sizes_differ and start_ns == lower_bound_ns
    if may_use_trial and lower_bound_ns != ENDLESS and not bounds_agree:
        return reserve_by_trial(strategy, unit, lower_bound_ns)
    if start_ns != ENDLESS:
        timeline.reserve(&upper, start_ns, length_ns)
    return 0


cdef int reserve_by_trial(InOrderStrategy strategy, Py_ssize_t unit, int64_t lower_bound_ns) except -1:
    """Let a trial find a unit's start time and the node of each of its Pods, and reserve exactly those."""
    cdef Py_ssize_t pod, job = strategy.jobs.job_P[unit]
    cdef int64_t start_ns, length_ns = strategy.jobs.estimate_ns_J[job]
    cdef UnitRequest request
    start_ns, rows = strategy.trials.earliest(unit, lower_bound_ns, strategy.timeline.ends())
    strategy.trial_reservation_ns = start_ns if strategy.needs_trial_J[job] == TRIAL_ALWAYS else ENDLESS
    for pod, row in enumerate(rows, unit):
        request = strategy.resources.request_like(unit, pod)
        strategy.timeline.book(row, &request, 1, start_ns, length_ns)  # reserves for one Pod
    return 0


cdef int confirm_by_trial(InOrderStrategy strategy, Py_ssize_t unit, int verdict) except -1:
    """Test with a trial whether a unit that fits by its resource amounts can start. Return the corrected verdict."""
    cdef int64_t reserved_ns = strategy.trial_reservation_ns  # the first reservation's start, if only a trial shows where that unit fits
    limit_N = strategy.resources.limit_N
    if reserved_ns == ENDLESS or strategy.timeline.now_ns + strategy.jobs.estimate_ns_J[strategy.job] <= reserved_ns:
        fits = strategy.trials.fits(unit, limit_N if verdict == WITHIN_LIMITS else None)
        return verdict if fits else NOWHERE
    # The unit would still be running at that time, so the trial must place both units. It sets ``limit_N`` to the nodes that it used.
    ended_pods = [pod for end_ns, pod in strategy.timeline.ends() if end_ns <= reserved_ns]
    both_fit = strategy.trials.fits_without_delaying(unit, limit_N, strategy.first_blocked, ended_pods)
    return WITHIN_LIMITS if both_fit else NOWHERE
