"""Tracks the volumes that each node's Pods use. Its kubelet reports them as ``status.volumesInUse``, which keeps them from being detached.

Upstream: pkg/kubelet/nodestatus/setters.go (VolumesInUse).
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from kubesim.types import OrderedSet

if TYPE_CHECKING:
    from kubesim.kubelet.node_agent import NodeAgent

KubeletLookup = Callable[[str], "NodeAgent | None"]  # looks up a node's simulated kubelet by name


class VolumesInUse:
    """Tracks which Pods use each volume on each node."""

    def __init__(self, agents: KubeletLookup) -> None:
        self._agents = agents
        self._pods_by_volume: dict[str, dict[str, OrderedSet]] = {}  # node -> volume -> the uids of its Pods, as an ordered set

    def of(self, node: str) -> list[str]:
        """The unique names of the volumes that a node's Pods use, sorted."""
        return sorted(self._pods_by_volume.get(node, ()))

    def add_user(self, node: str, volume: str, uid: str, is_adopted: bool = False) -> None:
        """Record that a Pod uses a volume. With ``is_adopted``, a former kubelet has mounted it, so this is no change to report."""
        volumes = self._pods_by_volume.setdefault(node, {})
        is_new = volume not in volumes
        volumes.setdefault(volume, {})[uid] = None
        if is_new and not is_adopted:
            self._report(node)

    def remove_pod(self, node: str, uid: str) -> None:
        """Release all volumes of a Pod."""
        volumes = self._pods_by_volume.get(node, {})
        unused = []
        for volume, pod_uids in volumes.items():
            if uid in pod_uids:
                del pod_uids[uid]
                if not pod_uids:
                    unused.append(volume)
        for volume in unused:
            del volumes[volume]
        if unused:
            self._report(node)

    def _report(self, node: str) -> None:
        agent = self._agents(node)
        if agent is None:
            self._pods_by_volume.pop(node, None)
        else:
            agent.status.volumes_changed(self.of(node))
