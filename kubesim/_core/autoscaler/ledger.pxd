from libc.stdint cimport int64_t

from kubesim._core.autoscaler.records cimport Host, Movable, Tally
from kubesim._core.scheduler.residents cimport Residents


cdef class Ledger:
    cdef readonly object table
    cdef readonly Tally columns
    cdef readonly dict nodes, pods, pending
    cdef readonly set undisruptable
    cdef readonly int64_t priority_min
    cdef public int64_t version
    cdef dict homeless  # the Pods that are bound to nodes that are not known, by node and uid
    cdef Residents residents
    cdef bint counts_nominated

    cpdef int put_pod(self, Movable pod, node_name, bint is_unschedulable, nominated, int64_t now_ns) except -1
    cpdef int remove_pod(self, uid, int64_t now_ns) except -1
    cdef int enter(self, Movable pod, Host node, int64_t now_ns) except -1
    cdef int leave(self, Movable pod, int64_t now_ns) except -1


cdef class Follower:
    cdef readonly Ledger view
    cdef readonly object kernel, history
    cdef readonly dict told
    cdef readonly int64_t changed_ns
    cdef public bint is_awake
    cdef readonly int64_t occupancy_version, occupancy_ns  # move with ``occupancy_changed``
    cdef dict drains, ready_ns
    cdef dict pending_ns    # since when, by uid
    cdef int64_t owed_count  # Pods that were displaced and whose replacements have not come

    cpdef pod_changed(self, Movable pod, node_name, bint is_unschedulable=*, nominated=*)
    cpdef pod_removed(self, uid, bint is_disrupted=*)
    cpdef occupancy_changed(self, int64_t now_ns)
    cdef int arrived(self) except -1
    cdef int left(self, Movable pod, bint is_disrupted) except -1
    cdef int restart(self) except -1
    cdef int notify(self, int64_t now_ns, bint wakes, bint has_new_pod) except -1
