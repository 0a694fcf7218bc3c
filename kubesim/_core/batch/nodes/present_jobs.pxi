# Track the jobs that run or wait, and whether they are alike. node_model.pyx includes this file, and explains the terms.
#
# ``test`` compares all present jobs on all nodes. Two shortcuts make that rare:
#
# - While the jobs are alike, a new one is compared only with the minimum and the maximum of their requests. That range still covers the
#   jobs that have left. So a new job that does not match it proves nothing, and a full test must follow.
# - If a test finds the jobs unlike, it records the few that have shown it, such as one of 2 cores and one of 4. The jobs stay unlike
#   until one of these witnesses leaves.

cdef enum:
    SAMPLED_ROWS = 4  # unlike jobs mostly differ on the first nodes already; shrinks to 1


@cython.final
cdef class PresentJobs:
    """The present jobs, and the real nodes on which they are compared."""

    def __init__(self, NodeResources resources not None):
        cdef Py_ssize_t job_count = resources.jobs.size_J.shape[0]
        self.resources = resources
        self.size_NC = np.array(resources.size_NC)
        self.allowed_MN = resources.allowed_MN
        self.presence_J = <Presence *> zeroed(job_count * sizeof(Presence))
        self.members = <int32_t *> zeroed(job_count * sizeof(int32_t))
        self.refused = set()
        self.least_R = <int64_t *> zeroed(2 * resources.resource_count * sizeof(int64_t))
        self.most_R = self.least_R + resources.resource_count
        self.alike_version_M = <int64_t *> zeroed(self.allowed_MN.shape[0] * sizeof(int64_t))

    def __dealloc__(self):
        PyMem_Free(self.presence_J)
        PyMem_Free(self.members)
        PyMem_Free(self.least_R)
        PyMem_Free(self.slots_N)
        PyMem_Free(self.alike_version_M)

    cdef void add(self, Py_ssize_t job) noexcept:
        cdef Presence *presence = &self.presence_J[job]
        self.members[self.count] = job
        self.count += 1
        presence.position = self.count
        presence.has_share = has_share(self.resources, job)
        self.share_count += presence.has_share
        self.pod_count += pod_count_of(self.resources, job)
        if self.are_alike and not joins(self, job, self.size_NC.shape[0]):
            forget_test(self)

    cdef int remove(self, Py_ssize_t job) except -1:
        """Note that a job has ended, or can never run. It need not be present."""
        cdef Presence *presence = &self.presence_J[job]
        if not presence.position:
            return 0
        # Fill the gap in ``members`` with the last one.
        self.count -= 1
        cdef Py_ssize_t last = self.members[self.count]
        self.members[presence.position - 1] = last
        self.presence_J[last].position = presence.position
        presence.position = 0
        self.share_count -= presence.has_share
        self.pod_count -= pod_count_of(self.resources, job)
        if presence.witnessed == self.test_count and not self.are_alike:
            forget_test(self)
        if self.refused:
            self.refused.discard(job)
        return 0

    cdef int test(self) except -1:
        """Find out whether the jobs are alike, and if so count the slots."""
        cdef Py_ssize_t row_count = self.size_NC.shape[0]
        if not self.count:
            return 0
        self.slots_N = <int64_t *> reallocate(self.slots_N, row_count * sizeof(int64_t))
        self.is_tested = True
        self.are_alike = (row_count <= SAMPLED_ROWS or are_alike_on(self, SAMPLED_ROWS)) and are_alike_on(self, row_count)
        return 0


cdef inline void forget_test(PresentJobs self) noexcept:
    self.is_tested = False
    self.are_alike = False


cdef inline Py_ssize_t pod_count_of(NodeResources resources, Py_ssize_t job) noexcept:
    """Return how many Pods a job has in the trace. Those that an allocator adds are like them, but have their indexes elsewhere."""
    return resources.jobs.progress.nominal_size_J[job]


cdef inline bint has_share(NodeResources resources, Py_ssize_t job) noexcept:
    cdef Py_ssize_t pod, first_pod = resources.jobs.first_pod_J[job]
    if resources.width == resources.resource_count:  # no Pod of the trace has one
        return False
    for pod in range(first_pod, first_pod + pod_count_of(resources, job)):
        if resources.gpu_milli_P[pod] % <int64_t> WHOLE_GPU:
            return True
    return False


cdef inline const int64_t *smallest_request(NodeResources resources, Py_ssize_t job) noexcept:
    return &resources.request_PR[resources.jobs.first_pod_J[job] + pod_count_of(resources, job) - 1, 0]  # that of its last Pod


cdef inline int64_t count_on_empty(NodeResources resources, const int64_t *size_C, const int64_t *request_R) noexcept:
    """Return how many Pods with a request fit on an empty node."""
    cdef Py_ssize_t resource
    cdef int64_t count = INT64_MAX  # every Pod requests the last resource, which counts Pods
    for resource in range(resources.resource_count):
        if request_R[resource]:
            count = min(count, quotient(max(size_C[resource], 0), request_R[resource]))
    return count


cdef inline bint is_same_size(NodeResources resources, const int64_t *size_C, const int64_t *other_C) noexcept:
    """Return whether two nodes have equal resources. ``other_C`` may be NULL. For so few amounts, ``memcmp`` would be slower."""
    cdef Py_ssize_t resource
    cdef int64_t different_bits = 0
    if other_C == NULL:
        return False
    for resource in range(resources.resource_count):
        different_bits |= size_C[resource] ^ other_C[resource]
    return not different_bits


# ---- likeness --------------------------------------------------------------------------------------------------------------------

cdef bint are_alike_on(PresentJobs self, Py_ssize_t row_count) noexcept:
    """Return whether all jobs are alike on the first ``row_count`` nodes, and count the slots of those.

    The latest jobs are compared first, since they will probably be witnesses for longest.
    """
    cdef NodeResources resources = self.resources
    cdef Py_ssize_t position, row, job = self.members[self.count - 1]
    cdef const uint8_t *allowed_N = nodes_of(resources, job, self.allowed_MN, resources.narrowed)
    self.test_count += 1
    self.range_version += 1
    memcpy(self.least_R, smallest_request(resources, job), resources.resource_count * sizeof(int64_t))
    memcpy(self.most_R, self.least_R, resources.resource_count * sizeof(int64_t))
    self.slot_count = 0
    cdef const int64_t *counted_C = NULL
    cdef int64_t count = 0
    for row in range(row_count):
        if allowed_N[row] and not is_same_size(resources, &self.size_NC[row, 0], counted_C):
            counted_C = &self.size_NC[row, 0]
            count = count_on_empty(resources, counted_C, self.least_R)
        self.slots_N[row] = count if allowed_N[row] else 0
        self.slot_count += self.slots_N[row]
    self.presence_J[job].witnessed = self.test_count

    cdef int64_t old_version
    cdef bint has_joined
    for position in reversed(range(self.count)):
        job = self.members[position]
        old_version = self.range_version
        has_joined = joins(self, job, row_count)
        # A job is a witness if it has failed, or has widened the range with which a later one fails.
        if not has_joined or self.range_version != old_version:
            self.presence_J[job].witnessed = self.test_count
        if not has_joined:
            return False
    return True


cdef bint joins(PresentJobs self, Py_ssize_t job, Py_ssize_t row_count) noexcept:
    """Include a job's Pods in the range of requests. Return whether the first nodes still have the same slots for all jobs."""
    cdef NodeResources resources = self.resources
    cdef Py_ssize_t row, mask = resources.mask_J[job]
    cdef const uint8_t *allowed_N = nodes_of(resources, job, self.allowed_MN, resources.narrowed)
    # Whether the answer holds for every job with this mask whose requests are within the range.
    cdef bint stands_for_mask = allowed_N == &self.allowed_MN[mask, 0]
    cdef const int64_t *size_C
    cdef const int64_t *passed_C = NULL  # the size of the last node with slots; equal nodes have equal slots
    widen_range(self, job)
    if resources.domains is not None and spans_domains(self, job, row_count):
        return False
    if stands_for_mask and self.alike_version_M[mask] == self.range_version:
        return True
    for row in range(row_count):
        size_C = &self.size_NC[row, 0]
        if self.slots_N[row]:
            if not allowed_N[row]:
                return False
            if is_same_size(resources, size_C, passed_C):
                continue
            passed_C = size_C
            if count_on_empty(resources, size_C, self.least_R) != self.slots_N[row]:
                return False
            if count_on_empty(resources, size_C, self.most_R) != self.slots_N[row]:
                return False
        elif allowed_N[row] and count_on_empty(resources, size_C, self.least_R):
            # The other jobs cannot use this node, so this one must not either. ``least_R`` fits, but may be smaller than any real Pod.
            if count_on_empty(resources, size_C, smallest_request(resources, job)):
                return False
            stands_for_mask = False
    if stands_for_mask:
        self.alike_version_M[mask] = self.range_version
    return True


cdef bint spans_domains(PresentJobs self, Py_ssize_t job, Py_ssize_t row_count) noexcept:
    """Return whether a job has a topology, and the slots of the first nodes are in several of its domains."""
    cdef const int32_t *domain_N = topology_of(self.resources.domains, job).domain_N
    cdef Py_ssize_t row
    cdef int32_t last_domain = -1
    for row in range(0 if domain_N == NULL else row_count):
        if self.slots_N[row]:
            if last_domain not in (-1, domain_N[row]):
                return True
            last_domain = domain_N[row]
    return False


cdef inline void widen_range(PresentJobs self, Py_ssize_t job) noexcept:
    cdef Py_ssize_t pod, resource, first_pod = self.resources.jobs.first_pod_J[job]
    cdef Py_ssize_t pod_count = pod_count_of(self.resources, job)
    cdef const int64_t *first_R = &self.resources.request_PR[first_pod, 0]
    cdef Py_ssize_t width = self.resources.resource_count
    cdef int64_t amount
    if pod_count > 1 and not memcmp(first_R, first_R + width, (pod_count - 1) * width * sizeof(int64_t)):
        pod_count = 1  # each Pod equals the next one
    for pod in range(first_pod, first_pod + pod_count):
        for resource in range(self.resources.resource_count):
            amount = self.resources.request_PR[pod, resource]
            if not self.least_R[resource] <= amount <= self.most_R[resource]:
                self.least_R[resource] = min(self.least_R[resource], amount)
                self.most_R[resource] = max(self.most_R[resource], amount)
                self.range_version += 1


# ---- changes of the nodes --------------------------------------------------------------------------------------------------------

cdef bint is_any_concerned(
    PresentJobs self, int64_t[:, ::1] size_NC, const uint8_t[:, ::1] allowed_MN, dict narrowed, touched_rows, list changed_rows
) except -1:
    """Return whether the change to these nodes concerns any job.

    It does if the job gains or loses a node, or if one of its nodes has another amount of a resource that it requests.
    """
    cdef NodeResources resources = self.resources
    cdef Py_ssize_t job, row, resource
    cdef const int64_t *request_R
    cdef const uint8_t *old_N
    cdef const uint8_t *new_N
    cdef bint has_held, holds_now
    for job in self.members[: self.count]:
        request_R = smallest_request(resources, job)
        old_N = nodes_of(resources, job, self.allowed_MN, resources.narrowed)
        new_N = nodes_of(resources, job, allowed_MN, narrowed)
        has_other_mask = narrowed is not None and narrowed.get(job) != resources.narrowed.get(job)
        for row in range(size_NC.shape[0]) if has_other_mask else changed_rows:
            has_held = row < self.size_NC.shape[0] and old_N[row] and count_on_empty(resources, &self.size_NC[row, 0], request_R) > 0
            holds_now = new_N[row] and count_on_empty(resources, &size_NC[row, 0], request_R) > 0
            if has_held != holds_now:
                return True
            if not holds_now:
                continue
            for resource in range(resources.resource_count):
                if size_NC[row, resource] != self.size_NC[row, resource] and requests(resources, job, resource):
                    return True
        if job in self.refused:  # a filter may read anything of a node
            for row in touched_rows:
                if new_N[row] and count_on_empty(resources, &size_NC[row, 0], request_R):
                    return True
    return False


cdef int copy_sizes(PresentJobs self, int64_t[:, ::1] size_NC, list changed_rows) except -1:
    """Take the sizes of some nodes, or with None of all."""
    cdef Py_ssize_t row
    if changed_rows is None:
        self.size_NC = np.array(size_NC)
        return 0
    for row in changed_rows:
        memcpy(&self.size_NC[row, 0], &size_NC[row, 0], size_NC.strides[0])
    return 0


cdef bint stay_alike(PresentJobs self, list changed_rows) except -1:
    """Count the slots of the nodes that have changed, and return True if the jobs are surely still alike. If not, a test must follow."""
    cdef NodeResources resources = self.resources
    cdef Py_ssize_t row, mask
    cdef int64_t count
    if not self.are_alike or resources.narrowed is not None:
        return False
    for row in changed_rows:
        for mask in range(1, self.allowed_MN.shape[0]):
            if self.allowed_MN[mask, row] != self.allowed_MN[0, row]:
                return False
        count = count_on_empty(resources, &self.size_NC[row, 0], self.least_R) if self.allowed_MN[0, row] else 0
        if count and count != count_on_empty(resources, &self.size_NC[row, 0], self.most_R):
            return False
        self.slot_count += count - self.slots_N[row]
        self.slots_N[row] = count
    return True


cdef list find_changed_rows(PresentJobs self, int64_t[:, ::1] size_NC, const uint8_t[:, ::1] allowed_MN):
    """Return the nodes that are new, or have another size or other masks."""
    cdef Py_ssize_t row, mask, old_count = self.size_NC.shape[0]
    cdef set rows = set(range(old_count, size_NC.shape[0]))
    for row in range(old_count):
        if not is_same_size(self.resources, &size_NC[row, 0], &self.size_NC[row, 0]):
            rows.add(row)
    for mask in range(allowed_MN.shape[0]):
        for row in range(old_count):
            if allowed_MN[mask, row] != self.allowed_MN[mask, row]:
                rows.add(row)
    return list(rows)


cdef inline bint requests(NodeResources resources, Py_ssize_t job, Py_ssize_t resource) noexcept:
    return resources.request_PR[resources.jobs.first_pod_J[job], resource] > 0  # a job's first Pod is its largest
