"""Graceful node shutdown: reject new Pods, terminate the running ones in order of priority, and then power off.

``agent`` is the simulated kubelet of the node, and a ``Worker`` runs one of its Pods. ``agent.fail`` powers the node off.

Upstream: pkg/kubelet/nodeshutdown/nodeshutdown_manager_linux.go (processShutdownEvent, groupByPriority, migrateConfig).
"""

from bisect import bisect_right
from collections.abc import Sequence

from kubesim.kernel.time import SECOND
from kubesim.kubelet.contract import Node, Worker
from kubesim.kubelet.pod_state import KILL

CRITICAL_PRIORITY = 2_000_000_000
MESSAGE = "Pod was terminated in response to imminent node shutdown."
SHUTDOWN_REJECTION = ("NodeShutdown", "Pod was rejected as the node is shutting down.")
Period = tuple[int, int]  # (lowest priority, grace period in ns)


def periods_of(total_ns: int, critical_ns: int) -> tuple[Period, ...]:
    """The priority groups that ``shutdownGracePeriod`` and ``shutdownGracePeriodCriticalPods`` define. Raises ValueError."""
    if not 0 <= critical_ns <= total_ns:
        values = f"{total_ns} and {critical_ns}"
        raise ValueError(f"shutdown_grace_ns, shutdown_critical_grace_ns: {values}: expected 0 <= the second <= the first")
    return ((0, total_ns - critical_ns), (CRITICAL_PRIORITY, critical_ns)) if total_ns else ()


def group_of(periods: Sequence[Period], priority: int) -> int:
    """The index of a priority's group. A priority below all groups belongs to the first."""
    return max(bisect_right([start for start, _ in periods], priority) - 1, 0)


class Shutdown:
    """The graceful shutdown of one node, which begins when this object is created and ends when the node powers off."""

    def __init__(self, agent: Node, periods: Sequence[Period]) -> None:
        self.agent = agent
        self._periods = periods
        self._group = -1  # the index in ``periods`` of the priority group that is terminating
        self._remaining: list[Worker] = []  # the Pods of that group that have not terminated yet
        self._timer = 0
        agent.event("Normal", "NodeShutdown", "Shutdown manager detected shutdown event")
        agent.event("Normal", "NodeNotReady", f"Node {agent.name} status is now: NodeNotReady")
        agent.report_shutdown()
        self._terminate_next_group()

    def _terminate_next_group(self) -> None:
        """Terminate the Pods of the next group, or power off after the last."""
        agent = self.agent
        if not agent.alive:
            return
        agent.kernel.cancel(self._timer)
        while self._group < len(self._periods) - 1:
            self._group += 1
            _, grace_ns = self._periods[self._group]
            live_workers = (worker for worker in agent.workers.values() if not worker.state.done)
            self._remaining = [worker for worker in live_workers if self._group_of_pod(worker) == self._group]
            if self._remaining:
                self._timer = agent.kernel.after(grace_ns, self._terminate_next_group)
                for worker in list(self._remaining):
                    pod_grace_ns = min(worker.state.parsed.grace_ns, grace_ns)
                    # The event is (KILL, reason, message, grace period in ns, message of the DisruptionTarget condition).
                    worker.handle((KILL, "Terminated", MESSAGE, pod_grace_ns // SECOND * SECOND, MESSAGE))
                return
        self._timer = agent.kernel.after(0, agent.fail)

    def cancel(self) -> None:
        """Cancel the pending timer, so that it cannot affect the node after a power loss and a reboot."""
        self.agent.kernel.cancel(self._timer)

    def _group_of_pod(self, worker: Worker) -> int:
        return group_of(self._periods, worker.pod["spec"].get("priority") or 0)

    def on_pod_terminated(self, worker: Worker) -> None:
        """Handle a Pod's termination. After the last Pod of a priority group, start on the next group."""
        if worker in self._remaining:
            self._remaining.remove(worker)
            if not self._remaining:
                self.cancel()
                self._timer = self.agent.kernel.soon(self._terminate_next_group)
