"""A cluster as the target of faults."""

from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING

from kubesim.api.problems import Problem
from kubesim.apiserver.requests import Request
from kubesim.faults.contract import CONTROL_PLANE, End, Provider, on_nodes
from kubesim.faults.hosts import Host

if TYPE_CHECKING:
    from kubesim.cluster.cluster import Cluster


class ClusterTarget:
    """What faults are done to."""

    def __init__(self, cluster: "Cluster") -> None:
        self._cluster = cluster
        self._parts = cluster.parts
        self.kernel = cluster.kernel
        self.kubelets = cluster.parts.kubelets
        self.slow_disk = self._parts.slow_disk
        self._supervisor = cluster.supervisor
        self.api = cluster.supervisor.faults

    def warn(self, problem: Problem) -> None:
        """Add a warning to the cluster's, once."""
        if problem not in self._cluster.warnings:
            self._cluster.warnings.append(problem)

    def provider(self) -> Provider | None:
        """The autoscaler's cloud."""
        from kubesim.autoscaler.provider import CloudProvider

        return None if self._cluster.autoscaler is None else CloudProvider(self._cluster.autoscaler)

    def node_names(self) -> Collection[str]:
        """The nodes that have a kubelet."""
        return self.kubelets.nodes.keys()

    def hosts(self) -> Sequence[str]:
        """The machines of several masters."""
        return list(self._parts.hosts or ())

    def components(self) -> Sequence[str]:
        """What can crash."""
        return (*CONTROL_PLANE, *self.controllers())

    def host(self, name: str) -> Host:
        """One machine of the control plane."""
        assert self._parts.hosts is not None
        return self._parts.hosts[name]

    def partition_hosts(self, *groups: Iterable[str]) -> None:
        """Let messages pass only within groups of machines."""
        assert self._parts.hosts is not None
        self._parts.hosts.partition(*groups)

    def controllers(self) -> Sequence[str]:
        """The names of the user's own controllers."""
        return list(self._supervisor.controllers)

    def crash(self, component: str, host: str) -> End:
        """Kill a component; the end starts it anew."""
        return self._parts.crash(component, host) if component in CONTROL_PLANE else self._supervisor.crash(component)

    def pause(self, component: str, host: str) -> End:
        """Freeze a component; the end resumes it."""
        return self._parts.pause(component, host) if component in CONTROL_PLANE else self._supervisor.controllers[component].pause()

    # -- the network --

    def cut_off(self, nodes: Sequence[str]) -> End:
        """Cut nodes off from the apiserver and from all other nodes."""
        cut = [name for name in nodes if self.kubelets.node(name).connected]
        for name in cut:
            self.kubelets.disconnect(name)
        links = self._cluster.network.links
        others = [name for name in self.node_names() if name not in nodes]
        links.partition(nodes, others)

        def mend() -> None:
            on_nodes(self, self.kubelets.reconnect, cut)()
            for name in nodes:
                for other in others:
                    links.mend(name, other)
                    links.mend(other, name)

        return mend

    def slow_link(self, source: str, destination: str, latency_ns: int) -> End:
        """Make the link between two nodes slow."""
        links = self._cluster.network.links
        usual_ns = links.latency_ns(source, destination)
        links.set_latency(source, destination, latency_ns)
        return lambda: links.set_latency(source, destination, usual_ns)

    # -- users --

    def delete_pod(self, namespace: str, name: str) -> None:
        """Delete a Pod; one that is gone already is not an error."""
        self._parts.send(Request("delete", "pods", namespace, name, user="fault"))
