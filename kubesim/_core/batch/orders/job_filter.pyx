"""A quick test that rules out the jobs of a batch queue that certainly cannot start.

A queue may be long while the cluster is nearly full, so testing every job on every node would be slow. Instead, ``JobFilter`` compares a
job's *profile* with the remaining quota, and with a summary of the free resources in its *partition*, the nodes that it may use.

A profile is one vector of integers. Its first three parts are the job's *size*, and the last is there only with a ``QuotaGuard``::

    estimated run time | Pods that start together | requests of its smallest Pod | demand for quota | 0 for its owner's first job, else 1

Array suffixes give the dimensions: J jobs, O quota owners, K resources with a quota, X columns of a job's size, N nodes, C their columns.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.stdint cimport INT64_MAX
from libc.string cimport memcpy

from kubesim._core.batch.memory cimport reallocate, zeroed
from kubesim._core.batch.nodes.domains cimport no_topology
from kubesim._core.batch.nodes.final_room cimport room_version
from kubesim._core.batch.nodes.node_resources cimport UnitRequest, partition_of
from kubesim._core.batch.nodes.partitions cimport Partition
from kubesim._core.batch.nodes.summaries cimport GPU_MILLI, POD_COUNT, REQUESTS, RUN_TIME_NS, Summary, may_hold
from kubesim._core.replay.position cimport ENDLESS

import numpy as np

cdef enum:
    ROWS_PER_POD = 8       # summarising this many nodes costs about as much as testing one Pod on all nodes
    ROWS_PER_JOB = 2       # summarising this many costs about as much as testing one job by its domains
    ASKED_ROWS_MIN = 16    # a smaller partition is always summarised


cdef class QuotaGuard:
    """The interface of owner_heads.pyx, which reserves the quota of the job at the head of each owner's queue."""

    cdef bint is_head(self, Py_ssize_t job) noexcept:
        return False

    cdef bint holds_back(self, Py_ssize_t owner, int64_t run_time_ns, const int64_t *demand_K, bint may_be_head) except -1:
        """Return whether a job of an owner would delay the head. If so, any longer or larger job would too."""
        raise NotImplementedError


@cython.final
cdef class JobFilter:
    """Necessary conditions for a job to start: enough free resources and enough quota.

    If a profile passes, so does every smaller one. Testing the elementwise minimum of many profiles can therefore rule out all of them.

    Args:
        size_JX: Each job's size.
        quota: How much each owner of jobs may still use; None without quotas.
        resources: What is free on each node; None if the sizes have no columns.
        timeline: The resources that backfilling has reserved for waiting jobs; None without backfilling.
        guard: The quota that backfilling has reserved besides, or None.
    """

    def __init__(self, size_JX, Quota quota, NodeResources resources=None, Timeline timeline=None, QuotaGuard guard=None):
        self.guard = guard
        self.size_JX = size_JX
        self.quota = quota
        self.resources = resources
        self.timeline = timeline
        self.size_width = size_JX.shape[1]
        self.width = self.size_width + (0 if quota is None else quota.width + (guard is not None))
        self.profile = <int64_t *> zeroed(self.width * sizeof(int64_t))
        if self.size_width:
            self.free_now = Summaries(resources, size_JX)
        if timeline is not None:
            self.unreserved = Summaries(resources, size_JX)
            self.final_free = Summaries(resources, size_JX)
        if quota is not None:
            self.skipped_O = np.zeros(quota.left_OK.shape[0], np.int64)
        self.generation = 1  # an owner's jobs are skipped while its entry in ``skipped_O`` equals this number

    def __dealloc__(self):
        PyMem_Free(self.profile)
        PyMem_Free(self.unreserved_NC)

    cdef void reset(self, bint checks_quota, bint may_borrow) noexcept:
        """Reset the conditions: stop checking free resources, and stop skipping the owners in ``skipped_O``."""
        self.generation += 1
        self.checks_resources = False
        self.checks_final = False
        self.checks_quota = checks_quota and self.quota is not None
        self.may_borrow = may_borrow

    cdef void skip_owner(self, Py_ssize_t owner) noexcept:
        """Let no job of an owner pass until ``reset``."""
        self.skipped_O[owner] = self.generation

    cdef void check_free(self) noexcept:
        """Check free resources from now on. Call this again after a job has started, or has got a reservation."""
        cdef bint has_reservation = self.timeline is not None and self.timeline.first_ns != ENDLESS
        self.until_reservation_ns = self.timeline.first_ns - self.timeline.now_ns if has_reservation else INT64_MAX
        self.unreserved_version += 1
        self.asked_count = 0
        self.checks_resources = not goes_by_domains(self) or self.resources.jobs.queued_count * ROWS_PER_JOB > self.resources.row_count

    cdef void shorten(self, Py_ssize_t job, int64_t run_time_ns) noexcept:
        """Lower the run time in a job's size, which must not exceed that of any of its units. Call ``Order.update`` afterwards."""
        if self.timeline is not None:
            self.size_JX[job, <int> RUN_TIME_NS] = min(self.size_JX[job, <int> RUN_TIME_NS], run_time_ns)

    cdef const int64_t *profile_of(self, Py_ssize_t job) noexcept:
        """Return a job's profile, which is valid until the next call. A job that has its quota, or a claim on it, demands none."""
        cdef Py_ssize_t column
        if self.quota is None and self.size_width:
            return &self.size_JX[job, 0]
        for column in range(self.size_width):
            self.profile[column] = self.size_JX[job, column]
        if self.quota is None:
            return self.profile
        cdef bint has_demand = not (self.quota.is_charged(job) or self.quota.claim_J[job])
        for column in range(self.quota.width):
            self.profile[self.size_width + column] = self.quota.demand_JK[job, column] if has_demand else 0
        if self.guard is not None:
            self.profile[self.width - 1] = not self.guard.is_head(job)
        return self.profile

    cdef int check_profile(self, const int64_t *profile, Py_ssize_t owner, Py_ssize_t partition) except -1:
        """Return PASSES if a job with this profile may be able to start, and otherwise HELD_BACK or TOO_LARGE.

        ``owner`` and ``partition`` may be SEVERAL. Without quotas, ``owner`` must be.
        """
        if owner != SEVERAL and self.skipped_O[owner] == self.generation:
            return HELD_BACK
        if self.checks_quota and lacks_quota(self, profile, owner):
            return HELD_BACK
        if partition == SEVERAL:
            return PASSES
        if not self.checks_resources:
            return HELD_BACK if self.checks_final and not fits_finally(self, profile, partition) else PASSES
        if not fits_now(self, profile, partition):
            return TOO_LARGE
        # Backfilling reserves resources for a waiting job from some future time. Only a job that ends by then may use them.
        if profile[<int> RUN_TIME_NS] > self.until_reservation_ns and not fits_unreserved(self, profile, partition):
            return HELD_BACK
        return PASSES

    cdef int check_job(self, Py_ssize_t job) except -1:
        cdef Py_ssize_t owner = SEVERAL if self.quota is None else self.quota.owner_J[job]
        cdef Py_ssize_t partition = partition_of(self.resources, job) if self.checks_resources or self.checks_final else SEVERAL
        return self.check_profile(self.profile_of(job), owner, partition)


cdef inline bint goes_by_domains(JobFilter self) noexcept:
    """Return whether the strategy may test jobs by the cached room of each domain. That is faster than a pass over the nodes, and exact."""
    return self.resources.rooms is not None and self.resources.is_indexed


cdef inline bint lacks_quota(JobFilter self, const int64_t *profile, Py_ssize_t owner) except -1:
    cdef const int64_t *demand_K = profile + self.size_width
    if not self.quota.covers(demand_K, owner, self.may_borrow):
        return True
    if self.guard is None or owner == SEVERAL:
        return False
    return self.guard.holds_back(owner, profile[<int> RUN_TIME_NS], demand_K, may_be_head=not profile[self.width - 1])


cdef inline bint fits_now(JobFilter self, const int64_t *size, Py_ssize_t partition) except -1:
    cdef const Summary *summary = &self.free_now.items[partition]
    cdef const int64_t *free_NC = &self.resources.free_NC[0, 0]
    cdef int64_t version = self.resources.partitions.items[partition].changed_at
    if summary.version != version:
        if prefers_nodes(self, size, partition):
            return ask_nodes(self, size, partition, is_unreserved=False)
        self.free_now.read(partition, free_NC, version)
    return may_hold(summary, size) and fits_node_by_node(self, size, summary, free_NC)


cdef inline bint fits_unreserved(JobFilter self, const int64_t *size, Py_ssize_t partition) except -1:
    cdef const Summary *summary = &self.unreserved.items[partition]
    if summary.version != self.unreserved_version:
        if prefers_nodes(self, size, partition):
            return ask_nodes(self, size, partition, is_unreserved=True)
        read_unreserved(self, partition)
    return may_hold(summary, size) and fits_node_by_node(self, size, summary, self.unreserved_NC)


cdef bint fits_finally(JobFilter self, const int64_t *size, Py_ssize_t partition) except -1:
    cdef const Summary *summary = &self.final_free.items[partition]
    cdef const int64_t *free_NC = self.timeline.final.room_NC()
    if summary.version != room_version(self.timeline.final):
        self.final_free.read(partition, free_NC, room_version(self.timeline.final))
    return may_hold(summary, size) and fits_node_by_node(self, size, summary, free_NC)


cdef inline bint prefers_nodes(JobFilter self, const int64_t *size, Py_ssize_t partition) noexcept:
    """Return whether it is too early for a new summary. A short queue tests only a few jobs before the nodes change again."""
    if not self.resources.is_indexed or goes_by_domains(self):
        return False
    cdef int64_t pod_count = self.asked_count + size[<int> POD_COUNT]
    return ASKED_ROWS_MIN + pod_count * ROWS_PER_POD <= self.resources.partitions.items[partition].row_count


cdef bint ask_nodes(JobFilter self, const int64_t *size, Py_ssize_t partition, bint is_unreserved) noexcept:
    """Return whether a job of this size fits in what is free now, or in what stays free once the first reservation has begun."""
    cdef const Partition *nodes = &self.resources.partitions.items[partition]
    cdef UnitRequest request = request_of(size, nodes)
    cdef int64_t total = 0
    self.asked_count += request.count
    self.resources.shortcuts.filtered_by_nodes += 1
    # A search of the queue tests many similar sizes in a row, so the node that had room for the last one usually has room again.
    cdef Py_ssize_t position = self.roomy_entry - nodes.first_entry
    if 0 <= position < nodes.row_count and count_on(self, nodes.rows[position], &request, is_unreserved) >= request.count:
        return True
    position = -1
    while total < request.count and (position := self.resources.next_with_room(&request, position + 1)) >= 0:
        total += count_on(self, nodes.rows[position], &request, is_unreserved)
        self.roomy_entry = nodes.first_entry + position
    return total >= request.count


cdef inline int64_t count_on(JobFilter self, Py_ssize_t row, const UnitRequest *request, bint is_unreserved) noexcept:
    """Return how many of the requested Pods fit on one node, as ``ask_nodes`` counts them."""
    cdef const int64_t *free_C = &self.resources.free_NC[row, 0]
    if is_unreserved:
        free_C = self.timeline.min_free_until(row, self.timeline.first_ns + 1)
    return self.resources.count_on_node(free_C, request)


cdef inline UnitRequest request_of(const int64_t *size, const Partition *nodes) noexcept:
    return UnitRequest(size + <int> REQUESTS, nodes, NULL, size[<int> GPU_MILLI], size[<int> POD_COUNT], no_topology())


cdef int read_unreserved(JobFilter self, Py_ssize_t partition) except -1:
    """Summarise what stays free in a partition once the first reservation has begun."""
    cdef const Partition *nodes = &self.resources.partitions.items[partition]
    cdef Py_ssize_t position, row, width = self.resources.width
    cdef Py_ssize_t row_bytes = width * sizeof(int64_t)
    cdef int64_t until_ns = self.timeline.first_ns + 1  # + 1 includes that reservation
    if self.unreserved_bytes < self.resources.row_count * row_bytes:
        self.unreserved_NC = <int64_t *> reallocate(self.unreserved_NC, self.resources.row_count * row_bytes)
        self.unreserved_bytes = self.resources.row_count * row_bytes
    for position in range(nodes.row_count):
        row = nodes.rows[position]
        memcpy(self.unreserved_NC + row * width, self.timeline.min_free_until(row, until_ns), row_bytes)
    return self.unreserved.read(partition, self.unreserved_NC, self.unreserved_version)


cdef inline bint fits_node_by_node(JobFilter self, const int64_t *size, const Summary *summary, const int64_t *free_NC) noexcept:
    """Test what a summary cannot show: whether the free amounts are too scattered over the nodes for a gang, or over a node's GPUs."""
    if (size[<int> POD_COUNT] == 1 or self.resources.has_one_node or goes_by_domains(self)) and not size[<int> GPU_MILLI]:
        return True
    cdef Partition usable
    usable.rows = summary.usable_rows
    usable.row_count = summary.usable_count
    cdef UnitRequest request = request_of(size, &usable)
    return self.resources.fits(free_NC, &request)
