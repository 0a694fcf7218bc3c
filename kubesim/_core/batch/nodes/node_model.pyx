"""``NodeModel``: let a batch queue's model of the nodes depend only on the jobs that are present.

A job is *present* from its arrival to its end, unless it can never run. The model has two simplifications, each of which changes which jobs
are backfilled or suspended:

- While the present jobs are *alike*, the nodes are *pooled* into one with a number of *slots*. Jobs are alike if each open node takes all
  of them or none, and holds as many of their largest Pod as of their smallest. A reservation then takes slots, and leaves open on which
  nodes they are. A Pod on a node without slots is kept in a second row, which no job may use, so that its end frees no slot.
  A job with a topology is alike only if all slots are in one of its domains.
- Single GPUs do not count unless a present job requests a share of one.

For example, nodes have 8 cores, and the Pods request 3 or 4. Each node then has two slots. While a Pod of 2 cores is present too, the
queue goes node by node.

From coarse to fine, the model's ``detail`` is SLOTS, NODES or SINGLE_GPUS. A coarser one makes no difference until a job has to wait, so
the change to it is put off until then. A change of a node that concerns no present job sets ``is_stale``, and is applied at the next
decision.

Array suffixes: P Pods, N nodes, R resources, C columns of a node, M masks (the distinct sets of allowed nodes).
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.stdint cimport INT64_MAX
from libc.string cimport memcmp, memcpy

from kubesim._core.batch.memory cimport reallocate, zeroed
from kubesim._core.batch.nodes.domains cimport topology_of
from kubesim._core.batch.nodes.node_resources cimport WHOLE_GPU, add_scaled, nodes_of, quotient
from kubesim._core.batch.nodes.partitions cimport Partitions

import numpy as np

include "present_jobs.pxi"

cdef int64_t AMPLE = 1LL << 58  # of a resource that never runs out, with room for sums

cdef enum:
    # Up to this many jobs are often alike by chance, and a test that passes reads all nodes. So ``refine_cheaply`` does not test them.
    FEW_JOBS = 16  # shrinks to 2


@cython.final
cdef class NodeModel:
    """Lays out ``resources`` and ``timeline`` as jobs come and go, and as the nodes change.

    Args:
        resources: The full model, before any job has arrived.
        timeline: Its future, or None.
        may_simplify: Whether the simplifications can change a result. If not, the full model stays.
        may_pool: Whether there can be several nodes.
        has_quotas: Whether a job may have to wait for its owner's quota.

    Attributes:
        is_eager: Whether to count slots even if there are enough for all jobs. One may still have to wait later in the same decision.
    """

    def __init__(self, NodeResources resources not None, Timeline timeline, bint may_simplify, bint may_pool, bint has_quotas):
        self.resources = resources
        self.timeline = timeline
        self.present = PresentJobs(resources)
        self.masks = []
        self.has_arrived_M = np.zeros(resources.allowed_MN.shape[0], np.uint8)
        self.has_quotas = has_quotas
        self.finest = SINGLE_GPUS if resources.width > resources.resource_count else NODES
        if may_simplify:
            self.coarsest = SLOTS if may_pool else NODES
        else:
            self.coarsest = self.finest
        self.detail = max(NODES, self.coarsest)
        resources.hides_gpus = self.detail < self.finest

    cdef bint admit(self, Py_ssize_t job) except -1:
        """Note that a job is present, if it was not. Return whether it is the first with its mask."""
        cdef Py_ssize_t mask = self.resources.mask_J[job]
        if not is_present(self, job):
            self.present.add(job)
        if self.has_arrived_M[mask]:
            return False
        self.has_arrived_M[mask] = True
        self.masks.append(mask)
        return True

    def narrow(self, Py_ssize_t job, bytes allowed_N):
        """Restrict a job that is not present to the nodes that the filters leave of its mask. With None, they remove none."""
        if self.resources.narrowed is None:
            self.resources.narrowed = {}
        if allowed_N is None:
            self.resources.narrowed.pop(job, None)
        else:
            self.resources.narrowed[job] = allowed_N

    def set_nodes(
        self, int64_t[:, ::1] size_NC, allowed_MN, dict narrowed, touched_rows, bint has_other_domains=False, list changed_rows=None
    ):
        """Take the nodes after a change. Return whether the change concerns a present job.

        ``narrowed`` has, by job, the nodes that the filters leave it, if they remove any. ``touched_rows`` are the nodes that have changed
        in any way, such as by a label. That matters only to a job that a filter has refused. ``has_other_domains`` says that a node
        has moved from one domain of a topology to another. ``changed_rows`` are those with other sizes or masks, if known and none is new.
        """
        cdef PresentJobs present = self.present
        cdef const uint8_t[:, ::1] is_allowed_MN = allowed_MN.view(np.uint8)
        if narrowed is not None and self.resources.narrowed is None:
            self.resources.narrowed = {}
        cdef bint has_more_gpus = size_NC.shape[1] != present.size_NC.shape[1]  # no reservation outlasts a new number of columns
        # After a failure or a repair, only that node needs a new look.
        cdef bint is_local = changed_rows is not None and self.resources.takes_shortcuts and self.resources.domains is None
        if not is_local:
            changed_rows = find_changed_rows(present, size_NC, is_allowed_MN)
            self.empty_nodes = None
        cdef bint concerns_jobs = has_more_gpus or is_any_concerned(present, size_NC, is_allowed_MN, narrowed, touched_rows, changed_rows)
        concerns_jobs |= has_other_domains
        copy_sizes(present, size_NC, changed_rows if is_local else None)
        present.allowed_MN = is_allowed_MN
        self.resources.narrowed = narrowed
        cdef bint updates_in_place = is_local and concerns_jobs and not self.is_stale
        if not (updates_in_place and stay_alike(present, changed_rows)):
            forget_test(present)
        self.is_stale = True
        self.resources.nodes_version += concerns_jobs
        if updates_in_place and needed_detail(self) <= self.detail:
            update_rows(self, changed_rows)
        elif concerns_jobs:
            self.adapt(detail_min=self.detail)
        return concerns_jobs

    cdef bint adapt(self, Detail detail_min) except -1:
        """Take the model that the present jobs need, but none coarser than ``detail_min``. Return whether ``resources`` has changed."""
        if detail_min <= SLOTS and needs_test(self):
            test_likeness(self)
        cdef Detail detail = max(detail_min, needed_detail(self))
        if detail == self.detail and not self.is_stale:
            return False
        lay_out(self, detail)
        return True

    cdef int refine_cheaply(self) except -1:
        """Make the model fine enough for the present jobs. It may then be finer than they need."""
        if self.present.count > FEW_JOBS and needs_test(self):
            test_likeness(self)
        self.adapt(detail_min=self.detail if self.present.are_alike else max(self.detail, NODES))
        return 0

    cdef Py_ssize_t row_for(self, Py_ssize_t pod, Py_ssize_t real_row) noexcept:
        """Note the node that a Pod has got, and return its row in the model."""
        if self.detail != SLOTS:
            return real_row
        self.real_row_P[pod] = real_row
        if self.has_pod_lists:
            self.next_pod_P[pod] = self.first_pod_N[real_row]
            self.first_pod_N[real_row] = pod
        return pooled_row(self, real_row)

    cdef void unlist_pod(self, Py_ssize_t pod) noexcept:
        """Take a Pod that leaves its node off that node's list."""
        cdef int32_t *link = &self.first_pod_N[self.real_row_P[pod]]
        while link[0] != pod:
            link = &self.next_pod_P[link[0]]
        link[0] = self.next_pod_P[pod]

    cdef bint fits_empty(self, Py_ssize_t unit) except -1:
        """Do ``NodeResources.fits_empty`` on the real nodes. The unit's job need not be present."""
        cdef NodeResources resources = self.resources
        cdef bint lacks_gpus = resources.hides_gpus and has_share(resources, resources.jobs.job_P[unit])
        if self.detail != SLOTS and not self.is_stale and not lacks_gpus:
            return resources.fits_empty(unit)
        if self.empty_nodes is None:
            self.empty_nodes = without_pods(self)
        self.empty_nodes.size_NC = self.present.size_NC
        self.empty_nodes.allowed_MN = self.present.allowed_MN
        self.empty_nodes.narrowed = resources.narrowed
        return self.empty_nodes.fits_empty(unit)

    def room_beside(self, pods):
        """Return what each real node would have free if only these bound Pods were there. None stands for all bound Pods."""
        cdef NodeResources resources = self.resources
        if pods is None and self.detail != SLOTS and not self.is_stale:
            return resources.free()
        room = np.array(self.present.size_NC)
        cdef int64_t[:, ::1] room_NC = room
        cdef const int32_t[::1] row_P = self.real_row_P if self.detail == SLOTS else resources.row_P
        cdef const int32_t[::1] placed = resources.placed[: resources.placed_count] if pods is None else np.array(pods, np.int32)
        cdef Py_ssize_t position, pod
        for position in range(placed.shape[0]):
            pod = placed[position]
            add_scaled(&room_NC[row_P[pod], 0], &resources.request_PR[pod, 0], -1, resources.resource_count)
        return room


cdef inline int test_likeness(NodeModel self) except -1:
    self.is_stale |= self.detail == SLOTS  # there may be other slots now
    return self.present.test()


cdef int lay_out(NodeModel self, Detail detail) except -1:
    """Rebuild ``resources`` and the timeline. The latter loses its reservations."""
    cdef NodeResources resources = self.resources
    cdef Py_ssize_t pod, position, row
    cdef bint has_same_detail = detail == self.detail
    cdef bint has_same_rows = detail != SLOTS and self.detail != SLOTS
    cdef list moves = []
    if detail == SLOTS and self.detail != SLOTS:
        self.real_row_P = np.empty(resources.row_P.shape[0], np.int32)
    cdef const int32_t[::1] real_row_P = self.real_row_P if self.detail == SLOTS else resources.row_P
    self.detail = detail
    self.is_stale = False
    self.has_pod_lists = False
    for position in range(0 if has_same_rows else resources.placed_count):
        pod = resources.placed[position]
        row = self.row_for(pod, real_row_P[pod])
        if has_same_detail and row != resources.row_P[pod]:
            moves.append((pod, resources.row_P[pod]))
        resources.row_P[pod] = row
    resources.is_pooled = detail == SLOTS
    resources.hides_gpus = self.finest == SINGLE_GPUS and detail != SINGLE_GPUS
    if detail == SLOTS:
        size_NC, allowed_MN = pooled_nodes(resources, self.present.slot_count)
    else:
        size_NC = np.asarray(self.present.size_NC)
        allowed_MN = np.asarray(self.present.allowed_MN)
    resources.lay_out(size_NC, allowed_MN)
    return update_timeline(self, moves, range(resources.row_count) if has_same_detail else None)


cdef int update_rows(NodeModel self, list changed_rows) except -1:
    """Do ``lay_out`` if only these nodes are out of date. The cost does not depend on the other nodes, or on their Pods."""
    cdef NodeResources resources = self.resources
    cdef Py_ssize_t pod, row, real_row
    cdef list moves = []
    self.is_stale = False
    if self.detail != SLOTS:
        resources.change_rows(self.present.size_NC, self.present.allowed_MN, changed_rows)
        return update_timeline(self, moves, changed_rows)
    if not self.has_pod_lists:
        list_pods(self)
    for real_row in changed_rows:
        row = pooled_row(self, real_row)
        pod = self.first_pod_N[real_row]
        while pod >= 0:
            if row != resources.row_P[pod]:
                moves.append((pod, resources.row_P[pod]))
                resources.row_P[pod] = row
            pod = self.next_pod_P[pod]
    resources.change_slots(self.present.slot_count, moves)
    return update_timeline(self, moves, range(resources.row_count))


cdef int update_timeline(NodeModel self, list moves, changed_rows) except -1:
    """Let the timeline follow a new layout. The arguments are those of ``Timeline.keep_ends``, but None asks for a new timeline."""
    cdef Timeline timeline = self.timeline
    if timeline is None:
        return 0
    cdef bint has_same_shape = timeline.row_count == self.resources.row_count and timeline.width == self.resources.width
    if changed_rows is None or timeline.kept_count or not has_same_shape:
        return timeline.resize()
    timeline.keep_ends(moves, changed_rows)
    return 0


cdef inline Py_ssize_t pooled_row(NodeModel self, Py_ssize_t real_row) noexcept:
    return 0 if self.present.slots_N[real_row] else 1


cdef int list_pods(NodeModel self) except -1:
    """Begin to keep a list of the Pods on each real node."""
    cdef Py_ssize_t position, pod
    self.first_pod_N = np.full(self.present.size_NC.shape[0], -1, np.int32)
    self.next_pod_P = np.empty(self.real_row_P.shape[0], np.int32)
    self.has_pod_lists = True
    for position in range(self.resources.placed_count):
        pod = self.resources.placed[position]
        self.row_for(pod, self.real_row_P[pod])
    return 0


cdef tuple pooled_nodes(NodeResources resources, int64_t slot_count):
    """Return the sizes and the masks of one node on which only the number of Pods is limited, and of a closed one."""
    size_NC = np.zeros((2, resources.width), np.int64)
    size_NC[0] = AMPLE
    size_NC[0, resources.resource_count - 1] = slot_count
    allowed_MN = np.zeros((resources.allowed_MN.shape[0], 2), np.uint8)
    allowed_MN[:, 0] = True
    return size_NC, allowed_MN


cdef NodeResources without_pods(NodeModel self):
    """Return a model in which one partition has all nodes, so that it can take any other sizes and masks of them."""
    cdef NodeResources model = self.resources
    cdef Partitions partitions = Partitions(np.zeros_like(model.partitions.partition_M))
    cdef NodeResources nodes = NodeResources(model.jobs, model.request_PR, model.gpu_milli_P, model.mask_J, partitions)
    nodes.domains = model.domains
    nodes.lay_out(np.asarray(self.present.size_NC), np.ones_like(self.present.allowed_MN))
    return nodes
