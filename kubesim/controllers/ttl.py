"""The node TTL controller: annotates nodes with how long kubelets may cache Secrets and ConfigMaps, based on cluster size.

The size ranges overlap, so a cluster that fluctuates around a boundary does not rewrite all its nodes. Simulated kubelets use watches and
ignore the annotation, so the controller runs only for external clients (``kubesim serve``).

Upstream: pkg/controller/ttl/ttl_controller.go.
"""

from collections.abc import Mapping

from kubesim.apiserver.requests import patch
from kubesim.controllers.contract import DONE, ControllerBase, Mapper, RequestBatch, Result, View, enqueue_own_key

ANNOTATION = "node.alpha.kubernetes.io/ttl"
# (minimum nodes, maximum nodes, TTL in seconds)
SIZE_RANGES = ((0, 100, 0), (90, 500, 15), (450, 1000, 30), (900, 2000, 60), (1800, 1 << 62, 300))


class TtlController(ControllerBase):
    """Reconciles Nodes by name."""

    name = "ttl-controller"
    is_for_clients = True  # runs only when the API is served to external clients
    resource = "nodes"
    watches: Mapping[str, Mapper] = {"nodes": enqueue_own_key}

    def __init__(self) -> None:
        self._range_index = 0  # the index of the current range in SIZE_RANGES

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Set the node's TTL annotation for the current cluster size."""
        node = view.get("nodes", key)
        node_count = len(view.list("nodes"))
        while node_count < SIZE_RANGES[self._range_index][0]:
            self._range_index -= 1
        while node_count > SIZE_RANGES[self._range_index][1]:
            self._range_index += 1
        ttl = str(SIZE_RANGES[self._range_index][2])
        if node is None or (node["metadata"].get("annotations") or {}).get(ANNOTATION) == ttl:
            return DONE
        body = {"metadata": {"annotations": {ANNOTATION: ttl}}}
        return Result([RequestBatch([patch("nodes", "", key, body, "strategic")], expected=("NotFound",))])


CONTROLLER = TtlController
