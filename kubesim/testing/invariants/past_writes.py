"""Record two facts for the final checks that the final objects do not show. Each write costs O(1).

- Which nodes went from Ready straight to Unknown. Only on such a node must every Pod have been marked as not ready.
- Which ReplicaSets have lost the ownership of a terminating Pod. As upstream, a Deployment with the strategy Recreate may then stall.
"""

from kubesim._core.observe.tally import WriteObserver
from kubesim.api import meta
from kubesim.apiserver.requests import Request
from kubesim.cluster.cluster import Cluster
from kubesim.testing.invariants.state import REPLICA_SETS, controller_uid
from kubesim.testing.invariants.terms import condition, has
from kubesim.types import Object


class PastWrites(WriteObserver):
    """Observes the writes of a cluster with a single apiserver. ``State`` describes ``lost_while_ready`` and ``deserted_owners``."""

    def __init__(self, cluster: Cluster) -> None:
        self.resources = frozenset(("nodes", "pods", REPLICA_SETS))
        self.lost_while_ready: set[str] = set()
        self.deserted_owners: set[str] = set()
        self._plane = cluster.parts
        self._ready_node_uids = {meta.uid_of(node) for node in cluster.apiserver.peek_all("nodes") if has(node, "Ready")}
        self._owners_of_terminating: dict[str, str] = {}  # the uid of each terminating Pod -> that of its controller

    def on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        """Observe one write."""
        if request.resource == "pods":
            self._note_owner_change(obj)
            self._note_kubelet_return(request.user)
        elif request.resource == "nodes":
            self._note_node_readiness(obj)
        else:  # any write of a ReplicaSet wakes its Deployment's controller
            self.deserted_owners.discard(meta.uid_of(obj))

    def _note_node_readiness(self, node: Object) -> None:
        status = condition(node, "Ready").get("status")
        uid = meta.uid_of(node)
        if status != "Unknown":
            self.lost_while_ready.discard(meta.name_of(node))
        elif uid in self._ready_node_uids:
            self.lost_while_ready.add(meta.name_of(node))
        if status == "True":
            self._ready_node_uids.add(uid)
        else:
            self._ready_node_uids.discard(uid)

    def _note_owner_change(self, pod: Object) -> None:
        """Record the former owner of a terminating Pod whose ownerReference changes. As upstream, that write wakes no controller."""
        if meta.is_terminating(pod):
            owner = controller_uid(pod)
            former_owner = self._owners_of_terminating.get(meta.uid_of(pod), owner)
            self._owners_of_terminating[meta.uid_of(pod)] = owner
            if former_owner != owner:
                self.deserted_owners.add(former_owner)

    def _note_kubelet_return(self, user: str) -> None:
        """Exempt a lost node once its kubelet writes a Pod. It may report the Pod as ready, and fail again before it reports its node."""
        node_name = user.removeprefix("system:node:")
        if node_name in self.lost_while_ready:
            kubelet = self._plane.kubelets.nodes.get(node_name)
            if kubelet is not None and kubelet.alive and kubelet.connected:
                self.lost_while_ready.remove(node_name)
