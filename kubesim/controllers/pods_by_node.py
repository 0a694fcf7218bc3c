"""Pods by the node they are bound to, and the Pods that have ended: a derived view for the controllers of nodes and Pods.

Upstream: the "spec.nodeName" indexes of the node lifecycle, taint eviction and Pod GC controllers.
"""

from collections.abc import Iterable

from kubesim.client.informer import looks_at
from kubesim.controllers.owned_pods import ENDED
from kubesim.controllers.view import PODS_BY_NODE, Caches
from kubesim.types import Object

ENDED_MAX = 12_500  # --terminated-pod-gc-threshold
NOTHING: dict[str, None] = {}


class PodsByNode:
    """Pod keys by node, in the order first seen. O(1) per event.

    A Pod event gets the PODS_BY_NODE flag if the Pod's node is missing or tainted, it is terminating while unscheduled, or too many Pods
    are terminal. Most events do not, and skip the mappers that wait for the flag.
    """

    __slots__ = ("_nodes", "_on", "_pods", "ended")

    def __init__(self, caches: Caches) -> None:
        self._on: dict[str, dict[str, None]] = {}
        self.ended: dict[str, None] = {}
        self._pods = caches.informer("pods")
        self._nodes = caches.informer("nodes").objects
        self._pods.add_keyed_handler(self.on_pod)

    def on(self, node: str) -> Iterable[str]:
        """The keys of the Pods bound to a node."""
        return self._on.get(node, NOTHING)

    @looks_at("spec", "status.phase=Succeeded|Failed", "metadata.deletionTimestamp")
    def on_pod(self, key: str, old: Object | None, new: Object | None) -> None:
        """Update the indexes for a Pod event."""
        before = old["spec"].get("nodeName") if old is not None else None
        after = new["spec"].get("nodeName") if new is not None else None
        if before != after:
            self._move(key, before, after)
        if new is None:
            self.ended.pop(key, None)
        elif (new.get("status") or NOTHING).get("phase") in ENDED:
            self.ended[key] = None
        name = after or before
        if name:
            node = self._nodes.get(name)
            told = node is None or "taints" in node["spec"]
        else:
            told = new is not None and "deletionTimestamp" in new["metadata"]
        if told or len(self.ended) > ENDED_MAX:
            self._pods.changed |= PODS_BY_NODE

    def _move(self, key: str, before: str | None, after: str | None) -> None:
        if before:
            pods = self._on[before]
            del pods[key]
            if not pods:
                del self._on[before]
        if after:
            self._on.setdefault(after, {})[key] = None
