"""Maintains each Node's ``status.volumesInUse``, which keeps a mounted volume from being detached.

A node that is down or disconnected reports its changes when it is back.

Upstream: pkg/kubelet/nodestatus/setters.go (VolumesInUse).
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import patch
from kubesim.client.informer import InformerFactory, reads_fields
from kubesim.kubelet.worker.status_writer import SYNC_PERIOD_NS
from kubesim.types import Object, OrderedSet

if TYPE_CHECKING:
    from kubesim.kubelet.node_agent import NodeAgent

KubeletLookup = Callable[[str], "NodeAgent | None"]  # looks up a node's simulated kubelet by name


class VolumesInUse:
    """Tracks which Pods use each volume on each node."""

    def __init__(self, factory: InformerFactory, agents: KubeletLookup) -> None:
        self._factory = factory
        self._agents = agents
        self._pods_by_volume: dict[str, dict[str, OrderedSet]] = {}  # node -> volume -> the uids of its Pods, as an ordered set
        self._unreported: OrderedSet = {}  # nodes with a change that they could not report yet
        self._is_watching_nodes = False  # the Node informer's handler is added when a report first has to wait

    def add_user(self, node: str, volume: str, uid: str, is_reported: bool = False) -> None:
        """Record that a Pod uses a volume. With ``is_reported``, the Node's status lists it already."""
        volumes = self._pods_by_volume.setdefault(node, {})
        is_new = volume not in volumes
        volumes.setdefault(volume, {})[uid] = None
        if is_new and not is_reported:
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
        """Patch the Node's ``volumesInUse`` as its kubelet, or postpone that if the kubelet is down or disconnected."""
        agent = self._agents(node)
        if agent is None:
            self._pods_by_volume.pop(node, None)
        elif agent.alive and agent.connected:
            self._unreported.pop(node, None)
            body = {"status": {"volumesInUse": sorted(self._pods_by_volume.get(node, ())) or None}}
            request = patch("nodes", namespace="", name=node, body=body, patch_type="merge", subresource="status").trusted()
            request.user = agent.user
            self._factory.link.send(request, partial(self._on_reported, agent))
        else:
            self._unreported[node] = None
            if not self._is_watching_nodes:
                self._is_watching_nodes = True
                self._factory.informer("nodes").add_handler(self._on_node)

    def _on_reported(self, agent: "NodeAgent", outcome: Object | ApiError) -> None:
        if isinstance(outcome, ApiError) and outcome.reason != "NotFound":
            agent.kernel.after(SYNC_PERIOD_NS, self._report, agent.name)

    @reads_fields("status.conditions")  # the informer skips updates that leave this field unchanged
    def _on_node(self, old: Object | None, new: Object | None) -> None:
        if new is not None and new["metadata"]["name"] in self._unreported:
            self._report(new["metadata"]["name"])
