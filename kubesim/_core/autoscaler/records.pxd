# Declarations for records.pyx, the base classes of a node autoscaler's records of nodes and Pods.
# The subclasses in ``kubesim.autoscaler.records`` document the other fields. A row is a node's index in the node table.
from libc.stdint cimport int64_t, uint8_t

from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport Facts, PodInfo
from kubesim._core.scheduler.verdicts cimport Mask

cpdef enum:  # The phase of a row. A probe stands for a node that could be launched; an upcoming node was launched and is not ready yet.
    ABSENT, PROBE, UPCOMING, READY, UNREADY, DELETING


cdef class NodeBase:
    cdef public object name
    cdef public Py_ssize_t row
    cdef public dict pods, movable  # by uid: all its Pods, and those that would have to run elsewhere without it
    cdef public list expected       # placeholders for the DaemonSet and static Pods that an upcoming node will get
    cdef list by_size               # the Pods of ``movable``, the largest first; None until ``largest_first`` is called

    cdef list largest_first(self)


cdef class PodBase:
    cdef int64_t cpu, memory
    cdef readonly Demand demand
    cdef public Mask mask          # the rows that the Pod is allowed on, or None
    cdef public Py_ssize_t hint    # the row on which it last fitted, or -1
    cdef public tuple order        # its sort key: (-cpu, -memory, creation time, sequence number)
    cdef public PodInfo info
    cdef public Facts facts
    cdef public NodeBase node
    cdef public object uid, created_ns
    cdef public double cost
    cdef public bint moves, is_simple, is_unguarded
    cdef Py_ssize_t tentative_row  # the row on which a ``RemovalPrecheck`` has tentatively placed it

    cdef inline bint is_before(self, PodBase other) except -1:
        if self.cpu != other.cpu:
            return self.cpu > other.cpu
        if self.memory != other.memory:
            return self.memory > other.memory
        return self.order < other.order


cdef class ColumnsBase:
    cdef int64_t[::1] phase, group, type, movable_count, non_simple_count, changed_ns, held_ns
    cdef double[::1] price, cost
    cdef const uint8_t[::1] is_spot

    cdef int count(self, NodeBase node, PodBase pod, int sign, int64_t now_ns) except -1
