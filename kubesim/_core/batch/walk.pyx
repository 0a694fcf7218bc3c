"""One decision of a queue that suspends nothing: go through the waiting jobs in order, and start each that may start.

The first unit that does not fit is held. A blocking queue stops there. With backfilling it gets a reservation (EASY), or every held unit
does (conservative), and a later unit starts if it fits around the reservations. They are made only once a later unit fits the free room.
With borrowing, a first pass takes the jobs within their owner's quota, and a second pass the others.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.jobs cimport ENDLESS, WAITING
from kubesim._core.batch.order cimport Order, Sieve
from kubesim._core.batch.room cimport ANYWHERE, NOWHERE, WITHIN_LIMITS, Need, Room
from kubesim._core.batch.strategy cimport FINISHED, TRIAL_ALWAYS, Strategy
from kubesim._core.batch.timeline cimport Timeline

import numpy as np


@cython.final
cdef class Walk(Strategy):
    """``timeline`` is None without backfilling. ``preempts_J`` says which jobs the scheduler may preempt for."""

    def __init__(self, Room room, Order order, trials, needs_trial_J, bint blocking, Timeline timeline, bint reserves_for_all, preempts_J):
        Strategy.__init__(self, room, order, trials, needs_trial_J, blocking and timeline is None)
        self.sieve = order.sieve
        self.quota = order.sieve.quota
        self.timeline = timeline
        self.reserves_for_all = reserves_for_all
        self.preempts_J = preempts_J.view(np.uint8)
        self.held = []
        self.held_J = np.zeros(len(preempts_J), np.int64)

    cdef int begin(self, int64_t now_ns) except -1:
        self.order.begin(now_ns)
        if self.timeline is not None:
            self.timeline.clear(now_ns)
        return self.start_over(-1)

    cdef int start_over(self, Py_ssize_t chosen) except -1:
        """Go to the front of the queue before anything has started. A ``chosen`` job other than -1 goes first."""
        self.order.rewind()
        self.room.round += 1
        self.sieve.open(not self.blocking, False)
        self.job, self.pod = chosen, 0
        self.first_held = -1
        self.is_over = False
        self.is_stale = True
        self.is_chosen_only = chosen >= 0
        self.held.clear()
        self.reserved_count = 0
        self.head_ns = ENDLESS
        return 0

    cdef Py_ssize_t next_start(self) except -3:
        cdef Py_ssize_t unit
        while not self.is_over:
            if self.job < 0:
                self.job, self.pod = next_job(self), 0
                self.is_over = self.job < 0
                continue
            unit = self.jobs.next_queued(self.job, self.pod)
            if unit < 0:
                self.job = -1
                self.is_over = self.is_chosen_only
                continue
            if may_start(self, unit):
                self.pod = unit + self.jobs.unit_size(self.job)
                self.is_stale = True
                return unit
            if self.is_chosen_only and self.pod:  # some of its Pods have started
                break
            self.is_chosen_only = False
            self.pod = unit + self.jobs.unit_size(self.job)
            hold(self, unit)
        return FINISHED


cdef Py_ssize_t next_job(Walk walk) except -2:
    """The next job that its quota admits, and that may fit or needs a reservation; -1 if there is none."""
    cdef Py_ssize_t job
    while True:
        job = take_job(walk)
        if job < 0:
            if walk.quota is None or not walk.quota.borrowing or walk.sieve.may_borrow:
                return -1
            walk.sieve.open(not walk.blocking, True)
            walk.order.rewind()
            walk.is_stale = True
        elif walk.quota is not None and not walk.quota.admits(job, walk.sieve.may_borrow):
            walk.sieve.closed_O[walk.quota.owner_J[job]] = walk.sieve.round  # in a blocking queue it holds back its owner's jobs
        elif walk.held_J[job] != walk.room.round:
            return job


cdef Py_ssize_t take_job(Walk walk) except -2:
    if walk.first_held >= 0 and walk.is_stale:
        set_bounds(walk)
        if walk.reserves_for_all and not walk.order.has_any():
            return -1
        walk.sieve.checks_room = not walk.reserves_for_all
    return walk.order.take()


cdef void set_bounds(Walk walk) noexcept:
    """A job passes the sieve if it fits the free room and ends by the first reservation, or fits what that reservation leaves."""
    cdef int64_t first_ns = ENDLESS if walk.timeline is None else walk.timeline.first_ns
    cdef Sieve sieve = walk.sieve
    cdef Py_ssize_t row
    sieve.present.clear()
    sieve.lasting.clear()
    for row in range(walk.room.row_count):
        sieve.present.add(&walk.room.free_NC[row, 0])
        if first_ns != ENDLESS:
            sieve.lasting.add(walk.timeline.lowest(row, first_ns + 1))
    sieve.short_ns = ENDLESS if first_ns == ENDLESS else first_ns - walk.timeline.now_ns
    sieve.checks_room = True
    walk.is_stale = False


cdef int hold(Walk walk, Py_ssize_t unit) except -1:
    walk.held_J[walk.job] = walk.room.round
    if walk.timeline is not None and (walk.reserves_for_all or walk.first_held < 0):
        walk.held.append(unit)
    if walk.first_held < 0:
        walk.first_held = unit
    if not walk.reserves_for_all:
        walk.job = -1  # its other units are no smaller
    walk.is_over = walk.blocking
    return 0


cdef bint may_start(Walk walk, Py_ssize_t unit) except -1:
    cdef Room room = walk.room
    cdef Need least = room.least(unit)
    cdef int verdict = ANYWHERE
    walk.is_limited = False
    if walk.jobs.state_P[unit] != WAITING or room.was_refused(walk.job):
        return False
    if room.count(room.free_NC, &least) < least.count:
        room.refuse(walk.job, 0)
        return may_preempt(walk, &least)
    if walk.held:
        verdict = fits_around(walk, unit, &least)
    if (verdict == ANYWHERE and walk.is_doubtful(unit)) or (verdict == WITHIN_LIMITS and walk.needs_trial_J[walk.job]):
        verdict = ask_scheduler(walk, unit, verdict)
    walk.is_limited = verdict == WITHIN_LIMITS
    return verdict != NOWHERE or may_preempt(walk, &least)


cdef bint may_preempt(Walk walk, const Need *need) except -1:
    """The first unit goes to the scheduler if preemption can make room for it. The victims then cause a new decision."""
    cdef int64_t priority = walk.jobs.priority_J[walk.job]
    if walk.first_held >= 0 or not walk.preempts_J[walk.job] or not walk.trials.has_pods_below(priority):
        return False
    walk.is_over = walk.room.fits_above(need, priority)
    return walk.is_over


cdef int fits_around(Walk walk, Py_ssize_t unit, const Need *least) except -1:
    """Make the outstanding reservations, for as long as the unit fits around those that were made."""
    cdef Need most = walk.room.need(unit, unit)
    cdef int64_t estimate_ns = walk.jobs.estimate_ns_J[walk.job]
    cdef int verdict = walk.timeline.fits_around(least, &most, estimate_ns) if walk.reserved_count else ANYWHERE
    while verdict != NOWHERE and walk.reserved_count < len(walk.held):
        reserve(walk, walk.held[walk.reserved_count])
        walk.reserved_count += 1
        walk.is_stale = True
        verdict = walk.timeline.fits_around(least, &most, estimate_ns)
    if verdict == NOWHERE:
        walk.room.refuse(walk.job, estimate_ns)
    return verdict


cdef int reserve(Walk walk, Py_ssize_t unit) except -1:
    """A unit that will never fit gets no reservation. The scheduler is asked only about the first held unit."""
    cdef Py_ssize_t pod, job = walk.jobs.job_P[unit]
    cdef Timeline timeline = walk.timeline
    cdef bint is_opaque = walk.needs_trial_J[job] == TRIAL_ALWAYS
    cdef int64_t length_ns = walk.jobs.estimate_ns_J[job]
    cdef Need need = walk.room.ample(unit)
    cdef Need least = walk.room.least(unit)
    cdef bint may_ask = walk.needs_trial_J[job] and unit == walk.first_held
    cdef int64_t bound_ns = timeline.earliest(&least, length_ns) if may_ask else 0
    cdef int64_t start_ns = timeline.earliest(&need, length_ns)
    if not may_ask or bound_ns == ENDLESS or (start_ns == bound_ns and not is_opaque and need.amounts != least.amounts):
        return 0 if start_ns == ENDLESS else timeline.reserve(&need, start_ns, length_ns)
    start_ns, rows = walk.trials.earliest(unit, bound_ns, timeline.ends())
    walk.head_ns = start_ns if is_opaque else ENDLESS
    for pod, row in enumerate(rows, unit):
        need = walk.room.need(unit, pod)
        timeline.book(row, &need, 1, start_ns, length_ns)
    return 0


cdef int ask_scheduler(Walk walk, Py_ssize_t unit, int verdict) except -1:
    """Confirm a verdict by a trial. A unit that outlasts the first reservation is kept to the nodes that were tried."""
    if walk.head_ns == ENDLESS or walk.timeline.now_ns + walk.jobs.estimate_ns_J[walk.job] <= walk.head_ns:
        return verdict if walk.trials.fits(unit, walk.room.limit_N if verdict == WITHIN_LIMITS else None) else NOWHERE
    gone = [pod for end_ns, pod in walk.timeline.ends() if end_ns <= walk.head_ns]
    return WITHIN_LIMITS if walk.trials.fits_beside(unit, walk.room.limit_N, walk.first_held, gone) else NOWHERE
