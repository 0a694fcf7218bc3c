# Declarations for the base classes that track Pod changes for a node autoscaler.
# The subclasses ``View`` and ``Autoscaler`` document the public attributes.
from libc.stdint cimport int64_t

from kubesim._core.autoscaler.records cimport NodeBase, PodBase, ColumnsBase
from kubesim._core.scheduler.residents cimport Residents


cdef class ViewBase:
    cdef readonly object table
    cdef readonly ColumnsBase columns
    cdef readonly dict nodes, pods, pending
    cdef readonly set undisruptable
    cdef readonly int64_t priority_min
    cdef public int64_t version
    cdef dict pods_of_unknown_nodes  # node name -> uid -> Pod, for Pods that are bound to a node that is not in ``nodes``
    cdef Residents residents
    cdef bint counts_nominated

    cpdef int put_pod(self, PodBase pod, node_name, bint is_unschedulable, nominated, int64_t now_ns) except -1
    cpdef int remove_pod(self, uid, int64_t now_ns) except -1
    cdef int enter(self, PodBase pod, NodeBase node, int64_t now_ns) except -1
    cdef int leave(self, PodBase pod, int64_t now_ns) except -1


cdef class AutoscalerBase:
    cdef readonly ViewBase view
    cdef readonly object kernel, history
    cdef readonly dict last_event_messages            # Pod uid or node name -> the last message of a repeated Event
    cdef readonly int64_t changed_ns
    cdef public bint is_awake
    cdef readonly int64_t occupancy_version, occupancy_ns  # updated by ``occupancy_changed``
    cdef dict drains, ready_ns         # by node name: the drains in progress, and when each node became ready
    cdef dict pending_ns               # uid -> the time since which the Pod has been pending
    cdef int64_t awaited_replacements  # the number of evicted or preempted Pods whose replacements have not appeared yet

    cpdef pod_changed(self, PodBase pod, node_name, bint is_unschedulable=*, nominated=*)
    cpdef pod_removed(self, uid, bint is_disrupted=*)
    cpdef occupancy_changed(self, int64_t now_ns)
    cdef int on_workload_pod_added(self) except -1
    cdef int on_workload_pod_removed(self, PodBase pod, bint is_disrupted) except -1
    cdef int restart(self) except -1
    cdef int notify(self, int64_t now_ns, bint wakes, bint has_new_pod) except -1
