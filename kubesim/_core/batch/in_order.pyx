"""The strategy of a batch queue (like Slurm's or Kueue's) that goes through the waiting jobs in order, and starts each one that may start.

A *unit* is what starts at once: a gang, or one Pod of any other job. A *decision* is one pass over the queue, in which the dispatcher calls
``next_action`` again and again. A *trial* is a dry run of the scheduler. The array suffixes are J jobs, P Pods and N nodes.

After a unit that does not fit (a *blocked* unit), a blocking queue stops, and a non-blocking queue goes on. With backfilling, the blocked
unit gets a reservation, which later units must not delay.

A *verdict* says where a unit may start now: NOWHERE, ANYWHERE, or WITHIN_LIMITS, which caps its Pods on each node at ``limit_N``. It comes
from the free amounts first, then from the reservations, and last from a trial if the unit needs one. A gang of unequal Pods that fails
there may still fit ON_ROWS, with a node for each Pod. A *misfit* is a job whose requests are already known not to fit. A ``lower`` request
treats all Pods of a unit as its smallest.

The ``phase`` of a decision is normally SCANNING, and then OVER. In a stepped replay the user may *choose* the job that starts. The phase is
then TRYING_CHOICE, and IN_CHOICE once a unit of that job has started. Such a decision starts no other job, and ends with REPEAT, so that
the user can choose again. If the chosen job cannot start at all, it counts as blocked.
"""

cimport cython
from cpython.mem cimport PyMem_Free

from kubesim._core.batch.bit_set cimport next_member
from kubesim._core.batch.jobs cimport WAITING, size_of
from kubesim._core.batch.memory cimport zeroed
from kubesim._core.batch.node_resources cimport ANYWHERE, NOWHERE, ON_ROWS, WITHIN_LIMITS, UnitRequest, is_unequal
from kubesim._core.batch.order cimport Order
from kubesim._core.batch.quota cimport NO_CLAIM
from kubesim._core.batch.strategy cimport (
    FINISH, REPEAT, START, START_ON_ROWS, START_WITHIN_LIMITS, TRIAL_ALWAYS, Action, FitTest, is_misfit,
)
from kubesim._core.replay.buffers cimport memory_of
from kubesim._core.replay.position cimport ENDLESS

import numpy as np


@cython.final
cdef class InOrderStrategy(Strategy):
    """Starts jobs in queue order.

    Args:
        fit: Tells whether a unit fits.
        order: The waiting jobs. Its filter has the quota, if there is one.
        read_shapes: Returns each job's *shape*, a number that is equal for jobs that fit in the same places.
        blocking: Whether a decision ends at the first blocked unit. It is ignored with backfilling.
        reservations: None without backfilling.
        preempts_J: Whether each job may preempt others.
    """

    def __init__(self, FitTest fit, Order order, read_shapes, bint blocking, Reservations reservations, preempts_J):
        Strategy.__init__(self, fit, order)
        self.reservations = reservations
        self.blocking = blocking and reservations is None
        self.scan = QueueScan(order, self.blocking, yields_misfits=reserves_for_all(self))
        self.read_shapes = read_shapes
        # A blocking queue stops at the first job that does not fit, so it need not know which others are like it.
        self.misfits = Misfits(np.zeros(len(preempts_J), np.int64) if self.blocking else read_shapes())
        self.quota = order.job_filter.quota
        self.preempts_J = preempts_J.view(np.uint8)
        self.has_trials = np.count_nonzero(fit.needs_trial_J) > 0
        self.has_preemption = np.count_nonzero(preempts_J) > 0
        self.limits = self.limit_N

    def __dealloc__(self):
        PyMem_Free(self.shape_test_S)

    cdef int unit_changed(self, Py_ssize_t unit) except -1:
        """Update the job's estimated run time, its charge to the quota, and whether it is in the order."""
        cdef Py_ssize_t job = self.jobs.job_P[unit]
        self.order.job_filter.shorten(job, self.jobs.estimate_ns_P[unit])
        if self.quota is not None:
            update_quota(self, job)
        return self.order.update(job, self.jobs.queued_J[job] > 0)

    cdef int pod_added(self, Py_ssize_t pod, int64_t now_ns) except -1:
        if self.reservations is not None:
            self.reservations.add_pod(pod, now_ns)
        return 0

    cdef int pod_leaving(self, Py_ssize_t pod) except -1:
        if self.reservations is not None:
            self.reservations.timeline.remove_pod(pod)
        return 0

    cdef int begin(self, int64_t now_ns) except -1:
        self.order.begin(now_ns)
        return go_to_front(self, now_ns)

    cdef int rank_again(self, int64_t now_ns) except -1:
        """Rank the jobs within a decision. If the order is the same, go on with the same reservations."""
        if is_rescan_harmless(self, now_ns):  # then the two orders need not be compared, which is dear
            return self.begin(now_ns)
        return go_to_front(self, now_ns) if self.order.rank_again(now_ns) else 0

    cdef int choose(self, Py_ssize_t job) except -1:
        """After ``begin``, make the decision start only this job. With -1, it goes through the queue from the front."""
        if job >= self.jobs.started_ns_J.shape[0]:
            raise IndexError(f"there is no job {job}")
        self.phase = SCANNING if job < 0 else TRYING_CHOICE
        self.job = job
        self.next_pod = 0
        return self.scan.restart()

    cdef bint can_start(self, Py_ssize_t job) except -1:
        """Return whether a job's quota admits it, and its first queued unit fits now."""
        return can_start_now(self, job)

    cdef bint can_start_any(self, bint counts_preemption) except -1:
        """Return whether any job of the last ranking could start if it came first. The scan of a ranked queue keeps its place."""
        cdef Py_ssize_t job = -1
        cdef bint tries_preemption = counts_preemption and self.has_preemption
        # A user's plugin sees the order of the trials. Without those any order will do, and the queued jobs are the quickest to list.
        if self.has_trials or self.order.has_joined:
            return can_start_in_order(self, tries_preemption)
        while (job := next_member(&self.jobs.queued_jobs, job + 1)) >= 0:
            if can_start_now(self, job) or (tries_preemption and can_preempt(self, job)):
                return True
        return False

    cdef Action next_action(self) except *:
        cdef Py_ssize_t unit
        cdef int verdict
        if self.reservations is not None:
            self.reservations.follow_speeds()  # the last start may have changed some
        while (unit := next_unit(self)) >= 0:
            verdict = where_to_start(self, unit)
            if self.has_trials and is_reservation_wasted(self):  # the next blocked unit must get it
                go_to_front(self, now_ns=self.jobs.progress.kernel.now_ns - self.reservations.origin_ns)
                continue
            if verdict != NOWHERE:
                if self.phase == TRYING_CHOICE:
                    self.phase = IN_CHOICE
                return start(self, unit, verdict)
            if self.phase == IN_CHOICE:
                break
            block(self, unit)
        return Action(REPEAT if self.phase == IN_CHOICE else FINISH, self.first_blocked)


cdef inline Action start(InOrderStrategy self, Py_ssize_t unit, int verdict) except *:
    """Return the action that starts a unit where its verdict allows."""
    self.scan.note_less_free()
    if self.quota is not None and self.reservations is not None:
        grant_claims(self)
    if verdict == ON_ROWS:
        return Action(START_ON_ROWS, unit)
    return Action(START if verdict == ANYWHERE else START_WITHIN_LIMITS, unit)


cdef int grant_claims(InOrderStrategy self) except -1:
    """Let the jobs that are about to be overtaken keep their reservations, even if their quota is taken in the meantime."""
    cdef Py_ssize_t job
    for job in self.reservations.promised:
        self.quota.grant_claim(job)
        self.order.update(job, is_member=True)  # the order has the job's demand, which now counts as 0
    self.reservations.promised.clear()
    return 0


cdef int update_quota(InOrderStrategy self, Py_ssize_t job) except -1:
    """Charge a job for as long as it has a Pod, and end its claim once it no longer waits."""
    cdef bint is_charged = self.jobs.active_J[job] > 0
    self.quota.set_charged(job, is_charged)
    if not self.jobs.queued_J[job]:
        self.quota.claim_J[job] = NO_CLAIM
    if self.reservations is not None and not is_charged:
        self.reservations.quotas.expect_release(job, -1)
    return 0


cdef inline int go_to_front(InOrderStrategy self, int64_t now_ns) except -1:
    """Forget the blocked units and their reservations, and scan the queue from its front."""
    if self.limits.shape[0] != self.resources.row_count:
        self.limits = self.limit_N = np.zeros(self.resources.row_count, np.int64)
    if self.reservations is not None:
        self.reservations.clear(now_ns)
    self.misfits.clear()
    self.first_blocked = -1
    self.scanned_ns = now_ns
    return self.choose(-1)


cdef inline bint is_rescan_harmless(InOrderStrategy self, int64_t now_ns) noexcept:
    """Return whether, in an unchanged order, a scan from the front would do just what the present scan will do."""
    if self.quota is not None or now_ns != self.scanned_ns:
        return False
    if self.first_blocked < 0:  # the present scan has passed over no job
        return True
    # A blocked job stays blocked while less and less is free, unless more than amounts decide. A reservation could move to other nodes.
    return self.reservations is None and not self.has_trials and not self.has_preemption


cdef int create_shape_tests(InOrderStrategy self) except -1:
    self.shape_J = self.read_shapes()
    self.shape_test_S = <ShapeTest *> zeroed(self.shape_J.shape[0] * sizeof(ShapeTest))
    return 0


cdef inline bint shape_fits(InOrderStrategy self, Py_ssize_t job) except -1:
    """Return whether the first unit of a job that needs no trial fits now. Each shape is tested once, until the nodes change."""
    if self.shape_test_S == NULL:
        create_shape_tests(self)
    cdef ShapeTest *test = &self.shape_test_S[self.shape_J[job]]
    cdef int64_t version = self.resources.layout_version + self.resources.partitions.version  # both only grow
    if test.version != version:
        test[0] = ShapeTest(version, self.fit.fits_now(self.jobs.first_pod_J[job]))
    return test.fits


cdef inline bint can_start_now(InOrderStrategy self, Py_ssize_t job) except -1:
    """See ``InOrderStrategy.can_start``."""
    cdef Py_ssize_t unit = self.jobs.first_pod_J[job]
    if self.jobs.state_P[unit] == WAITING and not self.fit.needs_trial_J[job]:
        return shape_fits(self, job) and is_admitted(self, job, unit)
    unit = self.jobs.next_queued(job, start=0)
    return is_admitted(self, job, unit) and self.fit.can_place(unit)


cdef bint can_start_in_order(InOrderStrategy self, bint tries_preemption) except -1:
    """Do the work of ``can_start_any`` from the front of the queue."""
    members = self.order.members_Q()
    cdef Py_ssize_t count = len(members)
    cdef int64_t job
    for job in (<const int64_t *> memory_of(members, count * sizeof(int64_t)))[:count]:
        if can_start_now(self, job) or (tries_preemption and can_preempt(self, job)):
            return True
    return False


cdef bint can_preempt(InOrderStrategy self, Py_ssize_t job) except -1:
    """Return whether a job could start by preemption, if it were the first in the order."""
    if not self.preempts_J[job]:
        return False
    cdef Py_ssize_t unit = self.jobs.next_queued(job, start=0)
    cdef UnitRequest lower = self.resources.minimum_request(unit)
    return is_admitted(self, job, unit) and has_victims(self, unit, &lower)


cdef inline bint is_admitted(InOrderStrategy self, Py_ssize_t job, Py_ssize_t unit) except -1:
    """Return whether a unit has yet to be released, and its job's quota allows that."""
    if self.quota is not None and not self.quota.admits(job, self.quota.borrowing):
        return False
    return self.jobs.state_P[unit] == WAITING


cdef inline bint reserves_for_all(InOrderStrategy self) noexcept:
    return self.reservations is not None and self.reservations.is_conservative


cdef Py_ssize_t next_unit(InOrderStrategy self) except -2:
    """Advance to the next queued unit and return it, or return -1 at the end of the decision."""
    cdef Py_ssize_t unit
    while self.phase != OVER:
        unit = self.jobs.next_queued(self.job, self.next_pod) if self.job >= 0 else -1
        if unit >= 0:
            self.next_pod = unit + size_of(self.jobs, unit)
            return unit
        if self.phase == IN_CHOICE:
            break
        self.job = self.scan.next_job()
        self.next_pod = 0
        self.phase = OVER if self.job < 0 else SCANNING
    return -1


cdef int block(InOrderStrategy self, Py_ssize_t unit) except -1:
    """Record that a unit of the current job cannot start now."""
    self.scan.note_blocked(self.job)
    if self.quota is not None and has_lost_quota(self):
        self.job = -1
        return 0
    # From here on the scan may leave out misfits. With backfilling it must first have found a unit that gets a reservation.
    if self.reservations is None or self.reservations.add(unit):
        self.scan.skip_misfits()
    else:
        self.scan.skip_kept_out()
    if self.first_blocked < 0:
        self.first_blocked = unit
    if not reserves_for_all(self):
        self.job = -1  # skip the job's other units, since they start in order
    self.phase = OVER if self.blocking else SCANNING
    return 0


cdef bint is_reservation_wasted(InOrderStrategy self) except -1:
    """Return whether booking the first reservation has shown that the filters refuse its unit on every node."""
    cdef Reservations reservations = self.reservations
    if reservations is None or not reservations.booked_count or reservations.trial_start_ns != ENDLESS:
        return False
    cdef Py_ssize_t unit = reservations.units[0]
    return self.fit.needs_trial_J[self.jobs.job_P[unit]] == TRIAL_ALWAYS and self.fit.trials.is_refused(unit)


cdef bint has_lost_quota(InOrderStrategy self) except -1:
    """Return whether the current job has a claim on a quota that jobs without an end have taken. It then blocks nothing."""
    if not self.quota.claim_J[self.job]:
        return False
    return self.reservations.quotas.earliest(self.job, self.reservations.timeline.now_ns, length_ns=1) == ENDLESS


cdef int where_to_start(InOrderStrategy self, Py_ssize_t unit) except -1:
    """Return where a unit of the current job may start now: NOWHERE, ANYWHERE, WITHIN_LIMITS of ``limit_N``, or ON_ROWS."""
    # A queued unit that is not WAITING already has Pods, which the scheduler has not bound. It counts as blocked.
    # So does one that has only a claim on its quota.
    if not is_admitted(self, self.job, unit) or is_misfit(self.misfits, self.job, self.jobs.estimate_ns_P[unit]):
        return NOWHERE
    cdef UnitRequest lower = self.resources.minimum_request(unit)
    cdef int verdict = NOWHERE
    if not self.resources.fits_free(unit, &lower):
        self.misfits.add(self.job, run_time_ns=0)  # it does not fit for any length of time
    else:
        verdict = ANYWHERE if self.reservations is None else around_reservations(self, unit, &lower)
        verdict = confirm_by_trial(self, unit, verdict)
        if verdict == NOWHERE and is_unequal(self.resources, unit, &lower):
            verdict = on_packed_rows(self, unit, &lower)
    if verdict == NOWHERE and may_preempt(self, unit, &lower):
        self.phase = OVER  # the next decision follows when the preempted Pods have ended
        return ANYWHERE
    return verdict


cdef int around_reservations(InOrderStrategy self, Py_ssize_t unit, const UnitRequest *lower) except -1:
    """Return the verdict of the reservations on a unit that fits now."""
    cdef Py_ssize_t booked_before = self.reservations.booked_count
    cdef int verdict = self.reservations.fits_around(unit, lower, &self.limits[0])
    if self.reservations.booked_count > booked_before:
        self.scan.note_less_free()
    if verdict == NOWHERE:
        self.misfits.add(self.job, self.jobs.estimate_ns_P[unit])
    elif self.quota is not None and not self.reservations.leaves_quota(unit):  # no misfit: an equal job of another owner may start
        return NOWHERE
    return verdict


cdef int on_packed_rows(InOrderStrategy self, Py_ssize_t unit, const UnitRequest *lower) except -1:
    """Return ON_ROWS and set ``rows`` if a gang of unequal Pods can start on nodes that the queue chooses. Otherwise return NOWHERE."""
    cdef Reservations reservations = self.reservations
    if reservations is None:
        self.rows = self.fit.packed_rows(unit)
        return ON_ROWS if self.rows else NOWHERE
    self.rows = reservations.pack_around(unit, lower)
    self.scan.note_less_free()  # that may have booked reservations
    if not self.rows or not reservations.leaves_quota(unit):
        return NOWHERE
    if reservations.needs_joint_trial(unit):
        return ON_ROWS if reservations.passes_joint_trial(unit, self.rows) else NOWHERE
    if self.fit.needs_trial_J[self.job] == TRIAL_ALWAYS and not self.fit.trials.fits(unit, self.rows):
        return NOWHERE
    return ON_ROWS


cdef int confirm_by_trial(InOrderStrategy self, Py_ssize_t unit, int verdict) except -1:
    """Return the verdict that amounts gave, corrected by a trial if they are not conclusive."""
    if verdict == NOWHERE or not self.fit.needs_trial_J[self.job]:
        return verdict
    # ``needs_trial_J`` says whether a job may ever need a trial, and ``needs_trial`` whether it does with what is free now. The latter
    # ignores ``limit_N``, so it can settle only a verdict of ANYWHERE.
    if verdict == ANYWHERE and not self.fit.needs_trial(unit):
        return verdict
    # A joint trial also checks that the first blocked unit can still start on time. That holds only for the nodes that the trial has used,
    # so it limits the unit to those.
    if self.reservations is not None and self.reservations.needs_joint_trial(unit):
        return WITHIN_LIMITS if self.reservations.passes_joint_trial(unit, self.limit_N) else NOWHERE
    limit_N = self.limit_N if verdict == WITHIN_LIMITS else None
    return verdict if self.fit.trials.fits(unit, limit_N) else NOWHERE


cdef bint may_preempt(InOrderStrategy self, Py_ssize_t unit, const UnitRequest *lower) except -1:
    """Return whether the current job may start by preempting Pods of lower priority, which requires that no unit is blocked before it."""
    return self.first_blocked < 0 and self.preempts_J[self.job] and has_victims(self, unit, lower)


cdef bint has_victims(InOrderStrategy self, Py_ssize_t unit, const UnitRequest *lower) except -1:
    """Return whether evicting the Pods of lower priority would make room for a unit."""
    cdef int64_t priority = self.jobs.priority_J[self.jobs.job_P[unit]]
    if not self.fit.trials.has_pods_below(priority):
        return False
    if not self.resources.fits_after_preemption(unit, lower, priority):
        return False
    if not is_unequal(self.resources, unit, lower):
        return True
    # A unit that preempts is left to the scheduler. So a gang that fits only on nodes that the queue chooses would never start.
    cdef UnitRequest upper = self.resources.request_like(unit, pod=unit)
    return self.resources.fits_after_preemption(unit, &upper, priority) or self.fit.trials.fits_by_preemption(unit)
