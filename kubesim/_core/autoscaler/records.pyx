"""The compiled base classes of a node autoscaler's records of nodes and Pods, and Cluster Autoscaler's node utilization.

records.pxd documents the fields, and ``kubesim.autoscaler.records`` has the subclasses. A *movable* Pod is one that would need another node
if its node were removed. Its *phase* is its state, such as READY.

Array suffixes give the dimensions: N rows, R resource columns. The reference implementation is in tests/autoscaler/test_search.py.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport PodInfo

from operator import attrgetter

cdef object order_of = attrgetter("order")

cdef enum:
    CPU_COLUMN = 0
    MEMORY_COLUMN = 1
    NO_GPUS = -1  # the GPU utilization of a node that has none


cdef class NodeBase:
    """One node and its Pods. This is the base class of ``Node``."""

    def __init__(self, name, Py_ssize_t row):
        self.name, self.row = name, row
        self.pods = {}
        self.movable = {}
        self.placeholder_pods = []  # placeholders for the DaemonSet and static Pods that a starting node will get

    cdef list largest_first(self):
        """Return the movable Pods, the largest first. The list is cached, and ``ColumnsBase.count`` keeps it up to date."""
        if self.by_size is None:
            self.by_size = sorted(self.movable.values(), key=order_of)
        return self.by_size


cdef class PodBase:
    """One Pod. This is the base class of ``Pod``. ``last_fit_row`` is the row on which the Pod last fitted, or -1."""

    def __init__(self, PodInfo info not None, Demand demand not None, created_ns, number):
        self.info, self.uid, self.created_ns = info, info.uid, created_ns
        self.facts = info.facts  # the parsed spec
        self.demand = demand  # the requests by resource column
        self.cpu, self.memory = demand.amount_of(CPU_COLUMN), demand.amount_of(MEMORY_COLUMN)
        self.order = (-self.cpu, -self.memory, created_ns, number)  # the largest first, then the oldest, then by sequence number
        self.last_fit_row = -1
        self.is_movable = True
        self.is_freely_evictable = True  # nothing but a PodDisruptionBudget could block its eviction
        self.cost = eviction_cost(info.facts.priority, deletion_cost=0)


cpdef double eviction_cost(double priority, double deletion_cost) noexcept:
    """Karpenter's cost of moving a Pod: 1 + priority / 2^25 + deletion cost / 2^27, from 0 to 10."""
    return min(max(1 + priority / (1 << 25) + deletion_cost / (1 << 27), 0), 10)


cdef class ColumnsBase:
    """Typed views of the autoscaler's per-node arrays. This is the base class of ``Columns``, which owns the arrays."""

    def bind(self):
        """Refresh the views. Call this after replacing any of the ``*_N`` arrays."""
        self.phase = self.phase_N
        self.group = self.group_N  # the node group or NodePool, or -1
        self.type = self.type_N  # the machine type, or -1
        self.price = self.price_N
        self.cost = self.cost_N  # the sum of the movable Pods' eviction costs
        self.movable_count = self.movable_count_N
        self.non_simple_count = self.non_simple_count_N  # the movable Pods that need the scheduler's full filters to be placed
        self.changed_ns = self.changed_ns_N  # when a movable Pod was last added or removed
        self.removal_blocked_until_ns = self.removal_blocked_until_ns_N  # the time until which the node is not considered for removal
        self.is_spot = self.is_spot_N

    cdef int count(self, NodeBase node, PodBase pod, int sign, int64_t now_ns) except -1:
        """Update a node's columns after a movable Pod was added to it (``sign=1``) or removed from it (``sign=-1``)."""
        cdef Py_ssize_t index = 0
        if not 0 <= node.row < self.cost.shape[0]:
            raise IndexError(f"row {node.row} of {self.cost.shape[0]}")
        self.movable_count[node.row] = len(node.movable)
        self.changed_ns[node.row] = now_ns
        self.cost[node.row] += sign * pod.cost  # no rounding errors accumulate, because costs are multiples of 2^-27
        if not pod.has_simple_constraints:
            self.non_simple_count[node.row] += sign
        if node.by_size is None:  # the sorted list of its Pods has not been built, so it needs no update
            return 0
        if sign < 0:
            node.by_size.remove(pod)
        else:  # insert the Pod before the first one that sorts after it
            while index < len(node.by_size) and not pod.is_before(<PodBase> node.by_size[index]):
                index += 1
            node.by_size.insert(index, pod)
        return 0

    def rows(self, *phases):
        """Return the rows in these phases: ascending within a phase, and the phases in the order given."""
        cdef Py_ssize_t row
        cdef int64_t phase
        cdef const int64_t *phase_N = &self.phase[0]
        return [row for phase in phases for row in range(self.phase.shape[0]) if phase_N[row] == phase]


@cython.final
cdef class Utilization:
    """Cluster Autoscaler's utilization of a node, which is the requested share of its allocatable resources.

    On a node with GPUs it is the largest share among the resource columns ``gpus``. On other nodes it is the larger of CPU and memory.
    """

    cdef const int64_t[:, ::1] used_NR, allocatable_NR
    cdef list gpus
    cdef double threshold, gpu_threshold

    def __init__(self, used_NR not None, allocatable_NR not None, list gpus not None, double threshold, double gpu_threshold):
        self.used_NR, self.allocatable_NR, self.gpus = used_NR, allocatable_NR, gpus
        self.threshold, self.gpu_threshold = threshold, gpu_threshold
        if used_NR.shape != allocatable_NR.shape or (gpus and not 0 <= min(gpus) <= max(gpus) < self.used_NR.shape[1]):
            raise ValueError("expected arrays of one shape, which have the columns of the GPUs")

    def of(self, Py_ssize_t row):
        """Return a row's utilization, and the threshold that applies to it."""
        if not 0 <= row < self.used_NR.shape[0]:
            raise IndexError(f"row {row} of {self.used_NR.shape[0]}")
        cdef double gpu_share = self.gpu_share(row)
        if gpu_share >= 0:
            return gpu_share, self.gpu_threshold
        return max(self.share(row, CPU_COLUMN), self.share(row, MEMORY_COLUMN)), self.threshold

    def low_rows(self, ColumnsBase columns not None, bint takes_ready, bint takes_unready):
        """Return, in ascending order, the rows that belong to a node group and whose utilization is at most their threshold.

        ``takes_ready`` and ``takes_unready`` select whether ready and unready nodes are included.
        """
        cdef Py_ssize_t row
        cdef int64_t phase
        cdef double gpu_share
        cdef list found = []
        cdef bint is_included, is_low
        cdef bint has_gpu_columns = len(self.gpus) > 0
        for row in range(min(self.used_NR.shape[0], columns.phase.shape[0])):
            phase = columns.phase[row]
            is_included = (takes_ready and phase == READY) or (takes_unready and phase == UNREADY)
            if not is_included or columns.group[row] < 0:
                continue
            gpu_share = self.gpu_share(row) if has_gpu_columns else NO_GPUS
            if gpu_share >= 0:
                is_low = gpu_share <= self.gpu_threshold
            else:
                is_low = self.share(row, CPU_COLUMN) <= self.threshold and self.share(row, MEMORY_COLUMN) <= self.threshold
            if is_low:
                found.append(row)
        return found

    cdef double gpu_share(self, Py_ssize_t row) except -2:
        """Return the highest utilization among a row's GPU resources, or ``NO_GPUS``."""
        cdef Py_ssize_t column
        cdef double share = 0
        cdef bint has_gpus = False
        for column in self.gpus:
            share = max(share, self.share(row, column))
            has_gpus = has_gpus or self.allocatable_NR[row, column] != 0
        return share if has_gpus else NO_GPUS

    cdef inline double share(self, Py_ssize_t row, Py_ssize_t column) noexcept:
        """Return the requested fraction of one resource of a node."""
        return max(<double> self.used_NR[row, column] / max(self.allocatable_NR[row, column], 1), 0)
