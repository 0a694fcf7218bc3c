"""The batch queue's model of the free resources on each node, which lets it check whether a job fits without calling the scheduler.

The model is a matrix, ``free_NC``, with a row for each node and a column for each resource. If Pods share GPUs, there is also a column for
each individual GPU, in thousandths.

To test whether a unit fits, its Pods are treated as identical, and the numbers that fit on each node are added up. For example,
nodes with 5 and 3 free CPUs take 2 + 1 Pods of 2 CPUs each, so a gang of three such Pods fits and a gang of four does not. If the Pods
differ in size and counting is not conclusive, packing.pxi places them one by one. For a job with a topology, only whole segments in
each domain count (domains.pyx).

The suffix of an array's name gives its dimensions: J jobs, P Pods, N nodes, R resources, C columns, M distinct sets of allowed nodes.
A unit is a gang, or one Pod of any other job.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.stdint cimport INT64_MAX
from libc.string cimport memcpy

from kubesim._core.batch.jobs cimport size_of
from kubesim._core.batch.memory cimport reallocate
from kubesim._core.batch.nodes.domains cimport (
    Domain, RowList, add_room, clear_room, in_segments, no_topology, note_node_change, rows_in, topology_of,
)
from kubesim._core.batch.nodes.fronts cimport POINTS_MAX, add_point, is_within, is_within_front
from kubesim._core.batch.nodes.partitions cimport note_change

import numpy as np

cdef enum:
    BLOCK_BITS = 4  # a block has 16 entries of ``Partitions.rows``

cdef int64_t UNKNOWN = INT64_MAX  # as the most that is free in a block, it rules out no request

include "packing.pxi"
include "segments.pxi"


@cython.final
cdef class NodeResources:
    """The capacity and the free resources of all nodes. Call ``resize`` before any other method.

    Of the ``width`` columns, the first ``resource_count`` are the resources, and any others are the individual GPUs. The first
    ``placed_count`` entries of ``placed`` are the Pods that have a node, in no order. ``position_P`` is each one's index there, and
    ``row_P`` is the row of its node, or -1.

    Args:
        request_PR: Each Pod's requests. The first Pod of a gang must request the most of each resource, and the last Pod the least.
        gpu_milli_P: Each Pod's GPU request, in thousandths of a GPU.
        mask_J: Each job's row in ``allowed_MN`` (see ``resize``), which marks the nodes that its selectors and tolerations allow.
        partitions: Lists those nodes, and is told of each change to them.
    """

    def __init__(self, Jobs jobs not None, request_PR, gpu_milli_P, mask_J, Partitions partitions not None):
        self.jobs = jobs
        self.request_PR = request_PR
        self.gpu_milli_P = gpu_milli_P
        self.mask_J = mask_J
        self.partitions = partitions
        self.resource_count = request_PR.shape[1]
        self.row_P = np.full(len(request_PR), -1, np.int32)
        self.placed = np.empty(len(request_PR), np.int32)
        self.position_P = np.empty(len(request_PR), np.int32)
        self.devices = {}
        self.repeated_column = -1

    def __dealloc__(self):
        PyMem_Free(self.most_free_BR)
        PyMem_Free(self.groups)
        PyMem_Free(self.group_points)

    def resize(self, size_NC, allowed_MN):
        """Set each node's capacity and the sets of allowed nodes. ``NodeModel`` takes their later changes."""
        self.nodes_version += 1
        self.lay_out(size_NC, allowed_MN)

    cdef int lay_out(self, size_NC, allowed_MN) except -1:
        """Do ``resize`` for another model of the same nodes."""
        cdef Py_ssize_t position, pod
        self.row_count, self.width = size_NC.shape
        self.has_one_node = self.row_count == 1 or self.is_pooled
        self.size_NC = size_NC.copy()
        self.free_NC = size_NC.copy()
        self.scratch_NC = size_NC.copy()
        self.usage_C = np.zeros(self.width, np.int64)
        for position in range(self.placed_count):
            pod = self.placed[position]
            add_scaled(&self.free_NC[self.row_P[pod], 0], self.usage_of(pod), -1, self.width)
        self.allowed_MN = allowed_MN.view(np.uint8)
        return finish_layout(self, keeps_partitions=False)

    def change_rows(self, int64_t[:, ::1] size_NC, const uint8_t[:, ::1] allowed_MN, list rows):
        """Do ``lay_out`` if only these rows have changed."""
        cdef Py_ssize_t row
        cdef bint keeps_partitions = True
        for row in rows:
            add_scaled(&self.free_NC[row, 0], &self.size_NC[row, 0], -1, self.width)
            add_scaled(&self.free_NC[row, 0], &size_NC[row, 0], 1, self.width)
            memcpy(&self.size_NC[row, 0], &size_NC[row, 0], size_NC.strides[0])
            keeps_partitions &= self.is_closed(row) or is_listed(self.partitions, allowed_MN, row)
        self.allowed_MN = allowed_MN
        finish_layout(self, keeps_partitions)

    def change_slots(self, int64_t slot_count, list moves):
        """Do ``lay_out`` for the pooled node. ``moves`` has a pair (Pod, former row) for each Pod that is in another row now."""
        cdef Py_ssize_t row, pod, column = self.resource_count - 1
        self.free_NC[0, column] += slot_count - self.size_NC[0, column]
        self.size_NC[0, column] = slot_count
        for pod, row in moves:
            add_scaled(&self.free_NC[row, 0], self.usage_of(pod), 1, self.width)
            add_scaled(&self.free_NC[self.row_P[pod], 0], self.usage_of(pod), -1, self.width)
        finish_layout(self, keeps_partitions=True)

    def allow_shortcuts(self, Py_ssize_t indexed_nodes_min, int64_t work_allowance, int group_bits):
        """Let the parts of the queue, which must be built afterwards, skip the nodes that cannot matter. That changes no result.

        Args:
            indexed_nodes_min: With fewer nodes, no index is built.
            work_allowance: A queue that suspends jobs drops its index once that has wasted this much ``NodeIndex.work`` per node.
            group_bits: A search for room skips groups of ``1 << group_bits`` nodes.
        """
        self.takes_shortcuts = True
        self.indexed_nodes_min = indexed_nodes_min
        self.work_allowance = work_allowance * self.row_count
        self.group_bits = group_bits
        if self.domains is not None:
            self.rooms = DomainRooms(self.domains, self.resource_count)
        reset_bounds(self)

    cdef bint is_closed(self, Py_ssize_t row) noexcept:
        """Return whether a node takes no new Pod, as when it is cordoned or gone. Such a node has no capacity, but may still have Pods."""
        return not self.size_NC[row, self.resource_count - 1]  # the last resource is the number of Pods

    def free(self):
        """Return a copy of ``free_NC``."""
        return np.array(self.free_NC)

    def placed_pods(self):
        """Return the Pods that have a node."""
        cdef Py_ssize_t position
        return [self.placed[position] for position in range(self.placed_count)]

    # ---- requests ------------------------------------------------------------------------------------------------------------

    cdef UnitRequest request_like(self, Py_ssize_t unit, Py_ssize_t pod) noexcept:
        """Return the request of a unit as if all its Pods were like ``pod``."""
        cdef Py_ssize_t job = self.jobs.job_P[unit]
        cdef int64_t gpu_milli = self.gpu_milli_P[pod] if self.width > self.resource_count and not self.hides_gpus else 0
        cdef const Partition *partition = &self.partitions.items[partition_of(self, job)]
        cdef const uint8_t *allowed_N = &self.allowed_MN[self.mask_J[job], 0]
        if self.narrowed is not None and not self.is_pooled:
            allowed_N = narrowed_nodes(self, job)
        cdef Topology topology = no_topology()
        if self.domains is not None and not self.has_one_node:
            topology = topology_of(self.domains, job)
        return UnitRequest(&self.request_PR[pod, 0], partition, allowed_N, gpu_milli, size_of(self.jobs, unit), topology)

    cdef UnitRequest minimum_request(self, Py_ssize_t unit) noexcept:
        """Return a lower bound of a unit's request: all its Pods count as its smallest Pod."""
        return self.request_like(unit, unit + size_of(self.jobs, unit) - 1)

    cdef int64_t count_on_node(self, const int64_t *free_C, const UnitRequest *request) noexcept:
        """Return how many of the requested Pods fit in the free resources of one node, up to ``request.count``."""
        cdef int64_t pod_count = request.count
        cdef Py_ssize_t column
        if not has_amounts(free_C, request.amounts, self.resource_count):
            return 0
        for column in range(self.resource_count):
            if pod_count > 1 and request.amounts[column]:
                is_only_one = free_C[column] >> 1 < request.amounts[column]  # as when each Pod takes a whole node; that needs no division
                pod_count = 1 if is_only_one else min(pod_count, quotient(free_C[column], request.amounts[column]))
        if not request.gpu_milli:
            return pod_count
        # A Pod needs either a share of one GPU, or some whole GPUs.
        cdef int64_t milli_per_gpu = min(request.gpu_milli, <int64_t> WHOLE_GPU)
        cdef int64_t gpus_per_pod = quotient(request.gpu_milli, milli_per_gpu)
        cdef int64_t free_shares = 0  # how many times ``milli_per_gpu`` fits on the node's GPUs
        for column in range(self.resource_count, self.width):
            free_shares += quotient(max(free_C[column], 0), milli_per_gpu)
        return min(pod_count, quotient(free_shares, gpus_per_pod))

    cdef int64_t count_in_domain(self, const UnitRequest *request, Py_ssize_t domain) noexcept:
        """Return how many of the requested Pods fit in what is free in a domain, even beyond ``request.count``."""
        cdef UnitRequest unbounded = without_count(request)
        cdef RowList nodes = rows_in(self.domains, &request.topology, domain)
        cdef Py_ssize_t row
        cdef int64_t total = 0
        self.shortcuts.counted_domains += 1
        for row in nodes.rows[: nodes.count]:
            if has_amounts(&self.free_NC[row, 0], request.amounts, self.resource_count) and request.allowed_N[row]:
                total += self.count_on_node(&self.free_NC[row, 0], &unbounded)
        return total

    cdef void copy_request(self, Py_ssize_t source, Py_ssize_t pod) noexcept:
        """Give a Pod the requests of the Pod ``source``."""
        memcpy(&self.request_PR[pod, 0], &self.request_PR[source, 0], self.request_PR.strides[0])
        if self.width > self.resource_count:  # individual GPUs are tracked
            self.gpu_milli_P[pod] = self.gpu_milli_P[source]

    cdef bint fits(self, const int64_t *amounts_NC, const UnitRequest *request) noexcept:
        """Return whether all requested Pods fit in these amounts, on the nodes that the request allows."""
        cdef Py_ssize_t position, row
        cdef int64_t total = 0
        cdef const int64_t *free_C
        if has_topology(request):
            return fits_in_domains(self, amounts_NC, request)
        for position in range(request.partition.row_count):
            row = request.partition.rows[position]
            free_C = amounts_NC + row * self.width
            if has_amounts(free_C, request.amounts, self.resource_count) and (request.allowed_N == NULL or request.allowed_N[row]):
                total += self.count_on_node(free_C, request)
                if total >= request.count:
                    return True
        return False

    cdef Py_ssize_t next_with_room(self, const UnitRequest *request, Py_ssize_t position) noexcept:
        """Return the first position in a request's partition, from this one on, whose node has the amounts of one Pod free; or -1."""
        cdef Py_ssize_t first_entry = request.partition.first_entry
        cdef Py_ssize_t start = first_entry + position
        cdef Py_ssize_t end = first_entry + request.partition.row_count
        cdef Py_ssize_t entry
        if self.is_indexed:
            entry = search_groups(self, request.amounts, start, end)
        else:
            entry = search_entries(self, request.amounts, start, end)
        return entry - first_entry if entry >= 0 else -1

    cdef bint fits_now(self, const UnitRequest *request) except -1:
        """Return whether all requested Pods fit in what is free."""
        cdef Py_ssize_t row, position = -1
        cdef int64_t total = 0
        if not self.is_indexed:
            return self.fits(&self.free_NC[0, 0], request)
        if has_topology(request):
            return fits_in_domains_now(self, request)
        while (position := self.next_with_room(request, position + 1)) >= 0:
            row = request.partition.rows[position]
            if request.allowed_N == NULL or request.allowed_N[row]:
                total += self.count_on_node(&self.free_NC[row, 0], request)
                if total >= request.count:
                    return True
        return False

    cdef bint fits_free(self, Py_ssize_t unit, const UnitRequest *lower) except -1:
        """Return whether ``lower``, the ``minimum_request`` of a unit, fits in what is free.

        The head of a queue is tested in each decision. So a failure is kept until a Pod ends and leaves room for one of the unit's.
        """
        if unit != self.known_blocked and self.fits_now(lower):
            return True
        self.known_blocked = unit
        return False

    cdef list pack(self, const int64_t *room_NC, Py_ssize_t unit, const UnitRequest *lower, bint prefers_full=False):
        """Return a row for each Pod of a gang within these amounts, or [] if it does not fit. ``lower`` is its ``minimum_request``.

        The first nodes are preferred, or with ``prefers_full`` those that have the least free now.
        """
        if has_topology(lower):
            return pack_segments(self, lower, room_NC, prefers_full)
        return pack_gang(self, unit, lower, room_NC, prefers_full)

    cpdef bint fits_empty(self, Py_ssize_t unit) except -1:
        """Return whether a unit might fit on the present nodes if no Pod of the trace ran."""
        cdef UnitRequest lower = self.minimum_request(unit)
        return holds(self, &self.size_NC[0, 0], unit, &lower)

    cdef bint fits_after_preemption(self, Py_ssize_t unit, const UnitRequest *lower, int64_t priority) except -1:
        """Return whether a unit would fit if all Pods below ``priority`` were removed."""
        cdef Py_ssize_t position, pod
        self.scratch_NC[:, :] = self.free_NC
        for position in range(self.placed_count):
            pod = self.placed[position]
            if self.jobs.priority_J[self.jobs.job_P[pod]] < priority:
                add_scaled(&self.scratch_NC[self.row_P[pod], 0], self.usage_of(pod), 1, self.width)
        return holds(self, &self.scratch_NC[0, 0], unit, lower)

    cdef void subtract_pod(self, int64_t *free_C, const UnitRequest *request, const int64_t *free_now_C, bint starts_later) noexcept:
        """Subtract one requested Pod from ``free_C``, a node's free resources. ``free_now_C`` is what is free on that node now.

        Of the GPUs on which the Pod fits, it gets those that are fullest now. The details depend on when it starts:

        - Now: the fit is tested against ``free_now_C``, and the first GPU wins a tie, as in the scheduler.
        - Later (in a reservation): the fit is tested against ``free_C``, and the last GPU wins a tie.
        """
        cdef int64_t gpu_free
        cdef int64_t milli_per_gpu = min(request.gpu_milli, <int64_t> WHOLE_GPU)
        cdef int64_t gpus_per_pod = request.gpu_milli // milli_per_gpu if milli_per_gpu else 0
        cdef Py_ssize_t column, best, first_candidate = self.resource_count
        add_scaled(free_C, request.amounts, -1, self.resource_count)
        for _ in range(gpus_per_pod):
            best = -1
            for column in range(first_candidate, self.width):
                gpu_free = free_C[column] if starts_later else free_now_C[column]
                if gpu_free < milli_per_gpu:
                    continue
                if best < 0 or free_now_C[column] < free_now_C[best]:
                    best = column
                elif starts_later and free_now_C[column] == free_now_C[best]:
                    best = column
            if best >= 0:
                free_C[best] -= milli_per_gpu
                if not starts_later:  # ``free_now_C`` may still show this GPU as free, so continue after it
                    first_candidate = best + 1

    # ---- Pods ----------------------------------------------------------------------------------------------------------------

    cdef const int64_t *usage_of(self, Py_ssize_t pod) except NULL:
        """Return what a placed Pod uses of each column of its node. The result is valid until the next call."""
        cdef Py_ssize_t device
        if self.width == self.resource_count:
            return &self.request_PR[pod, 0]
        self.usage_C[:] = 0
        memcpy(&self.usage_C[0], &self.request_PR[pod, 0], self.resource_count * sizeof(int64_t))
        for device in () if self.hides_gpus else self.devices.get(pod, ()):
            self.usage_C[self.resource_count + device] = min(self.gpu_milli_P[pod], <int64_t> WHOLE_GPU)
        return &self.usage_C[0]

    cdef int add_pod(self, Py_ssize_t pod, Py_ssize_t row, devices) except -1:
        """Record that a Pod is on the node ``row``, where it uses the GPUs whose indexes are in ``devices``."""
        if devices:
            self.devices[pod] = devices
        self.row_P[pod] = row
        self.position_P[pod] = self.placed_count
        self.placed[self.placed_count] = pod
        self.placed_count += 1
        note_change(self.partitions, row, is_gain=False)
        forget_bounds(self, row, is_gain=False)
        add_scaled(&self.free_NC[row, 0], self.usage_of(pod), -1, self.width)
        return 0

    cdef int remove_pod(self, Py_ssize_t pod) except -1:
        add_scaled(&self.free_NC[self.row_P[pod], 0], self.usage_of(pod), 1, self.width)
        note_change(self.partitions, self.row_P[pod], is_gain=True)
        forget_bounds(self, self.row_P[pod], is_gain=True)
        if self.known_blocked >= 0 and has_room_for(self, self.known_blocked, self.row_P[pod]):
            self.known_blocked = -1
        self.placed_count -= 1
        # Fill the gap in ``placed`` with its last Pod.
        cdef Py_ssize_t last = self.placed[self.placed_count]
        self.placed[self.position_P[pod]] = last
        self.position_P[last] = self.position_P[pod]
        self.row_P[pod] = -1
        if self.devices:
            self.devices.pop(pod, None)
        return 0


cdef bint is_listed(Partitions partitions, const uint8_t[:, ::1] allowed_MN, Py_ssize_t row) except -1:
    """Return whether a node is in exactly the partitions of the masks that allow it."""
    cdef Py_ssize_t mask, position
    needed = {partitions.partition_M[mask] for mask in range(allowed_MN.shape[0]) if allowed_MN[mask, row]}
    return needed == {partitions.by_row[position] for position in range(partitions.start_N[row], partitions.start_N[row + 1])}


cdef int finish_layout(NodeResources self, bint keeps_partitions) except -1:
    """Drop all that was derived from the former nodes."""
    self.known_blocked = -1
    if keeps_partitions:
        self.partitions.keep_lists()
    else:
        self.partitions.read(self.allowed_MN)
    self.layout_version += 1
    if self.rooms is not None:
        self.domains.layout_version += 1
    return reset_bounds(self)


cdef const uint8_t *narrowed_nodes(NodeResources self, Py_ssize_t job) noexcept:
    """This is not inlined, so that it does not slow down the runs without filters."""
    return nodes_of(self, job, self.allowed_MN, self.narrowed)


# ---- the search for room ---------------------------------------------------------------------------------------------------------
# Each search returns the first index in [start, end) of ``Partitions.rows`` whose node has some amounts free, or -1. It skips nodes by
# upper bounds on two levels:
#
# - For each block of 16 nodes, the most that is free of each resource. That is loose: free (8, 1) and (1, 8) do not rule out (4, 4).
# - For each group of many blocks, a Pareto front, which does. A long queue makes many searches after each exit, and only the group of
#   the freed node must then be read.
#
# Only searches that fail pay for the bounds, so they cost nothing while there is room everywhere.

cdef inline Py_ssize_t search_groups(NodeResources self, const int64_t *amounts_R, Py_ssize_t start, Py_ssize_t end) noexcept:
    cdef Py_ssize_t number, group_end, entry
    cdef NodeGroup *group
    while start < end:
        number = start >> self.group_bits
        group = &self.groups[number]
        group_end = min((number + 1) << self.group_bits, self.partitions.entry_count)
        if group.failure_count >= failures_per_front(self) and not is_within_sorted(&group.front, amounts_R):
            self.shortcuts.skipped_groups += 1
        elif (entry := search_blocks(self, amounts_R, start, min(group_end, end))) >= 0:
            return entry
        elif start == number << self.group_bits and group_end <= end:  # a front is of use only to searches of the whole group
            note_failure(self, group, start, group_end)
        start = group_end
    return -1


cdef inline Py_ssize_t search_blocks(NodeResources self, const int64_t *amounts_R, Py_ssize_t start, Py_ssize_t end) noexcept:
    cdef Py_ssize_t block, block_end, entry
    while start < end:
        block = start >> BLOCK_BITS
        block_end = min((block + 1) << BLOCK_BITS, end)
        if has_amounts(most_free_in(self, block), amounts_R, self.resource_count):
            if (entry := search_entries(self, amounts_R, start, block_end)) >= 0:
                return entry
            if most_free_in(self, block)[0] == UNKNOWN:
                compute_bounds(self, block)
        start = block_end
    return -1


cdef inline Py_ssize_t search_entries(NodeResources self, const int64_t *amounts_R, Py_ssize_t start, Py_ssize_t end) noexcept:
    cdef Py_ssize_t entry
    for entry in range(start, end):
        if has_amounts(&self.free_NC[self.partitions.rows[entry], 0], amounts_R, self.resource_count):
            return entry
    return -1


cdef int reset_bounds(NodeResources self) except -1:
    """Give the present nodes new blocks and groups, whose bounds are unknown, if there are enough nodes for an index."""
    self.is_indexed = self.takes_shortcuts and self.row_count >= self.indexed_nodes_min
    if not self.is_indexed:
        return 0
    cdef Py_ssize_t number, width = self.resource_count
    cdef Py_ssize_t block_count = (self.partitions.entry_count >> BLOCK_BITS) + 1
    cdef Py_ssize_t group_count = (self.partitions.entry_count >> self.group_bits) + 1
    cdef Py_ssize_t point_count = 1 + group_count * <Py_ssize_t> POINTS_MAX
    self.most_free_BR = <int64_t *> reallocate(self.most_free_BR, block_count * width * sizeof(int64_t))
    self.groups = <NodeGroup *> reallocate(self.groups, group_count * sizeof(NodeGroup))
    self.group_points = <int64_t *> reallocate(self.group_points, point_count * width * sizeof(int64_t))
    for number in range(block_count * width):
        self.most_free_BR[number] = UNKNOWN
    for number in range(group_count):
        self.groups[number].failure_count = 0
        self.groups[number].front = Front(self.group_points + (1 + number * <Py_ssize_t> POINTS_MAX) * width, 0, width)
    return 0


cdef inline Py_ssize_t failures_per_front(NodeResources self) noexcept:
    """Return how many searches of a group must fail before it gets a front: half as many as it has nodes.

    A front costs far more than a search by the blocks, and the next exit on one of its nodes discards it. On a few hundred nodes, that exit
    comes soon.
    """
    return (1 << self.group_bits) // 2


cdef void note_failure(NodeResources self, NodeGroup *group, Py_ssize_t start, Py_ssize_t end) noexcept:
    """Count a search that has found no room in a group, and recompute the group's front each time that enough more have."""
    group.failure_count += 1
    if group.failure_count % failures_per_front(self):
        return
    cdef Py_ssize_t row, resource, last = self.resource_count - 1
    cdef int64_t *point = self.group_points
    group.front.point_count = 0
    for row in self.partitions.rows[start:end]:
        for resource in range(last):
            point[resource] = max(self.free_NC[row, resource], 0)
        # The last resource is the number of Pods. It differs from node to node, and would only add points.
        point[last] = UNKNOWN if self.free_NC[row, last] > 0 else 0
        if not is_within_front(&group.front, point):
            add_point(&group.front, point)
    sort_points(&group.front)


cdef inline void sort_points(Front *front) noexcept:
    """Sort a front by its first resource, the largest first. It has few points, so this is an insertion sort."""
    cdef Py_ssize_t count, resource, width = front.width
    cdef int64_t *point
    for count in range(1, front.point_count):
        point = front.points_FR + count * width
        while point != front.points_FR and point[0] > point[-width]:
            for resource in range(width):
                point[resource], point[resource - width] = point[resource - width], point[resource]
            point -= width


cdef inline bint is_within_sorted(const Front *front, const int64_t *amounts_R) noexcept:
    """As ``is_within_front``, after ``sort_points``. Most requests that fail are then compared with a single point."""
    cdef const int64_t *point = front.points_FR
    cdef const int64_t *end = point + front.point_count * front.width
    while point != end and amounts_R[0] <= point[0]:
        if is_within(amounts_R, point, front.width):
            return True
        point += front.width
    return False


cdef inline int64_t *most_free_in(NodeResources self, Py_ssize_t block) noexcept:
    return self.most_free_BR + block * self.resource_count


cdef inline void forget_bounds(NodeResources self, Py_ssize_t row, bint is_gain) noexcept:
    cdef Py_ssize_t position, entry, resource
    cdef int64_t *most_R
    if self.rooms is not None:
        note_node_change(self.domains, row)
    if self.is_indexed:
        for position in range(self.partitions.start_N[row], self.partitions.start_N[row + 1]):
            entry = self.partitions.entries_by_row[position]
            if is_gain:  # otherwise the front is still an upper bound
                self.groups[entry >> self.group_bits].failure_count = 0
            most_R = most_free_in(self, entry >> BLOCK_BITS)
            for resource in range(self.resource_count):
                most_R[resource] = UNKNOWN


cdef void compute_bounds(NodeResources self, Py_ssize_t block) noexcept:
    cdef Py_ssize_t row, resource
    cdef Py_ssize_t end = min((block + 1) << BLOCK_BITS, self.partitions.entry_count)
    cdef int64_t most
    self.shortcuts.bounded_blocks += 1
    for resource in range(self.resource_count):
        most = 0
        for row in self.partitions.rows[block << BLOCK_BITS : end]:
            most = max(most, self.free_NC[row, resource])
        most_free_in(self, block)[resource] = most


cdef inline bint has_room_for(NodeResources self, Py_ssize_t unit, Py_ssize_t row) noexcept:
    """Return whether a node has the amounts free that a unit's smallest Pod requests."""
    cdef Py_ssize_t last_pod = unit + size_of(self.jobs, unit) - 1
    return has_amounts(&self.free_NC[row, 0], &self.request_PR[last_pod, 0], self.resource_count)


cdef inline bint has_amounts(const int64_t *free_C, const int64_t *amounts_R, Py_ssize_t resource_count) noexcept:
    """Return whether a node has enough of each resource that one Pod requests."""
    cdef Py_ssize_t column
    for column in range(resource_count):
        if free_C[column] < amounts_R[column] and amounts_R[column]:
            return False
    return True
