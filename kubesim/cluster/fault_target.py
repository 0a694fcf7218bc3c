"""The adapter through which injected faults act on a ``Cluster``: on its nodes, network links, components and user controllers."""

from collections.abc import Collection, Sequence
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from kubesim.api.kinds.contract import Kind
from kubesim.api.meta import is_terminating, name_of, namespace_of, uid_of
from kubesim.api.problems import Problem
from kubesim.apiserver.requests import Request
from kubesim.cluster.draining import is_daemon_or_mirror
from kubesim.faults.contract import Eviction, Provider, Undo
from kubesim.faults.effects import CONTROL_PLANE, ActiveEffects
from kubesim.faults.hosts import Host
from kubesim.faults.injector import Injector
from kubesim.faults.node_states import NodeStates
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.cluster.cluster import Cluster


class _Cordon(NamedTuple):
    """Whether the Node with this uid is cordoned."""

    uid: str
    is_unschedulable: bool


class ClusterTarget:
    """Implements ``faults.contract.Target``.

    ``crash`` and ``pause`` take the control plane ``host`` on which to act; "" means every host that runs the component.
    """

    def __init__(self, cluster: "Cluster") -> None:
        self._cluster = cluster
        self._control_plane = cluster.parts
        self.kernel = cluster.kernel
        self.kubelets = cluster.parts.kubelets
        self.slow_disk = self._control_plane.slow_disk  # a method that sets the fsync latency of a host's etcd member
        self._supervisor = cluster.supervisor  # runs the user's controllers
        self.api = cluster.supervisor.faults  # the interceptor that applies API faults to requests
        self.effects = ActiveEffects()  # reference-counts effects, so that one lasts until the last fault that causes it ends
        self.nodes = NodeStates(self.kubelets, self.effects)  # tracks the active faults of each node
        self.links = cluster._links  # the network links between nodes, which faults can cut
        self._wanted_cordons: dict[str, _Cordon] = {}  # by name, the wanted state of each node whose patch has no response yet

    @property
    def faults(self) -> Injector:
        """The cluster's injector."""
        return self._cluster.faults

    def warn(self, problem: Problem) -> None:
        """Add a warning to ``Cluster.warnings``, unless it is already there."""
        if problem not in self._cluster.warnings:
            self._cluster.warnings.append(problem)

    def provider(self) -> Provider | None:
        """Return the simulated cloud provider of the node autoscaler, or None without an autoscaler."""
        if self._cluster.autoscaler is None:
            return None
        from kubesim.autoscaler.provider import CloudProvider  # slow to import

        return CloudProvider(self._cluster.autoscaler)

    def kinds(self) -> Sequence[Kind]:
        """The kinds of objects that the apiserver stores."""
        return [resource.kind for resource in self._control_plane.apiserver.registry.by_name.values()]

    def node_names(self) -> Collection[str]:
        """The nodes that have a kubelet."""
        return self.kubelets.nodes.keys()

    def stored(self, resource: str, known: Object) -> Object:
        """Return the stored version of a Node or a Pod, or else ``known``."""
        metadata = known["metadata"]
        stored = self._control_plane.apiserver.peek(resource, metadata.get("namespace", ""), metadata["name"])
        return stored if stored is not None and stored["metadata"]["uid"] == metadata.get("uid") else known

    def hosts(self) -> Sequence[str]:
        """The hosts of a highly available control plane."""
        return list(self._control_plane.hosts or ())

    def components(self) -> Sequence[str]:
        """The components that can crash or be paused."""
        return (*CONTROL_PLANE, *self.controllers())

    def host(self, name: str) -> Host:
        """One machine of the control plane."""
        assert self._control_plane.hosts is not None
        return self._control_plane.hosts[name]

    def controllers(self) -> Sequence[str]:
        """Return the names of the controllers that the user has added."""
        return list(self._supervisor.controllers)

    def crash(self, component: str, host: str) -> Undo:
        """Kill a component; return the function that restarts it."""
        if component in CONTROL_PLANE and component not in self._supervisor.controllers:
            return self._control_plane.crash(component, host)
        return self._supervisor.crash(component)

    def pause(self, component: str, host: str) -> Undo:
        """Freeze a component; return the function that resumes it."""
        if component in CONTROL_PLANE and component not in self._supervisor.controllers:
            return self._control_plane.pause(component, host)
        return self._supervisor.controllers[component].pause()

    def delete_pod(self, namespace: str, name: str) -> None:
        """Delete a Pod; one that is gone already is not an error."""
        self._control_plane.send(Request("delete", "pods", namespace, name, user="fault"))

    def set_unschedulable(self, name: str, is_unschedulable: bool) -> bool:
        """Cordon or uncordon a node, and return whether that changes it. The patch may be stored later."""
        node = self._control_plane.apiserver.peek("nodes", "", name)
        if node is None:
            return False
        wanted = _Cordon(uid_of(node), is_unschedulable)
        stored = _Cordon(uid_of(node), bool(node["spec"].get("unschedulable")))
        pending = self._wanted_cordons.get(name)
        expected = pending if pending is not None and pending.uid == stored.uid else stored  # the node may have been replaced
        if expected == wanted:
            return False
        self._wanted_cordons[name] = wanted
        if pending is None:
            self._patch_cordon(name)
        return True

    def _patch_cordon(self, name: str) -> None:
        """Patch a node, and again after the response if a fault has begun or ended meanwhile. Two patches in flight could be reordered."""
        sent = self._wanted_cordons[name]

        def on_response(outcome: object) -> None:
            if self._wanted_cordons[name] == sent:
                del self._wanted_cordons[name]
            else:
                self._patch_cordon(name)

        body = {"spec": {"unschedulable": sent.is_unschedulable or None}}
        self._control_plane.send(Request("patch", "nodes", "", name, body, options={"patchType": "merge"}, user="fault"), on_response)

    def evictions(self, node_name: str) -> list[Eviction]:
        """Return a function for each Pod that a drain removes from a node."""
        pods = self._control_plane.apiserver.peek_all("pods")
        return [partial(self._evict, pod) for pod in pods if pod["spec"].get("nodeName") == node_name and not is_daemon_or_mirror(pod)]

    def _evict(self, pod: Object) -> bool:
        """Request the eviction of a Pod. Return whether it is leaving; with several hosts, that shows only at the next try."""
        namespace, name = namespace_of(pod), name_of(pod)

        def is_leaving() -> bool:
            stored = self._control_plane.apiserver.peek("pods", namespace, name)
            return stored is None or uid_of(stored) != uid_of(pod) or is_terminating(stored)

        if not is_leaving():
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name, "namespace": namespace}}
            self._control_plane.send(Request("create", "pods", namespace, name, eviction, "eviction", user="fault"))
        return is_leaving()
