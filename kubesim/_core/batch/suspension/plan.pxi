# Plan which units keep running, start or are suspended in a decision. suspending.pyx includes this file, and has the rules and the terms.
#
# A *partition* is the set of nodes that a group of jobs may use. Most jobs in a long queue cannot start. So after a few jobs fail to fit in
# a partition, the plan computes upper bounds of the partition's unclaimed capacity (summaries.pyx). It then rules out the waiting jobs that
# exceed these bounds, without testing them on the nodes. A unit is a gang, or one Pod of any other job.

cdef enum:
    BLOCKED_PER_SUMMARY = 4  # a summary costs about as much as testing this many jobs on the nodes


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
    cdef BlockedShapes blocked_shapes  # the shapes of the jobs that did not fit in this plan, which need no second test
    cdef int64_t[:, ::1] unclaimed_NC  # the capacity minus what the plan has assigned to earlier units
    cdef int64_t[:, ::1] free_NC       # that amount minus the usage of later running units; negative where one must be suspended
    cdef int64_t[:, ::1] vacated_NC    # scratch space: ``free_NC`` without the usage of the last running units
    cdef Summaries summaries           # upper bounds of ``unclaimed_NC``, where their version is ``number``
    cdef int64_t[::1] blocked_counts   # by partition: the jobs that have failed a test on its nodes since its last summary

    def __init__(self, FitTest fit, RankedOrder order, BlockedShapes blocked_shapes, bint blocking, Quota quota):
        self.fit = fit
        self.resources = fit.resources
        self.jobs = fit.resources.jobs
        self.blocked_shapes = blocked_shapes
        self.blocking = blocking
        self.final = fit.final
        self.quota = quota
        self.order = order
        self.size_JX = order.job_filter.size_JX
        self.summaries = Summaries(self.resources, self.size_JX)
        self.blocked_counts = np.zeros(self.summaries.count, np.int64)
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
        self.blocked_shapes.clear()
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
        if self.blocking or has_blocked_shape(self.blocked_shapes, job, run_time_ns=0):  # run times matter only to backfilling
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

    cdef int note_no_room(self, Py_ssize_t job) except -1:
        """Record that a job does not fit in what is unclaimed. From time to time, summarise its partition again."""
        cdef Py_ssize_t partition = partition_of(self.resources, job)
        self.blocked_shapes.add(job, run_time_ns=0)
        self.blocked_counts[partition] += 1
        if self.blocked_counts[partition] == BLOCKED_PER_SUMMARY:
            self.blocked_counts[partition] = 0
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
            self.note_no_room(job)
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
