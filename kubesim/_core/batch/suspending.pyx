"""The strategy of a batch queue that suspends running jobs in favour of jobs that come earlier in its order.

A *unit* is what starts at once: a gang (Pods that must start together), or one Pod of a job of independent Pods. It is identified by the
index of its first Pod. A *decision* is one pass over the queue: the caller calls ``begin``, and then ``next_start`` until it is FINISHED.

The decision is planned before anything is suspended. The plan hands out the nodes' capacity to the running and waiting units, in one order:

- A running unit keeps running if the earlier units have left enough on its nodes. Otherwise it becomes a *victim* and is suspended.
- A waiting unit takes free resources first, and then those of the running units at the end of the order.

For example, a node has 8 CPUs, and the order is A (waiting, 4 CPUs), B (running, 4), C (running, 4). A takes the CPUs of C, which comes
last. B keeps running. Nothing is left for C, so it is suspended before A starts.

If the scheduler deviates from the plan, the rest of the decision is planned again.

The suffix of an array names its axes: N nodes (rows), C columns (resources, then individual GPUs), J jobs, P Pods.
"""

cimport cython
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.batch.jobs cimport RUNNING, SUBMITTED, WAITING
from kubesim._core.batch.order cimport Order
from kubesim._core.batch.quota cimport Quota
from kubesim._core.batch.node_resources cimport UnitRequest, NodeResources
from kubesim._core.batch.strategy cimport FINISHED, SUSPEND, TRIAL_ALWAYS, Strategy

import numpy as np


@cython.final
cdef class SuspendingStrategy(Strategy):
    """Plans starts and suspensions. It inherits ``victims``, and ``first_blocked``: the first unit that could not start, or -1.

    Args:
        resources: The free resources of each node.
        order: The order of the jobs, including the running ones.
        trials: Runs *trials*, which are dry runs of the scheduler.
        needs_trial_J: For each job, a ``TRIAL_`` constant that says when it needs a trial.
        blocking: Whether a unit that cannot start blocks all units behind it.
        quota: Limits each job owner's usage, or is None.
    """

    cdef Quota quota
    cdef int64_t[::1] ordered_units    # the units of this decision, in order
    cdef Py_ssize_t unit_count
    cdef int64_t[::1] decided_P        # per unit, the number (``resources.pass_number``) of the last plan that handled it
    # What the unit that is being planned can get on each node, with and without suspending units that come later in the order:
    cdef int64_t[:, ::1] unclaimed_NC  # the capacity minus what the plan has assigned to earlier units
    cdef int64_t[:, ::1] free_NC       # that amount minus the usage of later running units; negative where one must be suspended
    cdef list starts                   # the planned starts as (unit, a row for each Pod), in reverse order
    cdef set refused                   # units that the scheduler has refused in this decision
    cdef bint needs_plan
    cdef bint has_started              # whether a unit of the current plan has started

    def __init__(self, NodeResources resources, Order order, trials, needs_trial_J, bint blocking, Quota quota):
        Strategy.__init__(self, resources, order, trials, needs_trial_J, blocking)
        self.quota = quota
        self.ordered_units, self.decided_P = np.zeros((2, resources.row_P.shape[0]), np.int64)
        self.unclaimed_NC = self.free_NC = np.zeros((0, 0), np.int64)
        self.starts = []
        self.refused = set()

    cdef int begin(self, int64_t now_ns) except -1:
        """Begin a decision: list the units of all jobs in ``ordered_units``."""
        cdef Py_ssize_t job, unit, first_pod, job_unit_count
        self.order.begin(now_ns)
        self.unit_count = 0
        while (job := self.order.take()) >= 0:
            first_pod = self.jobs.first_pod_J[job]
            job_unit_count = 1 if self.jobs.gang_J[job] else self.jobs.size_J[job]
            for unit in range(first_pod, first_pod + job_unit_count):
                self.ordered_units[self.unit_count] = unit
                self.unit_count += 1
        self.refused.clear()
        self.needs_plan = True
        return 0

    cdef Py_ssize_t next_start(self) except -3:  # FINISHED is -1, and SUSPEND is -2
        """Return the next unit to start. Return SUSPEND if the caller must first suspend the ``victims``, and FINISHED at the end."""
        cdef Py_ssize_t unit
        while True:
            if self.needs_plan:
                self.plan()
                if self.victims:
                    return SUSPEND
            if not self.starts:
                return FINISHED
            unit, rows = self.starts.pop()
            if self.jobs.state_P[unit] == WAITING and self.fits_now(unit):
                self.has_started = True
                self.set_limits(rows)
                return unit
            # The unit cannot start as planned, so plan again. If nothing has started since the plan was made, the new plan would be
            # the same, so leave this unit out of it.
            if not self.has_started:
                self.refused.add(unit)
            self.needs_plan = True

    cdef int set_limits(self, list rows) except -1:
        """Confine the next unit to its planned rows if the plan suspended units. Otherwise the scheduler chooses the nodes."""
        cdef Py_ssize_t row
        self.is_limited = len(self.victims) > 0 and self.resources.row_count > 1
        if self.is_limited:
            self.resources.limits[:] = 0  # for each row, how many of the unit's Pods the scheduler may put there
            for row in rows:
                self.resources.limits[row] += 1
        return 0

    # ---- the plan ------------------------------------------------------------------------------------------------------------

    cdef int plan(self) except -1:
        """Fill ``starts`` and ``victims``. Jobs within their owner's quota are planned before jobs that borrow."""
        cdef Py_ssize_t position, unit
        self.reset()
        self.plan_pass(may_borrow=False)
        if self.quota is not None and self.quota.borrowing:
            self.plan_pass(may_borrow=True)
        if self.quota is not None:
            for position in range(self.unit_count):
                unit = self.ordered_units[position]
                if self.is_undecided(unit) and self.jobs.state_P[unit] == RUNNING:  # earlier jobs have taken its quota
                    self.victims.append(unit)
        self.starts.reverse()
        return 0

    cdef int reset(self) except -1:
        """Start an empty plan, in which no capacity or quota is assigned."""
        cdef NodeResources resources = self.resources
        if self.free_NC.shape[0] != resources.row_count or self.free_NC.shape[1] != resources.width:
            self.unclaimed_NC, self.free_NC = np.empty((2, resources.row_count, resources.width), np.int64)
        self.unclaimed_NC[:, :] = resources.size_NC
        self.free_NC[:, :] = resources.free_NC
        resources.pass_number += 1
        if self.quota is not None:
            self.quota.reset()
        self.victims.clear()
        self.starts.clear()
        self.first_blocked = -1
        self.needs_plan = self.has_started = False
        return 0

    cdef bint is_undecided(self, Py_ssize_t unit) noexcept:
        """Return whether a unit is waiting, submitted to the scheduler or running, and the current plan has not handled it yet."""
        cdef int state = self.jobs.state_P[unit]
        return self.decided_P[unit] != self.resources.pass_number and (state == WAITING or state == RUNNING or state == SUBMITTED)

    cdef int plan_pass(self, bint may_borrow) except -1:
        """Go through the undecided units that their quota admits, and plan to keep, start or suspend each."""
        cdef Py_ssize_t position, unit, job
        cdef bint keeps_running
        for position in range(self.unit_count):
            unit = self.ordered_units[position]
            job = self.jobs.job_P[unit]
            if not self.is_undecided(unit):
                continue
            if self.quota is not None and not self.quota.admits(job, may_borrow):
                continue
            self.decided_P[unit] = self.resources.pass_number
            keeps_running = self.jobs.state_P[unit] == RUNNING and self.keep_running(unit)
            if keeps_running or self.plan_start(unit):  # a running unit that loses its nodes may still be started on others
                if self.quota is not None:
                    self.quota.set_charged(job, True)
            elif self.first_blocked < 0:
                self.first_blocked = unit
        return 0

    cdef bint keep_running(self, Py_ssize_t unit) except -1:
        """Let a running unit keep its resources and return True, or make it a victim if earlier units have claimed them."""
        cdef bint is_enough = self.add_usage(unit, self.unclaimed_NC, -1)
        if is_enough:
            return True
        self.add_usage(unit, self.unclaimed_NC, 1)  # undo the subtraction above
        self.add_usage(unit, self.free_NC, 1)  # its suspension frees its resources
        self.victims.append(unit)
        return False

    cdef bint add_usage(self, Py_ssize_t unit, int64_t[:, ::1] amounts_NC, int sign) except -1:
        """Add a running unit's usage to ``amounts_NC``, or subtract it. Return whether none of the affected amounts is negative."""
        cdef Py_ssize_t pod, column
        cdef const int64_t *used
        cdef int64_t *amounts_C
        cdef bint is_enough = True
        for pod in range(unit, unit + self.jobs.unit_size(self.jobs.job_P[unit])):
            if self.resources.row_P[pod] >= 0:
                used, amounts_C = self.resources.usage_of(pod), &amounts_NC[self.resources.row_P[pod], 0]
                for column in range(self.resources.width):
                    amounts_C[column] += sign * used[column]
                    if used[column] and amounts_C[column] < 0:
                        is_enough = False
        return is_enough

    cdef bint plan_start(self, Py_ssize_t unit) except -1:
        """Plan the start of a unit that is waiting or has just lost its nodes. Return False if it cannot start."""
        cdef NodeResources resources = self.resources
        cdef Py_ssize_t job = self.jobs.job_P[unit]
        cdef const uint8_t[::1] allowed_N
        if self.jobs.state_P[unit] == SUBMITTED:  # its Pods are with the scheduler already
            return False
        if self.blocking and self.first_blocked >= 0:  # it may not overtake a unit that could not start
            return False
        if resources.is_known_not_to_fit(job):
            return False
        cdef UnitRequest request = resources.upper_request(unit)  # treats all its Pods as equal, normally to the largest
        if resources.count(self.unclaimed_NC, &request) < request.count:  # not all its Pods fit
            resources.record_no_fit(job, 0)  # skip the later jobs that have the same requests and run for at least 0 ns, so all of them
            return False
        if self.needs_trial_J[job] == TRIAL_ALWAYS:  # only the scheduler can tell on which nodes the job may run
            allowed_N = self.trials.possible_rows(unit, resources.row_count).view(np.uint8)
            request.allowed_N = &allowed_N[0]
        if unit in self.refused or resources.count(self.unclaimed_NC, &request) < request.count:
            return False
        # Choose the nodes as if the last running units were gone. Then count those units again, since some of them may still fit;
        # ``keep_running`` decides that when the plan reaches them.
        freed_units = self.free_last_units(&request)
        self.starts.append((unit, self.claim_nodes(&request)))
        for other in freed_units:
            self.add_usage(other, self.free_NC, -1)
        return True

    cdef list free_last_units(self, const UnitRequest *request):
        """Add the resources of running units to ``free_NC``, the last unit first, until a request fits. Return those units."""
        cdef Py_ssize_t unit, position = self.unit_count
        cdef list freed_units = []
        cdef bint fits = self.resources.count(self.free_NC, request) >= request.count
        while not fits and position:
            position -= 1
            unit = self.ordered_units[position]
            if self.is_undecided(unit) and self.jobs.state_P[unit] == RUNNING:
                self.add_usage(unit, self.free_NC, 1)
                freed_units.append(unit)
                fits = self.fits_on_nodes_of(unit, request) and self.resources.count(self.free_NC, request) >= request.count
        return freed_units

    cdef bint fits_on_nodes_of(self, Py_ssize_t unit, const UnitRequest *request) noexcept:
        """Return whether a requested Pod fits on one of the nodes of ``unit``. If not, there is no need to recount all nodes."""
        cdef Py_ssize_t pod, row
        for pod in range(unit, unit + self.jobs.unit_size(self.jobs.job_P[unit])):
            row = self.resources.row_P[pod]
            if row >= 0 and self.resources.count_on_node(&self.free_NC[row, 0], request):
                return True
        return False

    cdef list claim_nodes(self, const UnitRequest *request):
        """Assign the requested Pods to the first nodes on which they fit, and return the row of each Pod."""
        cdef NodeResources resources = self.resources
        cdef Py_ssize_t row
        cdef list rows = []
        for row in range(resources.row_count):
            if not request.allowed_N[row]:
                continue
            while len(rows) < request.count and resources.count_on_node(&self.free_NC[row, 0], request):
                # Subtract the Pod from both arrays. The third argument (what is free now) and the fourth (``starts_later``) make both
                # calls choose the GPUs that the scheduler would choose for a Pod that starts now.
                resources.subtract_pod(&self.unclaimed_NC[row, 0], request, &self.free_NC[row, 0], False)
                resources.subtract_pod(&self.free_NC[row, 0], request, &self.free_NC[row, 0], False)
                rows.append(row)
        return rows
