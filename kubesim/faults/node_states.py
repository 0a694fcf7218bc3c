"""What faults hold on nodes. Each method returns what ends its hold.

A hold belongs to a node's agent, not to its name, so it does not reach a later node of the same name.
"""

from collections.abc import Callable
from functools import partial

from kubesim.faults.holds import End, Holds, end_all
from kubesim.kubelet.kubelets import Kubelets
from kubesim.kubelet.node_agent import NodeAgent

OFF, DISCONNECTED, ISOLATED, LEASE, SLOW = "off", "disconnected", "isolated", "lease", "slow"
GRACEFUL, ABRUPT = 1, 2  # levels of OFF: a power cut ends a shutdown that is in progress


class NodeStates:
    """A node that gets power while it is disconnected boots when it is connected again: a kubelet needs the apiserver to start Pods."""

    def __init__(self, kubelets: Kubelets, holds: Holds) -> None:
        self._kubelets = kubelets
        self._holds = holds
        self._to_boot: set[NodeAgent] = set()  # switched off by a fault; a node that was down before stays down

    def _if_present(self, agent: NodeAgent, function: Callable[..., object], *arguments: object) -> None:
        if self._kubelets.nodes.get(agent.name) is agent:
            function(*arguments)

    def power_off(self, agent: NodeAgent, level: int = ABRUPT) -> End:
        """Cut the power of a node, or shut it down gracefully."""

        def switch_off(level: int) -> None:
            if agent.alive:
                self._to_boot.add(agent)
                (agent.fail if level == ABRUPT else agent.shut_down)()

        return self._holds.hold_level((OFF, agent), level, switch_off, partial(self._recover, agent))

    def disconnect(self, agent: NodeAgent) -> End:
        """Disconnect a kubelet from the apiserver. Its containers keep running."""
        return self._holds.hold((DISCONNECTED, agent), agent.disconnect, partial(self._recover, agent))

    def isolate(self, agent: NodeAgent) -> End:
        """Disconnect a node from the apiserver, and its Pods from their clients."""

        def set_isolated(is_isolated: bool) -> None:
            (self._kubelets.isolated.add if is_isolated else self._kubelets.isolated.discard)(agent.name)
            self._kubelets.reachability_changed(agent.name)

        rejoin = self._holds.hold((ISOLATED, agent), partial(set_isolated, True), partial(self._if_present, agent, set_isolated, False))
        return end_all([self.disconnect(agent), rejoin])

    def _recover(self, agent: NodeAgent) -> None:
        if self._kubelets.nodes.get(agent.name) is not agent:
            self._to_boot.discard(agent)
        elif (OFF, agent) not in self._holds and (DISCONNECTED, agent) not in self._holds:
            if agent in self._to_boot:
                self._to_boot.remove(agent)
                agent.fail()  # a graceful shutdown may still be in progress
                agent.restore()
            agent.reconnect()

    def lose_lease(self, agent: NodeAgent) -> End:
        """Stop the renewals of a node's Lease."""
        return self._holds.hold((LEASE, agent), agent.stop_lease, partial(self._if_present, agent, agent.resume_lease))

    def fill(self, agent: NodeAgent, resource: str, percent: int) -> End:
        """Take a share of a node's memory or disk. Of several, the largest counts."""
        monitor = agent.watch()

        def reserve(percent: int) -> None:
            monitor.reserve(resource, monitor.capacity(resource) * percent // 100)

        return self._holds.hold_level((resource, agent), percent, reserve, partial(reserve, 0))

    def slow_disk(self, agent: NodeAgent, factor: int) -> End:
        """Slow down a node's disk. Of several factors, the largest counts."""
        return self._holds.hold_level((SLOW, agent), factor, agent.slow_down, partial(agent.slow_down, 1))

    def boot(self, agent: NodeAgent) -> None:
        """Power on a node, whatever has switched it off."""
        if not agent.alive:
            self._to_boot.add(agent)
        self._holds.release((OFF, agent))
        self._recover(agent)

    def is_off(self, agent: NodeAgent) -> bool:
        """Whether a fault holds a node's power off."""
        return (OFF, agent) in self._holds
