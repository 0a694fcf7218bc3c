"""The event loop of a batch queue: it follows a player's Pods, and carries out the decisions of a ``Strategy``.

A decision comes after all other events of its instant. It releases one unit at a time and lets the scheduler place it, within the same
instant, before it looks at the next. Pods that end during a decision are counted in the next one.
After a warm start, the first decision has only the jobs that were running, so that no order and no caller can put others before them.

Dimension key: Q waiting jobs.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.jobs cimport ABSENT, ENDLESS, GIVEN_UP, RUNNING, SUBMITTED, WAITING, Jobs
from kubesim._core.batch.order cimport Order
from kubesim._core.batch.quota cimport Quota
from kubesim._core.batch.room cimport Need, Room
from kubesim._core.batch.strategy cimport FINISHED, SUSPEND, Strategy
from kubesim._core.batch.timeline cimport Timeline
from kubesim._core.batch.walk cimport Walk
from kubesim._core.kernel.agenda cimport Agenda
from kubesim._core.replay.feed cimport COMPLETED, SUSPENDED, TIMED_OUT

import numpy as np

cdef enum:
    LAST = 2000           # a priority after that of deadlines; the kernel runs it although it counts as a background timer
    FUTILE_MAX = 10_000   # suspensions in a row of units that have made no progress

PRIORITY_LAST = LAST


@cython.final
cdef class Dispatcher:
    """Attaches itself to a player.

    Args:
        player: The replay.
        strategy: Decides.
        quota: Or None. It is charged here, unless the strategy suspends.
        nodes: Knows the row of each node.
        timing: A ``Timing``.

    Attributes:
        pauses: Stop the kernel at each decision at which a job can start, until ``resume`` or ``skip``.
        is_paused: Whether it has.
    """

    cdef object player, nodes, timing, step_call, alarm_call
    cdef Agenda kernel
    cdef int64_t origin_ns, latency_ns, cycle_ns, interval_ns
    cdef Strategy strategy
    cdef Walk walk                 # the strategy, or None if it suspends
    cdef readonly Jobs jobs
    cdef Room room
    cdef Order order
    cdef Quota quota
    cdef Timeline timeline         # or None
    cdef list ended                # Pods that have ended since the last decision, and ~unit for a unit that has to start again
    cdef list deferred             # jobs that wait for the first decision after a warm start to end; then None
    cdef bint is_due               # something has happened since the last decision began
    cdef bint is_deciding, is_step_set, nodes_change, has_one_row
    cdef int64_t alarm_ns          # the last one that was set
    cdef Py_ssize_t released       # the unit that the scheduler is placing, or -1
    cdef int64_t stuck_ns          # since when a unit is held although no running unit will end, or -1
    cdef Py_ssize_t futile_count
    cdef public bint pauses
    cdef readonly bint is_paused

    def __init__(self, player, Strategy strategy not None, Quota quota, nodes, timing):
        self.player, self.nodes, self.timing = player, nodes, timing
        self.kernel, self.origin_ns = player.kernel, player.origin_ns
        self.latency_ns, self.cycle_ns, self.interval_ns = timing.latency_ns, timing.cycle_ns, timing.interval_ns
        self.nodes_change = nodes.may_change
        self.has_one_row = strategy.room.row_count == 1 and not nodes.may_change
        self.strategy, self.quota = strategy, quota
        self.jobs, self.room, self.order = strategy.jobs, strategy.room, strategy.order
        self.walk = strategy if isinstance(strategy, Walk) else None
        self.timeline = None if self.walk is None else self.walk.timeline
        self.ended = []
        self.deferred = [] if player.trace.done_ns_J.any() else None
        self.alarm_ns = self.released = self.stuck_ns = -1
        self.step_call, self.alarm_call = self._step, self._alarm
        player.gate = self._arrived
        player.requeue = self._requeued
        player.on_bind.append(self._bound)
        player.on_end.append(self._ended)

    cdef inline int64_t now_ns(self) noexcept:
        return self.kernel.now_ns - self.origin_ns

    cdef int set_state(self, Py_ssize_t unit, int state) except -1:
        cdef Py_ssize_t job = self.jobs.job_P[unit]
        self.jobs.set_state(unit, state)
        if self.walk is None:
            return self.order.update(job, self.jobs.queued_J[job] or self.jobs.active_J[job])
        if self.quota is not None:
            self.quota.set_charged(job, self.jobs.active_J[job] > 0)
        return self.order.update(job, self.jobs.queued_J[job] > 0)

    # ---- what the player reports ---------------------------------------------------------------------------------------------

    def _arrived(self, Py_ssize_t job):
        cdef Py_ssize_t unit, first = self.jobs.first_pod_J[job]
        cdef Need need
        if self.deferred is not None and not self.jobs.done_ns_J[job]:
            self.deferred.append(job)
            self.wake(0)
            return
        if self.quota is not None and not self.quota.is_possible(job):
            return
        for unit in range(first, first + (1 if self.jobs.gang_J[job] else self.jobs.size_J[job])):
            need = self.room.least(unit)
            self.set_state(unit, WAITING)
            if not self.nodes_change and self.room.count(self.room.size_NC, &need) < need.count:
                self.give_up(unit)
        self.wake(0)

    def _bound(self, Py_ssize_t pod, node_name):
        cdef Py_ssize_t unit = self.jobs.unit_of(pod), job = self.jobs.job_P[pod]
        if self.room.row_P[pod] >= 0:
            return
        cdef Py_ssize_t row = 0 if self.has_one_row else self.nodes.row_of(node_name)
        self.room.enter(pod, row, self.nodes.devices_of(pod, row) if self.room.width > self.room.resource_count else ())
        if self.timeline is not None:
            self.timeline.enter(pod, min(self.now_ns() + self.jobs.estimate_ns_J[job], ENDLESS))
        self.jobs.bound_P[unit] += 1
        if self.jobs.bound_P[unit] == self.jobs.unit_size(job):
            self.jobs.started_ns_P[unit] = self.now_ns()
            self.set_state(unit, RUNNING)
            self.stuck_ns = -1
            if unit != self.released:
                self.wake(0)

    def _ended(self, Py_ssize_t pod, int state):
        self.ended.append(pod)
        if state == COMPLETED or state == TIMED_OUT:
            self.jobs.left_ns_P[pod] = self.futile_count = 0
        if state != SUSPENDED:
            self.wake(self.latency_ns)

    def _requeued(self, Py_ssize_t unit):
        self.ended.append(~unit)

    cdef int count_ends(self) except -1:
        cdef Py_ssize_t pod, unit
        for pod in self.ended:
            if pod < 0:
                self.set_state(~pod, WAITING)
                continue
            unit = self.jobs.unit_of(pod)
            if self.room.row_P[pod] >= 0:
                if self.timeline is not None:
                    self.timeline.leave(pod)
                self.room.leave(pod)
                self.jobs.bound_P[unit] -= 1
            if not self.jobs.bound_P[unit]:
                self.set_state(unit, ABSENT)
        self.ended.clear()
        return 0

    # ---- timers --------------------------------------------------------------------------------------------------------------

    cpdef int wake(self, int64_t delay_ns) except -1:
        """Decide after a delay, or at the first multiple of the interval from then on."""
        cdef int64_t time_ns = self.now_ns() + delay_ns
        if self.interval_ns:
            time_ns = (time_ns + self.interval_ns - 1) // self.interval_ns * self.interval_ns
        if time_ns == self.now_ns():
            self.is_due = True
            return self.step_now()
        if time_ns != self.alarm_ns:
            self.alarm_ns = time_ns
            self.kernel.insert(self.origin_ns + time_ns, 0, self.alarm_call, (True,))
        return 0

    def _alarm(self, bint is_new_decision):
        if is_new_decision:
            self.is_due = True
        else:
            self.is_step_set = False
        self.step_now()

    cdef int step_now(self) except -1:
        if not self.is_step_set and not self.is_paused:
            self.is_step_set = True
            self.kernel.insert(self.kernel.now_ns, LAST, self.step_call, ())
        return 0

    cdef int step_after(self, int64_t delay_ns) except -1:
        """Go on with the decision once the scheduler has acted."""
        if not delay_ns:
            return self.step_now()
        self.is_step_set = True
        self.kernel.insert(self.kernel.now_ns + delay_ns, 0, self.alarm_call, (False,))
        return 0

    # ---- deciding ------------------------------------------------------------------------------------------------------------

    def _step(self):
        self.is_step_set = False
        if self.released >= 0 and self.jobs.state_P[self.released] == SUBMITTED:  # the scheduler did not place it
            self.is_deciding, self.is_due = False, True
        self.released = -1
        if self.is_deciding and self.walk is None:
            self.count_ends()
        if not self.is_deciding and not (self.is_due and self.begin()):
            return
        cdef Py_ssize_t unit = self.strategy.next_start()
        if unit == FINISHED:
            self.finish()
        elif unit == SUSPEND:
            self.suspend()
        else:
            self.release(unit, self.room.limit_N if self.strategy.is_limited else None)
            self.released = unit
            self.step_after(2 * self.latency_ns + self.cycle_ns * self.jobs.unit_size(self.jobs.job_P[unit]))

    cdef bint begin(self) except -1:
        """Returns whether the decision can go on."""
        self.is_due = False
        self.count_ends()
        if not self.jobs.queued_count:
            self.admit_deferred()
            return False
        self.strategy.begin(self.now_ns())
        if self.pauses and self.deferred is None and self.has_choice():
            self.is_paused = self.kernel.stop_requested = True
            return False
        self.is_deciding = True
        return True

    cdef int admit_deferred(self) except -1:
        deferred, self.deferred = self.deferred, None
        for job in deferred or ():
            self._arrived(job)
        return 0

    cdef int release(self, Py_ssize_t unit, limit_N) except -1:
        self.set_state(unit, SUBMITTED)
        if limit_N is not None:
            self.player.confine(unit, limit_N.copy())
        self.player.release(unit)
        return 0

    cdef int suspend(self) except -1:
        cdef Py_ssize_t unit, job
        cdef int64_t cost_ns = self.timing.resume_cost_ns
        for unit in self.strategy.victims:
            job = self.jobs.job_P[unit]
            self.futile_count = 0 if self.jobs.save_progress(unit, self.now_ns(), cost_ns) else self.futile_count + 1
            self.player.suspend(unit, self.jobs.work_ns_J[job] - self.jobs.left_ns_P[unit])
        if self.futile_count > FUTILE_MAX and self.interval_ns:
            raise ValueError("the queue keeps suspending jobs before they make progress; expected an interval above resume_cost")
        return self.step_after(2 * self.latency_ns)

    cdef int finish(self) except -1:
        self.is_deciding = False
        if self.deferred is not None or (self.walk is not None and self.walk.is_chosen_only):
            self.admit_deferred()
            self.is_due = True
        if self.is_due:
            return self.step_now()
        if self.strategy.first_held >= 0:
            self.attend(self.strategy.first_held)
        if self.interval_ns and self.timing.is_ranked and self.jobs.queued_count and self.jobs.ending_count:
            self.wake(1)
        return 0

    cdef int attend(self, Py_ssize_t unit) except -1:
        """An autoscaler has to see the first held unit. If no running unit will ever make room for it, it is given up."""
        if self.timing.shows_first and self.jobs.state_P[unit] == WAITING:
            self.release(unit, None)
        if self.jobs.ending_count or (self.walk is None and not self.strategy.blocking):
            return 0
        cdef int64_t patience_ns = self.timing.patience_ns if self.nodes_change or self.jobs.state_P[unit] == SUBMITTED else 0
        if self.stuck_ns < 0:
            self.stuck_ns = self.now_ns()
        if self.now_ns() < self.stuck_ns + patience_ns:
            return self.wake(self.stuck_ns + patience_ns - self.now_ns())
        self.give_up(unit)
        self.stuck_ns = -1
        return self.wake(0)

    cdef int give_up(self, Py_ssize_t unit) except -1:
        """Leave a unit to the scheduler, which says why it does not fit."""
        if self.jobs.state_P[unit] == WAITING:
            self.player.release(unit)
        return self.set_state(unit, GIVEN_UP)

    # ---- stepping ------------------------------------------------------------------------------------------------------------

    cdef bint can_start(self, Py_ssize_t job) except -1:
        cdef Py_ssize_t unit = self.jobs.next_queued(job, 0)
        if self.quota is not None and not self.quota.admits(job, self.quota.borrowing):
            return False
        return self.jobs.state_P[unit] == WAITING and self.strategy.fits_now(unit)

    cdef bint has_choice(self) except -1:
        cdef Py_ssize_t job
        self.order.sieve.open(False, False)
        while (job := self.order.take()) >= 0 and not self.can_start(job):
            pass
        self.walk.start_over(-1)
        return job >= 0

    def choices(self):
        """While paused: the queued jobs in the queue's order, and whether each can start."""
        cdef Py_ssize_t job
        cdef list jobs = []
        self.order.sieve.open(False, False)
        while (job := self.order.take()) >= 0:
            jobs.append(job)
        self.walk.start_over(-1)
        return np.array(jobs, np.int64), np.array([self.can_start(job) for job in jobs], bool)

    def resume(self, Py_ssize_t job):
        """Start a job that can start, and decide again. With -1, the queue makes the whole decision."""
        self.walk.start_over(job)
        self.is_paused, self.is_deciding = False, True
        self.step_now()

    def skip(self):
        """Start nothing until the next decision."""
        self.is_paused = False
        if self.interval_ns:
            self.wake(1)
