"""Pods that wait for the node they were promised: by node, with their priorities.

Upstream: pkg/scheduler/backend/queue/nominator.go.
"""

from collections.abc import Callable, Iterator

from kubesim.scheduler.state.pod_facts import PodInfo


class Nominator(dict[str, str]):
    """The node of each promise by the Pod's uid, and the Pods by node name; every operation is O(1) or O(the node's nominations)."""

    __slots__ = ("_by_node", "listeners", "version")

    def __init__(self) -> None:
        self._by_node: dict[str, dict[str, PodInfo]] = {}
        self.version = 0  # moves with every change
        self.listeners: list[Callable[[PodInfo, str], None]] = []  # called with the Pod and node of each added or removed nomination

    def add(self, info: PodInfo, node_name: str) -> None:
        """Promise a node to a Pod, in place of another promise."""
        self.remove(info.uid)
        self.version += 1
        self[info.uid] = node_name
        self._by_node.setdefault(node_name, {})[info.uid] = info
        for listener in self.listeners:
            listener(info, node_name)

    def remove(self, uid: str) -> None:
        """Take a promise back; unknown Pods are ignored."""
        node_name = self.pop(uid, None)
        if node_name is not None:
            self.version += 1
            pods = self._by_node[node_name]
            info = pods.pop(uid)
            if not pods:
                del self._by_node[node_name]
            for listener in self.listeners:
                listener(info, node_name)

    def node_of(self, uid: str) -> str:
        """The node promised to a Pod, or ""."""
        return self.get(uid, "")

    def nomination(self, uid: str) -> tuple[PodInfo, str] | None:
        """Return the arguments of ``add`` for a nominated Pod, or None."""
        node_name = self.get(uid)
        return None if node_name is None else (self._by_node[node_name][uid], node_name)

    def on(self, node_name: str) -> list[PodInfo]:
        """The Pods that a node is promised to, in the order of the promises."""
        return list(self._by_node.get(node_name, {}).values())

    def nodes(self) -> Iterator[str]:
        """The names of nodes that are promised."""
        return iter(list(self._by_node))

    def before(self, info: PodInfo, node_name: str) -> list[PodInfo]:
        """The other Pods of the same or a higher priority that a node is promised to."""
        pods = self._by_node.get(node_name)
        if not pods:
            return []
        priority = info.facts.priority
        return [pod for pod in pods.values() if pod.uid != info.uid and pod.facts.priority >= priority]
