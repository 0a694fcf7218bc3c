"""The strategy of a batch queue that suspends running jobs in favour of jobs that come earlier in its order.

A *decision* is one pass over the queue. It is planned as a whole before anything is suspended. The plan goes through the running and the
waiting units together, in order, and hands out the nodes' capacity:

- A running unit keeps running if the earlier units have left enough on its nodes. Otherwise it becomes a *victim* and is suspended.
  It also keeps running on a node that takes no new Pods, since its suspension would help no other unit.
- A waiting unit takes free resources first, and then those of the running units at the end of the order.

For example, a node has 8 CPUs, and the order is A (waiting, 4 CPUs), B (running, 4), C (running, 4). A takes the CPUs of C, which comes
last. B keeps running. Nothing is left for C, so it is suspended before A starts.

If no unit is suspended, the scheduler may choose other nodes than the plan. The rest of the decision is then planned again if a later
start finds no room, or if a waiting unit fits in the room that was left (left_room.pxi).

A blocking queue starts no unit behind the first that cannot start, unless endless Pods that come earlier keep that unit out for good
(final_room.pyx). It is then *skipped*.

A unit that the queue has *given up* (studies/replay/batch/stalls.py) blocks nothing and suspends nothing. When the dispatcher *offers* it,
it takes what is free at its place in the order.

Most of a long queue cannot start. So once a few jobs have not fitted in a *partition*, the nodes that a group of jobs may use, the plan
summarises what is left there, and skips the waiting jobs that are too large for that.

On many nodes, sparse_plan.pyx makes the same plan faster.

A unit is identified by the index of its first Pod, and its other Pods follow that one.
A node's *row* is its index. The suffix of an array's name gives its dimensions: J jobs, P Pods, N nodes, C resource columns.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memcpy

from kubesim._core.batch.bit_set cimport BitSet, allocate_bits, next_member, set_member
from kubesim._core.batch.jobs cimport GIVEN_UP, RUNNING, SUBMITTED, WAITING, Jobs, size_of, unit_count, unit_of, will_end
from kubesim._core.batch.nodes.final_room cimport FinalRoom, keeps_out
from kubesim._core.batch.nodes.fronts cimport is_within
from kubesim._core.batch.nodes.node_resources cimport NodeResources, UnitRequest, add_scaled, has_topology, holds, is_unequal, partition_of
from kubesim._core.batch.nodes.summaries cimport REQUESTS, Summaries, Summary, may_hold
from kubesim._core.batch.orders.order cimport RankedOrder
from kubesim._core.batch.quota cimport Quota
from kubesim._core.batch.strategy cimport (
    FINISH, START, START_ON_ROWS, START_WITHIN_LIMITS, SUSPEND, Action, FitTest, Misfits, Strategy, is_misfit, is_refused,
)
from kubesim._core.batch.suspension.sparse_plan cimport SparsePlan
from kubesim._core.replay.buffers cimport memory_of

import numpy as np

cdef enum:
    MISFITS_PER_SUMMARY = 4  # a summary costs about as much as testing this many jobs on the nodes

COST_REASON = "an index that cost more than it saved"
POOLED_REASON = "Pods that are so alike that all nodes count as one"
GIVEN_UP_REASON = "a job that the queue has stopped waiting for"
KEPT_OUT_REASON = "a job for which endless jobs leave no room"

include "left_room.pxi"


@cython.final
cdef class SuspendingStrategy(Strategy):
    """Carries out a ``Plan``, action by action.

    Args:
        fit: Tells whether a unit fits.
        order: The order of the jobs, including the running ones. Its filter has their sizes.
        shape_J: A number that is equal for jobs that fit in the same places.
        blocking: Whether a unit that cannot start blocks all units behind it.
        quota: Limits each job owner's usage, or is None.
        sparse: Makes the plans, unless it is None or is dropped later.
    """

    cdef Plan plan
    cdef SparsePlan sparse  # fills the output of ``plan`` in its place, or is None. With it, ``order`` has no running jobs
    cdef SparsePlan resting  # the former ``sparse`` while the nodes are pooled; otherwise None
    cdef readonly str drop_reason  # why ``sparse`` was last dropped, as a noun phrase; otherwise empty
    cdef bint needs_plan
    cdef bint has_started  # whether a unit of the current plan has started
    cdef bint may_skip_more  # whether one of those is endless, and so may keep the plan's blocked unit out
    cdef bint has_made_room  # whether the victims of the current plan were suspended before it was made
    cdef set given_up_jobs   # those with a unit that may be offered. They stay in ``order`` until they end
    cdef list limited_rows   # those whose entry in ``limit_N`` is not 0
    cdef LeftRoom left_room

    def __init__(self, FitTest fit, RankedOrder order not None, shape_J, bint blocking, Quota quota, SparsePlan sparse):
        Strategy.__init__(self, fit, order)
        self.suspends = True
        self.given_up_jobs = set()
        self.limited_rows = []
        self.plan = Plan(fit, order, Misfits(shape_J), blocking, None if quota is None else quota.copy())
        self.left_room = LeftRoom(self.plan, shape_J)
        self.sparse = sparse
        self.drop_reason = ""

    cdef int unit_changed(self, Py_ssize_t unit) except -1:
        """Keep the unit's job in the order for as long as it has waiting or active Pods."""
        cdef Py_ssize_t job = self.jobs.job_P[unit]
        self.left_room.job_changed(job)
        if self.plan.forbidden and self.jobs.state_P[unit] == SUBMITTED:
            self.plan.forbidden.discard(unit)
        if self.sparse is not None:
            self.sparse.unit_changed(unit)
        if self.jobs.state_P[unit] == GIVEN_UP and self.fit.fits_empty(unit):
            self.drop_sparse_plan(GIVEN_UP_REASON)  # which knows only waiting and running units
        cdef bint is_member = self.jobs.queued_J[job] or (self.sparse is None and self.jobs.active_J[job])
        if self.given_up_jobs and job in self.given_up_jobs:
            is_member = self.jobs.ended_ns_J[job] < 0
        return self.order.update(job, is_member)

    def keep_in_order(self, Py_ssize_t unit):
        """Go on ranking the job of a unit that is about to be given up, so that it can be offered in the middle of a decision."""
        self.drop_sparse_plan(GIVEN_UP_REASON)
        self.given_up_jobs.add(self.jobs.job_P[unit])
        self.plan.forbidden.add(unit)

    @property
    def skipped(self):
        """The units that the last plan has skipped, unless they have pending Pods."""
        return self.plan.skipped

    def offer(self, list units not None):
        """Plan the rest of this decision with these units, which were given up and fit now."""
        self.plan.offered.update(units)
        self.has_made_room = not self.needs_plan
        self.needs_plan = True

    cdef int pod_added(self, Py_ssize_t pod, int64_t now_ns) except -1:
        if self.has_sparse_plan():
            self.sparse.index.add(pod)
        if self.plan.blocking and not will_end(self.jobs, unit_of(self.jobs, pod)):
            self.plan.final.add(pod)
            self.may_skip_more = self.has_started and self.plan.first_blocked >= 0
        return self.left_room.pod_added(pod)

    cdef int pod_leaving(self, Py_ssize_t pod) except -1:
        if self.has_sparse_plan():
            self.sparse.remove_pod(pod)
        if self.plan.final.pods:
            self.plan.final.remove(pod)
        return 0

    cdef int begin(self, int64_t now_ns) except -1:
        """Begin a decision. Its plan is made when the first action is asked for."""
        if self.resting is not None and not self.resources.is_pooled:
            self.resume_sparse_plan()
        if self.has_sparse_plan():
            self.sparse.begin(now_ns)
            # The index cannot tell jobs with equal keys apart, and searches once for each Pod of a gang. So it may not pay.
            if self.sparse.index.work > self.sparse.saved_work + self.resources.work_allowance:
                self.drop_sparse_plan(COST_REASON)
        self.order.begin(now_ns)
        self.needs_plan = True
        self.has_made_room = False
        self.plan.refused.clear()
        self.plan.offered.clear()
        return 0

    cdef Action next_action(self) except *:
        """Return the plan's next action: first the suspension of all victims, then each start, and last FINISH."""
        cdef Py_ssize_t unit
        cdef Action action
        while True:
            if self.needs_plan:
                self.make_plan()
                if self.victims:
                    return Action(SUSPEND, -1)
            if self.plan.starts:
                unit, rows = self.plan.starts.pop()
                action = self.start(unit, rows)
                if action.verb != FINISH:
                    self.has_started = True
                    self.left_room.note_start(unit, rows)
                    return action
                # The unit cannot start as planned. If nothing has started since the plan was made, a new plan would be the same.
                if not self.has_started:
                    self.plan.refused.add(unit)
            elif not self.may_skip_more and (self.confines() or not self.left_room.holds_blocked_unit()):
                return Action(FINISH, self.plan.first_blocked)
            self.discard_plan()

    cdef Py_ssize_t check(self, Action action, limits) except -2:
        """Also check the planned starts before any unit is suspended for them."""
        cdef Py_ssize_t unit, pod
        if action.verb != SUSPEND:
            return Strategy.check(self, action, limits)
        cdef list ended_pods = [pod for unit in self.victims for pod in range(unit, unit + size_of(self.jobs, unit))]
        for unit, rows in reversed(self.plan.starts):
            if self.fit.fails_check(unit, None if self.resources.is_pooled else rows, ended_pods):
                return unit
        return -1

    cdef inline int make_plan(self) except -1:
        self.needs_plan = False
        self.has_started = False
        self.may_skip_more = False
        self.left_room.begin_plan()
        if self.sparse is not None:
            self.make_sparse_plan()
        if self.sparse is None:
            self.plan.make()
        self.victims = self.plan.victims
        return 0

    cdef inline int make_sparse_plan(self) except -1:
        """Fill the output of ``plan``. Drop ``sparse`` if the blocked unit may have to be skipped, which it cannot do."""
        cdef Plan plan = self.plan
        plan.first_blocked = self.sparse.make(plan.refused, plan.starts, plan.victims)
        plan.skipped.clear()
        if not plan.blocking or plan.first_blocked < 0:
            return 0
        plan.final.set_later_pods(set())
        if keeps_out(plan.final, plan.first_blocked):
            self.drop_sparse_plan(KEPT_OUT_REASON)
            plan.order.resume()
        return 0

    cdef int discard_plan(self) except -1:
        """Have the rest of this decision planned again."""
        self.needs_plan = True
        self.has_made_room = False
        if self.sparse is not None:  # the jobs that have started must leave the order, and the victims join it
            self.resources.shortcuts.repeated_plans += 1
            self.sparse.order.resume()
        return 0

    cdef inline bint has_sparse_plan(self) except -1:
        """Return whether ``sparse`` is in use. It knows only real nodes, so it rests while they are pooled."""
        cdef SparsePlan sparse = self.sparse
        if sparse is not None and self.resources.is_pooled:
            self.drop_sparse_plan(POOLED_REASON)
            self.resting = sparse
        return self.sparse is not None

    cdef int resume_sparse_plan(self) except -1:
        cdef Py_ssize_t pod, job
        self.sparse = self.resting
        self.resting = None
        self.sparse.resume()
        for pod in self.resources.placed_pods():
            job = self.jobs.job_P[pod]
            self.order.update(job, is_member=self.jobs.queued_J[job] > 0)
        return 0

    cdef int drop_sparse_plan(self, str reason) except -1:
        """Let ``plan`` make all later decisions itself."""
        cdef Py_ssize_t pod
        self.resting = None
        if self.sparse is None:
            return 0
        self.resources.shortcuts.dropped_indexes += 1
        self.drop_reason = reason
        self.sparse.retire()
        self.sparse = None
        for pod in self.resources.placed_pods():
            self.order.update(self.jobs.job_P[pod], is_member=True)
        return 0

    # ---- starts --------------------------------------------------------------------------------------------------------------

    cdef inline bint confines(self) noexcept:
        """Return whether units must take their planned rows, since the plan has made room there. Otherwise the scheduler chooses."""
        return (self.victims or self.has_made_room) and not self.resources.has_one_node

    cdef inline Action start(self, Py_ssize_t unit, list rows) except *:
        """Return the action that starts a unit for which these rows were planned, or FINISH if it cannot start."""
        cdef UnitRequest lower = self.resources.minimum_request(unit)
        if self.jobs.state_P[unit] != WAITING:
            return Action(START if self.jobs.state_P[unit] == GIVEN_UP and self.fit.fits_now(unit) else FINISH, unit)
        if is_unequal(self.resources, unit, &lower):
            return self.start_unequal(unit, rows)
        if not self.fits_now(unit, &lower, planned_row=rows[0]):
            return Action(FINISH, unit)
        return self.start_within(unit, rows) if self.confines() else Action(START, unit)

    cdef bint fits_now(self, Py_ssize_t unit, const UnitRequest *request, Py_ssize_t planned_row) except -1:
        """Return whether the scheduler can place a unit now. The node that was planned for its first Pod usually shows that it can."""
        if self.sparse is not None and self.resources.count_on_node(&self.resources.free_NC[planned_row, 0], request) == request.count:
            return True
        return self.fit.fits_now(unit)

    cdef Action start_unequal(self, Py_ssize_t unit, list rows) except *:
        """As ``start``, for a gang of unequal Pods. Limits are not enough for it, since it matters which Pod goes where."""
        if self.confines() and self.fit.trials.fits(unit, rows):
            self.rows = rows
        elif self.fit.fits_now(unit):
            return Action(START, unit)
        else:
            self.rows = self.fit.packed_rows(unit)
        return Action(START_ON_ROWS if self.rows else FINISH, unit)

    cdef Action start_within(self, Py_ssize_t unit, list rows) except *:
        """Confine the equal Pods of a unit to these rows."""
        if len(self.limit_N) != self.resources.row_count:
            self.limit_N = np.zeros(self.resources.row_count, np.int64)
        cdef int64_t *limit_N = <int64_t *> memory_of(self.limit_N, self.resources.row_count * sizeof(int64_t))
        cdef Py_ssize_t row
        for row in self.limited_rows:
            limit_N[row] = 0
        for row in rows:
            limit_N[row] += 1
        self.limited_rows = rows
        return Action(START_WITHIN_LIMITS, unit)


@cython.final
cdef class Plan:
    """Hands out the capacity of the nodes and the quotas, on copies of its own."""

    cdef Jobs jobs
    cdef NodeResources resources
    cdef FitTest fit
    cdef bint blocking
    cdef FinalRoom final               # has the endless Pods only if the queue blocks
    # The input:
    cdef RankedOrder order             # its ``ranked`` has the jobs of this decision
    cdef const int64_t[:, ::1] size_JX # what a summary needs to know of each job
    cdef set refused                   # units that the scheduler has refused in this decision
    cdef set offered                   # units that were given up, and may start in this decision
    cdef set forbidden                 # units that were given up, and have not started since. Their pending Pods exist
    # The output:
    cdef list starts                   # (unit, a row for each Pod), in reverse order
    cdef list victims
    cdef Py_ssize_t first_blocked      # the first unit that cannot start and is not skipped, or -1
    cdef list skipped                  # the skipped units that are not ``forbidden``
    # While a plan is made:
    cdef int64_t number                # counts the plans
    cdef int64_t[::1] running_units    # the units that run, in order
    cdef Py_ssize_t running_count      # their number, or -1 until this plan needs them
    cdef int64_t[::1] decided_P        # per unit, the ``number`` of the last plan that handled it
    cdef Quota quota                   # charged with the jobs that the plan lets run; None without quotas
    cdef Misfits misfits               # the shapes of the jobs that did not fit in this plan, which need no second test
    cdef int64_t[:, ::1] unclaimed_NC  # the capacity minus what the plan has assigned to earlier units
    cdef int64_t[:, ::1] free_NC       # that amount minus the usage of later running units; negative where one must be suspended
    cdef int64_t[:, ::1] vacated_NC    # scratch space: ``free_NC`` without the usage of the last running units
    cdef Summaries summaries           # upper bounds of ``unclaimed_NC``, where their version is ``number``
    cdef int64_t[::1] misfit_counts    # by partition: the jobs that have failed a test on its nodes since its last summary

    def __init__(self, FitTest fit, RankedOrder order, Misfits misfits, bint blocking, Quota quota):
        self.fit = fit
        self.resources = fit.resources
        self.jobs = fit.resources.jobs
        self.misfits = misfits
        self.blocking = blocking
        self.final = fit.final
        self.quota = quota
        self.order = order
        self.size_JX = order.job_filter.size_JX
        self.summaries = Summaries(self.resources, self.size_JX)
        self.misfit_counts = np.zeros(self.summaries.count, np.int64)
        self.running_units, self.decided_P = np.zeros((2, self.jobs.job_P.shape[0]), np.int64)
        self.unclaimed_NC = self.free_NC = np.zeros((0, 0), np.int64)
        self.starts = []
        self.victims = []
        self.refused = set()
        self.offered = set()
        self.forbidden = set()
        self.skipped = []

    cdef int make(self) except -1:
        """Fill ``starts`` and ``victims``. Jobs within their owner's quota are planned before jobs that borrow."""
        cdef Py_ssize_t position, unit
        self.reset()
        self.plan_pass(may_borrow=False)
        if self.quota is not None and self.quota.borrowing:
            self.plan_pass(may_borrow=True)
        if self.quota is not None:
            self.list_running_units()
            for position in range(self.running_count):
                unit = self.running_units[position]
                if self.is_undecided(unit):  # earlier jobs have taken its quota
                    self.victims.append(unit)
        self.starts.reverse()
        return 0

    cdef int reset(self) except -1:
        """Start an empty plan, in which no capacity or quota is assigned."""
        cdef NodeResources resources = self.resources
        if self.free_NC.shape[0] != resources.row_count or self.free_NC.shape[1] != resources.width:
            self.unclaimed_NC, self.free_NC, self.vacated_NC = np.empty((3, resources.row_count, resources.width), np.int64)
        copy_amounts(self.unclaimed_NC, resources.size_NC)
        copy_amounts(self.free_NC, resources.free_NC)
        self.number += 1
        self.running_count = -1
        self.misfits.clear()
        if self.quota is not None:
            self.quota.reset()
        self.victims.clear()
        self.starts.clear()
        self.first_blocked = -1
        self.skipped.clear()
        return 0

    cdef void list_running_units(self) noexcept:
        """Fill ``running_units``, unless this plan has done so."""
        cdef Py_ssize_t position, job, unit, count = 0
        if self.running_count >= 0:
            return
        for position in range(self.order.ranked_count):
            job = self.order.ranked[position].job
            if not self.jobs.active_J[job]:
                continue
            for unit in range(self.jobs.first_pod_J[job], self.end_of_units(job)):
                if self.jobs.state_P[unit] == RUNNING:
                    self.running_units[count] = unit
                    count += 1
        self.running_count = count

    cdef inline Py_ssize_t end_of_units(self, Py_ssize_t job) noexcept:
        return self.jobs.first_pod_J[job] + unit_count(self.jobs, job)

    cdef inline bint is_undecided(self, Py_ssize_t unit) noexcept:
        """Return whether a unit is waiting, submitted to the scheduler or running, and the current plan has not handled it yet."""
        cdef int state = self.jobs.state_P[unit]
        return self.decided_P[unit] != self.number and (state == WAITING or state == RUNNING or state == SUBMITTED)

    cdef int plan_pass(self, bint may_borrow) except -1:
        """Go through the undecided units that their quota admits."""
        cdef Py_ssize_t position, unit, job
        for position in range(self.order.ranked_count):
            job = self.order.ranked[position].job
            if self.offered:
                self.plan_offered_units(job, may_borrow)
            if not self.jobs.active_J[job] and self.first_blocked >= 0 and self.cannot_start(job):
                continue
            if self.quota is not None and not self.quota.admits(job, may_borrow):
                continue
            for unit in range(self.jobs.first_pod_J[job], self.end_of_units(job)):
                if self.is_undecided(unit):
                    self.plan_unit(job, unit)
        return 0

    cdef int plan_offered_units(self, Py_ssize_t job, bint may_borrow) except -1:
        """Plan the start of a job's offered units, as far as they fit in what is free."""
        cdef Py_ssize_t unit
        cdef UnitRequest request
        for unit in range(self.jobs.first_pod_J[job], self.end_of_units(job)):
            if self.jobs.state_P[unit] != GIVEN_UP or self.decided_P[unit] == self.number:
                continue
            if unit not in self.offered or unit in self.refused:
                continue
            if self.quota is not None and not self.quota.admits(job, may_borrow):
                return 0
            self.decided_P[unit] = self.number
            request = self.resources.minimum_request(unit)
            if not (self.resources.fits(&self.free_NC[0, 0], &request) and self.claim_nodes(unit, &request, &self.free_NC[0, 0])):
                continue
            if self.quota is not None:
                self.quota.set_charged(job, True)
        return 0

    cdef inline bint cannot_start(self, Py_ssize_t job) noexcept:
        """Return whether a job behind the first blocked unit is ruled out without a look at the nodes."""
        if self.blocking or is_misfit(self.misfits, job, run_time_ns=0):  # run times matter only to backfilling
            return True
        cdef const Summary *summary = &self.summaries.items[partition_of(self.resources, job)]
        return summary.version == self.number and not may_hold(summary, &self.size_JX[job, 0])

    cdef inline int plan_unit(self, Py_ssize_t job, Py_ssize_t unit) except -1:
        """Plan to keep, start or suspend a unit."""
        self.decided_P[unit] = self.number
        cdef bint keeps_running = self.jobs.state_P[unit] == RUNNING and self.keep_running(unit)
        if keeps_running or self.plan_start(unit):  # a running unit that loses its nodes may still be started on others
            if self.quota is not None:
                self.quota.set_charged(job, True)
        elif self.first_blocked < 0 and not (self.blocking and self.skips(unit)):
            self.first_blocked = unit
        return 0

    cdef bint skips(self, Py_ssize_t unit) except -1:
        """Return whether the endless Pods that this plan has kept so far keep a unit out."""
        cdef Py_ssize_t pod
        cdef set victims = set(self.victims)
        cdef set later_pods = set()
        for pod in self.final.pods:
            if self.is_undecided(unit_of(self.jobs, pod)) or unit_of(self.jobs, pod) in victims:
                later_pods.add(pod)
        self.final.set_later_pods(later_pods)
        if not keeps_out(self.final, unit):
            return False
        if unit not in self.forbidden:
            self.skipped.append(unit)
        return True

    cdef int note_misfit(self, Py_ssize_t job) except -1:
        """Record that a job does not fit in what is unclaimed. From time to time, summarise its partition again."""
        cdef Py_ssize_t partition = partition_of(self.resources, job)
        self.misfits.add(job, run_time_ns=0)
        self.misfit_counts[partition] += 1
        if self.misfit_counts[partition] == MISFITS_PER_SUMMARY:
            self.misfit_counts[partition] = 0
            self.summaries.read(partition, &self.unclaimed_NC[0, 0], self.number)
        return 0

    cdef inline bint keep_running(self, Py_ssize_t unit) except -1:
        """Let a running unit keep its resources and return True, or make it a victim if earlier units have claimed them."""
        cdef bint is_enough = self.add_usage(unit, &self.unclaimed_NC[0, 0], sign=-1)
        if is_enough:
            return True
        self.add_usage(unit, &self.unclaimed_NC[0, 0], 1)  # undo the subtraction above
        self.add_usage(unit, &self.free_NC[0, 0], 1)  # its suspension frees its resources
        self.victims.append(unit)
        return False

    cdef inline bint add_usage(self, Py_ssize_t unit, int64_t *amounts_NC, int sign) except -1:
        """Add a running unit's usage to ``amounts_NC``, or subtract it. Return whether its amounts stay at 0 or above.

        A node that takes no new Pods has no capacity, so its negative amounts do not count.
        """
        cdef Py_ssize_t pod, row, column, width = self.resources.width
        cdef const int64_t *used
        cdef int64_t *amounts_C
        cdef bint is_enough = True
        for pod in range(unit, unit + size_of(self.jobs, unit)):
            row = self.resources.row_P[pod]
            if row < 0:
                continue
            used = self.usage_of(pod)
            amounts_C = amounts_NC + row * width
            for column in range(width):
                amounts_C[column] += sign * used[column]
                if amounts_C[column] < 0 and used[column] and not self.resources.is_closed(row):
                    is_enough = False
        return is_enough

    cdef bint plan_start(self, Py_ssize_t unit) except -1:
        """Plan the start of a unit that is waiting or has just lost its nodes. Return False if it cannot start."""
        cdef NodeResources resources = self.resources
        cdef Py_ssize_t job = self.jobs.job_P[unit]
        cdef const uint8_t[::1] allowed_N
        if self.jobs.state_P[unit] == SUBMITTED:  # its Pods are with the scheduler already
            return False
        if self.first_blocked >= 0 and self.cannot_start(job):
            return False
        cdef UnitRequest request = resources.minimum_request(unit)
        if not holds(resources, &self.unclaimed_NC[0, 0], unit, &request):  # not all its Pods fit
            self.note_misfit(job)
            return False
        if is_refused(self.fit, unit):  # only the scheduler can tell on which nodes the job may run
            allowed_N = self.fit.trials.possible_rows(unit, resources.row_count, or_now=True).view(np.uint8)
            request.allowed_N = &allowed_N[0]
            if not holds(resources, &self.unclaimed_NC[0, 0], unit, &request):
                return False
        if self.refused and unit in self.refused:
            return False
        cdef int64_t *room_NC = &self.free_NC[0, 0]
        if not holds(resources, room_NC, unit, &request):
            # Choose the nodes as if the last running units were gone. They stay counted in ``free_NC``, since some of them may still fit;
            # ``keep_running`` decides that when the plan reaches them.
            if not self.vacate_last_units(unit, &request):
                return False
            room_NC = &self.vacated_NC[0, 0]
        return self.claim_nodes(unit, &request, room_NC)

    cdef bint vacate_last_units(self, Py_ssize_t claimant, const UnitRequest *request) except -1:
        """Set ``vacated_NC`` to ``free_NC`` plus the resources of undecided running units, the last unit first, until a claimant fits.

        Return False if it never does. That happens if Pods are in the way whose unit is not running, such as a gang that is half bound.
        """
        cdef Py_ssize_t position, unit
        self.list_running_units()
        copy_amounts(self.vacated_NC, self.free_NC)
        for position in reversed(range(self.running_count)):
            unit = self.running_units[position]
            if self.decided_P[unit] == self.number or not self.vacate(unit, request):
                continue
            if request.count == 1 or holds(self.resources, &self.vacated_NC[0, 0], claimant, request):
                return True
        return False

    cdef inline bint vacate(self, Py_ssize_t unit, const UnitRequest *request) except -1:
        """Add a unit's usage to ``vacated_NC``. Return whether a requested Pod then fits on one of its nodes; if not, nothing is gained."""
        cdef Py_ssize_t pod, row
        cdef bint has_room = False
        for pod in range(unit, unit + size_of(self.jobs, unit)):
            row = self.resources.row_P[pod]
            if row < 0:
                continue
            add_scaled(&self.vacated_NC[row, 0], self.usage_of(pod), 1, self.resources.width)
            if not has_room and request.allowed_N[row]:
                has_room = self.resources.count_on_node(&self.vacated_NC[row, 0], request) > 0
        return has_room

    cdef inline const int64_t *usage_of(self, Py_ssize_t pod) except NULL:
        """As ``NodeResources.usage_of``, but without a call unless Pods share GPUs."""
        if self.resources.width == self.resources.resource_count:
            return &self.resources.request_PR[pod, 0]
        return self.resources.usage_of(pod)

    cdef bint claim_nodes(self, Py_ssize_t unit, const UnitRequest *lower, int64_t *room_NC) except -1:
        """Plan the start of a unit on the first nodes with room, and return whether it fits.

        ``room_NC`` is ``free_NC`` or ``vacated_NC``. It must hold the unit if all its Pods are like ``lower``.
        """
        cdef NodeResources resources = self.resources
        cdef Py_ssize_t pod, row
        cdef UnitRequest request
        cdef list rows
        if is_unequal(resources, unit, lower) or has_topology(lower):
            rows = resources.pack(room_NC, unit, lower)
            for pod, row in enumerate(rows, unit):
                request = resources.request_like(unit, pod)
                self.claim_pod(row, &request, room_NC)
        else:
            rows = self.claim_equal_pods(lower, room_NC)
        if rows:
            self.starts.append((unit, rows))
        return len(rows) > 0

    cdef inline list claim_equal_pods(self, const UnitRequest *request, int64_t *room_NC):
        cdef Py_ssize_t row
        cdef list rows = []
        for row in request.partition.rows[: request.partition.row_count]:
            while request.allowed_N[row] and self.resources.count_on_node(room_NC + row * self.resources.width, request):
                self.claim_pod(row, request, room_NC)
                rows.append(row)
                if len(rows) == request.count:
                    return rows
        return rows

    cdef inline void claim_pod(self, Py_ssize_t row, const UnitRequest *request, int64_t *room_NC) noexcept:
        """Subtract one Pod from each array, on the same GPUs."""
        cdef int64_t *room_C = room_NC + row * self.resources.width
        # Each call picks the GPUs from its third argument, so ``room_C`` must change last.
        self.resources.subtract_pod(&self.unclaimed_NC[row, 0], request, room_C, starts_later=False)
        if room_C != &self.free_NC[row, 0]:
            self.resources.subtract_pod(&self.free_NC[row, 0], request, room_C, starts_later=False)
        self.resources.subtract_pod(room_C, request, room_C, starts_later=False)


cdef inline void copy_amounts(int64_t[:, ::1] target_NC, int64_t[:, ::1] source_NC) noexcept:
    """Do ``target_NC[:, :] = source_NC``, without the checks that take longer than the copy for a small cluster."""
    if source_NC.shape[0]:
        memcpy(&target_NC[0, 0], &source_NC[0, 0], source_NC.shape[0] * source_NC.shape[1] * sizeof(int64_t))
