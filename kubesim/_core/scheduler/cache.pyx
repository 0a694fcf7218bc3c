"""The scheduler cache: the Pods that the watch has reported on a node, and those that are assumed while their binding is under way.

Call ``assume`` before the binding, ``forget`` if the binding fails, and ``add`` or ``confirm`` when the watch reports the Pod on a node.
Assumptions do not expire, as in upstream since 1.23.

The cache keeps the *node table* up to date, which has arrays with one row per node. A ``PodInfo`` is the scheduler's record of a Pod, and
its ``facts`` are the parsed spec, which equal Pods share.

Upstream: pkg/scheduler/backend/cache (interface.go, cache.go).
"""

cimport cython

from kubesim._core.scheduler.pods cimport PodInfo

cdef dict NO_STATUS = {}


@cython.final
cdef class Cache:
    """Bound and assumed Pods by uid, kept in step with a node table. Every operation is O(the Pod's resources and ports)."""

    def __init__(self, table):
        self.table, self.row_of, self.pod_accounting = table, table.row_of, table.pod_accounting
        self.pods = {}

    def __len__(self):
        return len(self.pods)

    def get(self, uid):
        """Return an assumed or confirmed Pod, or None."""
        return self.pods.get(uid)

    def latest(self, count):
        """Return one Pod for each of the ``count`` distinct specs that were added last."""
        return list({info.facts: info for info in reversed(self.pods.values())}.values())[:count]

    cpdef bint is_assumed(self, uid) except -1:
        """Return whether the Pod's binding is still under way."""
        cdef PodInfo cached = self.pods.get(uid)
        return cached is not None and cached.is_assumed

    cpdef int assume(self, PodInfo info, node_name) except -1:
        """Count a Pod on a node before it is bound. Raises AssertionError if the cache has it already."""
        if info is None:
            raise TypeError("expected a PodInfo, got None")
        if info.uid in self.pods:
            raise AssertionError(f"pod {info.key} ({info.uid}) is in the cache already, it cannot be assumed")
        info.node_name = node_name
        info.is_assumed = True
        return self.add_to_node(info)

    cpdef int forget(self, PodInfo info) except -1:
        """Undo an assumption, unless the watch has confirmed or removed the Pod meanwhile."""
        if info is None:
            raise TypeError("expected a PodInfo, got None")
        if self.is_assumed(info.uid):
            self.remove(info.uid).node_name = ""
        return 0

    def add(self, PodInfo info not None):
        """Confirm, move or add a Pod that the watch reports on a node. Raise AssertionError if it was added before."""
        cdef PodInfo cached = self.pods.get(info.uid)
        if cached is None:
            self.add_to_node(info)
            return
        if not cached.is_assumed:
            raise AssertionError(f"pod {info.key} ({info.uid}) was added twice")
        cached.is_assumed = False
        self.replace(cached, info)

    def confirm(self, obj):
        """Confirm an assumption if the watch shows the Pod with the assumed spec and node; return whether it does."""
        uid = obj["metadata"]["uid"]
        if not self.is_assumed(uid):
            return False
        cdef PodInfo cached = self.pods[uid]
        if obj["spec"] != {**cached.obj["spec"], "nodeName": cached.node_name}:
            return False
        cached.is_assumed = False
        self.set_object(cached, obj)
        return True

    def update(self, PodInfo info not None):
        """Store the new state of a confirmed Pod. Raise AssertionError if the Pod was never added."""
        cdef PodInfo cached = self.pods.get(info.uid)
        if cached is None or cached.is_assumed:
            raise AssertionError(f"pod {info.key} ({info.uid}) was updated before it was added")
        self.replace(cached, info)

    cpdef PodInfo remove(self, uid):
        """Remove a confirmed or assumed Pod, and return it; None if it is unknown."""
        cdef PodInfo cached = self.pods.pop(uid, None)
        if cached is not None:
            cached.is_assumed = False
            self.remove_from_node(cached)
        return cached

    cdef int add_to_node(self, PodInfo info) except -1:
        """Store a Pod and count it on its node.

        The compiled ``pod_accounting`` does this if the node is known, the Pod has no host ports or volumes, and its requests have been
        mapped to table columns (``demand``). Otherwise the slower ``table.add_pod`` does.
        """
        row = self.row_of.get(info.node_name)
        if row is None or info.facts.demand is None or has_ports_or_volumes(info):
            self.table.add_pod(info, info.node_name)
        else:
            self.pod_accounting.add_to_row(info, row)
        self.pods[info.uid] = info  # last, since the table may refuse the Pod
        return 0

    cdef int remove_from_node(self, PodInfo info) except -1:
        """Stop counting a Pod on its node."""
        # ``alive_N`` is false in the row of a deleted node. That node's last Pod frees the row, which only ``table.remove_pod`` handles.
        if info.row < 0 or has_ports_or_volumes(info) or not self.pod_accounting.rows.alive_N[info.row]:
            self.table.remove_pod(info)
            return 0
        return self.pod_accounting.remove_from_row(info)

    cdef int set_object(self, PodInfo cached, obj) except -1:
        """Replace a Pod's API object. Tell the node table if its start time, labels or deletion timestamp changed."""
        old = cached.obj
        cached._obj = obj
        before, after = old["metadata"], obj["metadata"]
        if (old.get("status") or NO_STATUS).get("startTime") != (obj.get("status") or NO_STATUS).get("startTime"):
            self.table.start_log.append(cached.row)  # preemption reads this log of the rows on which a start time changed
        if before.get("labels") is not after.get("labels") or before.get("deletionTimestamp") is not after.get("deletionTimestamp"):
            self.table.update_pod_index(cached)
        return 0

    cdef int replace(self, PodInfo cached, PodInfo new) except -1:
        """Replace a Pod's state. Its requests are accounted again only if its node or its parsed spec (``facts``) changed."""
        if cached.facts is new.facts and cached.node_name == new.node_name:
            return self.set_object(cached, new.obj)
        cdef list uids = list(self.table.pods[cached.row]) if cached.row >= 0 and cached.node_name == new.node_name else []
        self.remove_from_node(cached)
        self.add_to_node(new)
        # The order of a node's Pods decides between equal victims of a preemption, so an edit such as a resize must not change it.
        for uid in uids:
            pods = self.table.pods[new.row]
            pods[uid] = pods.pop(uid)
        return 0

    def check(self):
        """Verify that the table holds exactly the known Pods, each on its node. Raises AssertionError."""
        on_nodes = {uid: name for name, pods in zip(self.table.names, self.table.pods) for uid in pods}
        if on_nodes != {uid: info.node_name for uid, info in self.pods.items()}:
            raise AssertionError("the cache and the node table hold different Pods")


cdef inline bint has_ports_or_volumes(PodInfo info) except -1:
    return info.facts.volume_count or bool(info.facts.host_ports)
