"""Which volumes a node has mounted, as its status says it (``volumesInUse``): they are not taken off it before it has let them go.

A node without power says nothing; what it would have said is said when it is back.

Upstream: pkg/kubelet/nodestatus/setters.go (VolumesInUse).
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from kubesim.apiserver.requests import patch
from kubesim.client.informer import InformerFactory, looks_at
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.kubelet.node_agent import NodeAgent

Agents = Callable[[str], "NodeAgent | None"]


class VolumesInUse:
    """By node and volume the Pods that have it."""

    def __init__(self, factory: InformerFactory, agents: Agents) -> None:
        self._factory = factory
        self._agents = agents
        self._users: dict[str, dict[str, dict[str, None]]] = {}
        self._unsaid: dict[str, None] = {}  # nodes that could not say it
        self._is_watched = False

    def take(self, node: str, volume: str, uid: str, is_reported: bool = False) -> None:
        """A Pod begins to use a volume on its node; ``is_reported``: the node's status says so already."""
        volumes = self._users.setdefault(node, {})
        is_new = volume not in volumes
        volumes.setdefault(volume, {})[uid] = None
        if is_new and not is_reported:
            self._say(node)

    def leave(self, node: str, uid: str) -> None:
        """A Pod uses nothing any more."""
        volumes = self._users.get(node, {})
        left = {volume: users for volume, users in volumes.items() if users.pop(uid, 0) != 0 and not users}
        for volume in left:
            del volumes[volume]
        if left:
            self._say(node)

    def _say(self, node: str) -> None:
        agent = self._agents(node)
        if agent is None:
            self._users.pop(node, None)
        elif agent.alive and agent.connected:
            self._unsaid.pop(node, None)
            request = patch("nodes", "", node, {"status": {"volumesInUse": sorted(self._users[node]) or None}}, "merge", "status")
            request.user = agent.user
            self._factory.link.send(request)
        else:
            self._unsaid[node] = None
            if not self._is_watched:
                self._is_watched = True
                self._factory.informer("nodes").add_handler(self._on_node)

    @looks_at("status.conditions")
    def _on_node(self, old: Object | None, new: Object | None) -> None:
        if new is not None and new["metadata"]["name"] in self._unsaid:
            self._say(new["metadata"]["name"])
