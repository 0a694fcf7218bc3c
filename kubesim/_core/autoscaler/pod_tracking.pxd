# Declarations for the base classes that track Pod changes for a node autoscaler.
# ``ViewBase`` is the autoscaler's own copy of the cluster's nodes and Pods. ``AutoscalerBase`` updates it from Pod events.
from libc.stdint cimport int64_t

from kubesim._core.autoscaler.records cimport NodeBase, PodBase, ColumnsBase
from kubesim._core.scheduler.residents cimport PodAccounting


cdef class ViewBase:
    cdef readonly object table          # the ``NodeTable`` that the scheduler's filters read
    cdef readonly ColumnsBase columns   # the autoscaler's own per-node arrays
    cdef readonly dict nodes            # by name
    cdef readonly dict pods, pending    # by uid: all Pods, and the unschedulable ones that are not nominated to a node
    cdef readonly set do_not_disrupt_uids     # the uids of the Pods with Karpenter's do-not-disrupt annotation
    cdef readonly int64_t priority_min  # Pods of a lower priority use no resources and never count as pending
    cdef public int64_t version         # increases with every change
    cdef dict pods_of_unknown_nodes  # node name -> uid -> Pod, for Pods that are bound to a node that is not in ``nodes``
    cdef PodAccounting pod_accounting         # the compiled fast path for adding Pods to ``table`` and removing them
    cdef bint counts_nominated       # whether a Pod that is nominated to a node uses resources there

    cpdef int put_pod(self, PodBase pod, node_name, bint is_unschedulable, nominated, int64_t now_ns) except -1
    cpdef int remove_pod(self, uid, int64_t now_ns) except -1
    cdef int add_to_node(self, PodBase pod, NodeBase node, int64_t now_ns) except -1
    cdef int remove_from_node(self, PodBase pod, int64_t now_ns) except -1


cdef class AutoscalerBase:
    cdef readonly ViewBase view
    cdef readonly object kernel             # the simulation's event loop and clock
    cdef readonly object history            # the record of node launches and removals
    cdef readonly dict last_event_messages  # Pod uid or node name -> the message of its last Event, to suppress repeats
    cdef readonly int64_t changed_ns        # the time of the last change of any kind
    cdef public bint is_run_scheduled               # a run of the autoscaler is already scheduled
    # How often the set of nodes or of bound Pods has changed, and when it last did.
    cdef readonly int64_t occupancy_version, occupancy_ns
    cdef dict drains, ready_ns         # by node name: the drains in progress, and when each node became ready
    cdef dict pending_ns               # uid -> the time since which the Pod has been pending
    cdef int64_t awaited_replacements  # the number of evicted or preempted Pods whose replacements have not appeared yet

    cpdef pod_changed(self, PodBase pod, node_name, bint is_unschedulable=*, nominated=*)
    cpdef pod_removed(self, uid, bint is_disrupted=*)
    cpdef occupancy_changed(self, int64_t now_ns)
    cdef int on_workload_pod_added(self) except -1
    cdef int on_workload_pod_removed(self, PodBase pod, bint is_disrupted) except -1
    cdef int restart_loop_detection(self) except -1
    cdef int notify(self, int64_t now_ns, bint force_wake, bint has_new_pod) except -1
