"""The node TTL controller: annotates nodes with how long kubelets may cache Secrets and ConfigMaps, based on cluster size.

The size ranges overlap, so a cluster that fluctuates around a boundary does not rewrite all its nodes. Simulated kubelets use watches and
ignore the annotation, so the controller runs only for external clients (``kubesim serve``).

Upstream: pkg/controller/ttl/ttl_controller.go.
"""

from collections.abc import Mapping

from kubesim.apiserver.requests import patch
from kubesim.controllers.contract import DONE, Burst, ControllerBase, Mapper, Result, View, own_key

ANNOTATION = "node.alpha.kubernetes.io/ttl"
# (minimum nodes, maximum nodes, TTL in seconds)
STEPS = ((0, 100, 0), (90, 500, 15), (450, 1000, 30), (900, 2000, 60), (1800, 1 << 62, 300))


class TtlController(ControllerBase):
    """Reconciles Nodes by name."""

    name = "ttl-controller"
    is_for_clients = True
    resource = "nodes"
    watches: Mapping[str, Mapper] = {"nodes": own_key}

    def __init__(self) -> None:
        self._step = 0

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Set the node's TTL annotation for the current cluster size."""
        node = view.get("nodes", key)
        count = len(view.list("nodes"))
        while count < STEPS[self._step][0]:
            self._step -= 1
        while count > STEPS[self._step][1]:
            self._step += 1
        wanted = str(STEPS[self._step][2])
        if node is None or (node["metadata"].get("annotations") or {}).get(ANNOTATION) == wanted:
            return DONE
        body = {"metadata": {"annotations": {ANNOTATION: wanted}}}
        return Result([Burst([patch("nodes", "", key, body, "strategic")], expected=("NotFound",))])


CONTROLLER = TtlController
