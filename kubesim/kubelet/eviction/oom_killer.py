"""The OOM killer of a node's Linux kernel, which kills a container as soon as all memory is used.

Upstream: pkg/kubelet/oom/oom_watcher_linux.go, qos/policy.go.
"""

from collections.abc import Callable

from kubesim.api.curve import NEVER_NS
from kubesim.kubelet.contract import Node
from kubesim.kubelet.eviction.limits import oom_score_adjust
from kubesim.kubelet.eviction.usage import MEMORY, NodeUsage, capacity_of


class OomKiller:
    """Kills containers of one node. ``agent`` is the node's kubelet. ``on_killed`` is called after each kill."""

    def __init__(self, agent: Node, usage: NodeUsage, on_killed: Callable[[], None]) -> None:
        self._agent = agent
        self._kernel = agent.kernel
        self._usage = usage
        self._on_killed = on_killed
        self._timer = 0  # a timer handle; 0 if no timer is set

    def cancel(self) -> None:
        """Cancel the pending kill, if there is one."""
        self._kernel.cancel(self._timer)
        self._timer = 0

    def schedule(self, now_ns: int) -> None:
        """Schedule a kill for the moment at which the memory runs out, if it ever does."""
        self.cancel()
        capacity = capacity_of(self._agent.node, MEMORY)
        if capacity and self._usage.running:
            time_ns = self._usage.time_of_reaching(MEMORY, now_ns, capacity)
            if time_ns < NEVER_NS:
                self._timer = self._kernel.at(time_ns, self._kill)

    def _kill(self) -> None:
        """Kill the container with the highest score."""
        self._timer = 0
        now_ns = self._kernel.now_ns
        capacity = capacity_of(self._agent.node, MEMORY)
        if not self._agent.alive or self._usage.total(MEMORY, now_ns) < capacity:
            return
        memory_users = [each for each in self._usage.running.values() if each.used(MEMORY, now_ns)]
        if not memory_users:
            return
        # Linux's score: the share of the node's memory in thousandths, plus oom_score_adj.
        victim = max(memory_users, key=lambda each: each.used(MEMORY, now_ns) * 1000 // capacity + oom_score_adjust(each, capacity))
        name = victim.worker.state.parsed.containers[victim.index].name
        pid = 1 + victim.worker.state.containers[victim.index].started_ns % 32767  # made up, but deterministic
        self._agent.event("Warning", "SystemOOM", f"System OOM encountered, victim process: {name}, pid: {pid}")
        victim.worker.kill_for_memory(victim.index)
        self._on_killed()
