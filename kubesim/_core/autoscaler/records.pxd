# Declarations for records.pyx, the base classes of a node autoscaler's records of nodes and Pods.
# A *movable* Pod is one that would need another node if its node were removed.
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport Facts, PodInfo
from kubesim._core.scheduler.verdicts cimport Mask

# The phase of a row. A PROBE is a stand-in for a node that could be launched. An UPCOMING node was launched and is not ready yet.
cpdef enum:
    ABSENT, PROBE, UPCOMING, READY, UNREADY, DELETING


cdef class NodeBase:
    cdef public object name
    cdef public Py_ssize_t row
    cdef public dict pods, movable  # by uid: all its Pods, and the movable ones
    cdef public list placeholder_pods       # placeholders for the DaemonSet and static Pods that an upcoming node will get
    cdef list by_size               # the Pods of ``movable``, the largest first; None until ``largest_first`` is called

    cdef list largest_first(self)


cdef class PodBase:
    cdef int64_t cpu, memory       # its requests, in millicores and bytes
    cdef readonly Demand demand    # all its requests, by resource column of the node table
    cdef public Mask mask          # the rows that the Pod is allowed on, or None
    cdef public Py_ssize_t last_fit_row    # the row on which it last fitted, or -1
    cdef public tuple order        # its sort key: (-cpu, -memory, creation time, sequence number)
    cdef public PodInfo info
    cdef public Facts facts        # its parsed spec
    cdef public NodeBase node
    cdef public object uid, created_ns
    cdef public double cost        # Karpenter's cost of evicting it
    cdef public bint is_movable         # it would need another node after a drain, unlike a DaemonSet Pod
    cdef public bint has_simple_constraints     # only resources, node selectors, simple node affinity and taints decide where it fits
    cdef public bint is_freely_evictable  # nothing but a PodDisruptionBudget could block its eviction
    cdef Py_ssize_t tentative_row  # the row on which a ``RemovalPrecheck`` has tentatively placed it

    cdef inline bint is_before(self, PodBase other) except -1:
        if self.cpu != other.cpu:
            return self.cpu > other.cpu
        if self.memory != other.memory:
            return self.memory > other.memory
        return self.order < other.order


cdef class ColumnsBase:
    # Each array has one value per row.
    cdef int64_t[::1] phase
    cdef int64_t[::1] group             # the index of the node's node group or NodePool, or -1
    cdef int64_t[::1] type              # the index of its machine type in the cloud, or -1
    cdef int64_t[::1] movable_count     # the number of its movable Pods
    cdef int64_t[::1] non_simple_count  # the number of those whose ``has_simple_constraints`` is false
    cdef int64_t[::1] changed_ns        # when a movable Pod was last added or removed
    cdef int64_t[::1] removal_blocked_until_ns           # the time until which the node is not considered for removal
    cdef double[::1] price
    cdef double[::1] cost               # the sum of its movable Pods' eviction costs
    cdef const uint8_t[::1] is_spot

    cdef int count(self, NodeBase node, PodBase pod, int sign, int64_t now_ns) except -1
