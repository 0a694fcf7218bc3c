"""The strategy of a batch queue that suspends running jobs in favour of jobs that come earlier in its order.

A *decision* is one pass over the queue. It is planned as a whole before anything is suspended. The plan goes through the running and the
waiting units together, in order, and hands out the nodes' capacity:

- A running unit keeps running if the earlier units have left enough on its nodes. Otherwise it is suspended, as their victim.
  It also keeps running on a node that takes no new Pods, since its suspension would help no other unit.
- A waiting unit takes free resources first, and then those of the running units at the end of the order.

For example, a node has 8 CPUs, and the order is A (waiting, 4 CPUs), B (running, 4), C (running, 4). A takes the CPUs of C, which comes
last. B keeps running. Nothing is left for C, so it is suspended before A starts.

If no unit is suspended, the scheduler may choose other nodes than the plan. The rest of the decision is then planned again if a later
start finds no room, or if a waiting unit fits in the room that was left (left_room.pxi).

A blocking queue starts no unit behind the first that cannot start. The exception is a unit that can never start, because earlier Pods that
never end are in its way (final_room.pyx). The plan skips such a unit.

The queue may stop waiting for a unit (studies/replay/batch/stalls.py). That unit is then GIVEN_UP, and neither blocks nor suspends another.
If it comes to fit, the dispatcher passes it to ``offer``, and it takes what is free at its place in the order.

plan.pxi makes the plan. On many nodes, sparse_plan.pyx makes the same plan faster.

A unit is identified by the index of its first Pod, and its other Pods follow that one.
A node's *row* is its index. The suffix of an array's name gives its dimensions: J jobs, P Pods, N nodes, C resource columns.
A unit is a gang, or one Pod of any other job.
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
    FINISH, START, START_ON_ROWS, START_WITHIN_LIMITS, SUSPEND, Action, FitTest, BlockedShapes, Strategy, has_blocked_shape, is_refused,
)
from kubesim._core.batch.suspension.sparse_plan cimport SparsePlan
from kubesim._core.replay.buffers cimport memory_of

import numpy as np

COST_REASON = "an index that cost more than it saved"
POOLED_REASON = "Pods that are so alike that all nodes count as one"
GIVEN_UP_REASON = "a job that the queue has stopped waiting for"
KEPT_OUT_REASON = "a job for which endless jobs leave no room"

include "plan.pxi"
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
        self.plan = Plan(fit, order, BlockedShapes(shape_J), blocking, None if quota is None else quota.copy())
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
        """Keep ranking the job of a unit that is about to be given up, so that it can be offered in the middle of a decision."""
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
