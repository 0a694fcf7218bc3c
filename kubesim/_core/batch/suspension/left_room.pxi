# Find out whether a waiting unit fits in room that a plan had given to Pods which the scheduler then placed elsewhere.
#
# For example, the plan has a short job on node 0, so a later job that needs all of node 0 is blocked. The scheduler prefers node 1 for the
# short job. The later job now fits, and must not wait for the next decision.
#
# That is rare, although the scheduler seldom agrees with the plan. So the queue is searched only if some *shape* of its jobs fits: jobs
# with equal requests and allowed nodes have the same shape. Array suffixes: J jobs, S shapes, R resources.
# A unit is a gang, or one Pod of any other job.


@cython.final
cdef class LeftRoom:
    """The caller reports each change of a job to ``job_changed``, each start to ``note_start``, and each bound Pod to ``pod_added``."""

    cdef Jobs jobs
    cdef NodeResources resources
    cdef Plan plan
    cdef const int64_t[::1] shape_J
    cdef uint8_t[::1] is_counted_J  # whether ``count_S`` includes the job
    cdef int64_t[::1] count_S       # the queued jobs of each shape
    cdef int64_t[::1] sample_S      # any job of each shape that was ever queued
    cdef BitSet queued_shapes       # those whose count is not 0

    # For the current plan:
    cdef Py_ssize_t started_unit    # the last unit that has started, or -1
    cdef list planned_rows          # those of that unit
    cdef list left_rows             # the planned rows of the Pods that may have gone elsewhere. No other has more room than planned
    cdef int64_t[::1] most_free_R   # scratch space: the most that is free on any of those

    def __init__(self, Plan plan not None, shape_J):
        self.plan = plan
        self.jobs = plan.jobs
        self.resources = plan.resources
        self.shape_J = shape_J
        self.is_counted_J = np.zeros(len(shape_J), np.uint8)
        self.count_S, self.sample_S = np.zeros((2, len(shape_J)), np.int64)
        allocate_bits(&self.queued_shapes, len(shape_J))
        self.started_unit = -1
        self.left_rows = []
        self.most_free_R = np.zeros(self.resources.resource_count, np.int64)

    def __dealloc__(self):
        PyMem_Free(self.queued_shapes.words)

    cdef inline void job_changed(self, Py_ssize_t job) noexcept:
        cdef bint is_queued = self.jobs.queued_J[job] > 0
        if is_queued == self.is_counted_J[job]:
            return
        cdef Py_ssize_t shape = self.shape_J[job]
        self.count_S[shape] += 1 if is_queued else -1
        self.is_counted_J[job] = is_queued
        self.sample_S[shape] = job
        set_member(&self.queued_shapes, shape, self.count_S[shape] > 0)

    cdef inline int begin_plan(self) except -1:
        self.started_unit = -1
        if self.left_rows:
            self.left_rows.clear()
        return 0

    cdef inline void note_start(self, Py_ssize_t unit, list planned_rows) noexcept:
        self.started_unit = unit
        self.planned_rows = planned_rows

    cdef inline int pod_added(self, Py_ssize_t pod) except -1:
        if self.plan.first_blocked >= 0 and unit_of(self.jobs, pod) == self.started_unit:
            planned_row = self.planned_rows[pod - self.started_unit]
            # The plan does not record its GPUs, so on the planned node the Pod may still have got other ones.
            if self.resources.row_P[pod] != <Py_ssize_t> planned_row or self.has_single_gpus(pod):
                self.left_rows.append(planned_row)
        return 0

    cdef inline bint has_single_gpus(self, Py_ssize_t pod) noexcept:
        return self.resources.width > self.resources.resource_count and not self.resources.hides_gpus and self.resources.gpu_milli_P[pod]

    cdef bint holds_blocked_unit(self) except -1:
        """After the plan's last start, return whether a unit that it has blocked could start."""
        if not self.left_rows:
            return False
        if self.plan.blocking:
            return self.could_start(self.plan.first_blocked)
        self.read_most_free()
        if not self.holds_queued_shape():
            return False
        cdef Py_ssize_t job = -1
        while (job := next_member(&self.jobs.queued_jobs, job + 1)) >= 0:
            if self.holds_amounts(job) and self.could_start(self.jobs.next_queued(job, start=0)):
                return True
        return False

    cdef int read_most_free(self) except -1:
        cdef Py_ssize_t row, resource
        cdef int64_t most_free
        for resource in range(self.resources.resource_count):
            most_free = 0
            for row in self.left_rows:
                most_free = max(most_free, self.resources.free_NC[row, resource])
            self.most_free_R[resource] = most_free
        return 0

    cdef bint holds_queued_shape(self) noexcept:
        cdef Py_ssize_t shape = -1
        while (shape := next_member(&self.queued_shapes, shape + 1)) >= 0:
            if self.holds_amounts(self.sample_S[shape]):
                return True
        return False

    cdef inline bint holds_amounts(self, Py_ssize_t job) noexcept:
        """Return whether a unit of a job would fit now, with a Pod on a left row, if all its Pods were like the job's smallest."""
        if not is_within(&self.plan.size_JX[job, <int> REQUESTS], &self.most_free_R[0], self.resources.resource_count):
            return False
        cdef Py_ssize_t first_pod = self.jobs.first_pod_J[job]
        cdef UnitRequest lower = self.resources.request_like(first_pod, pod=first_pod + self.jobs.size_J[job] - 1)
        return self.resources.fits_now(&lower)

    cdef bint could_start(self, Py_ssize_t unit) except -1:
        """Return whether a unit waits although it fits in what is free, and in the quota that the plan has left."""
        cdef Quota quota = self.plan.quota
        if self.jobs.state_P[unit] != WAITING or unit in self.plan.refused:
            return False
        if quota is not None and not quota.admits(self.jobs.job_P[unit], quota.borrowing):
            return False
        return self.plan.fit.can_place(unit)
