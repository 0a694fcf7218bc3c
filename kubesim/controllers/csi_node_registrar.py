"""Registers the simulated CSI drivers on each node: writes a CSINode with their topology keys and attach limits.

A driver needs registration if it has a topology key or an attach limit (``is_particular`` in api/storage_driver.py).
Without such a driver, no CSINode is created.

Upstream: pkg/volume/csi/nodeinfomanager.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from kubesim.api.storage_driver import DRIVERS, storage_driver
from kubesim.apiserver.requests import create, update
from kubesim.client.informer import looks_at
from kubesim.controllers.contract import DONE, Burst, ControllerBase, Mapper, Result, View, nobody
from kubesim.types import Object

NODES = "csinodes.storage.k8s.io"
# The annotation on CSINodes that this controller created. Any other CSINode, e.g. from a cluster dump, keeps its other drivers.
OWN = "kubesim.dev/registered"


def driver_to_nodes(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue all nodes when the settings of a driver that needs registration change."""
    before, after = storage_driver(old), storage_driver(new)
    if not (before.is_particular or after.is_particular) or before == after:
        return ()
    return [node["metadata"]["name"] for node in view.list("nodes")]


@looks_at()
def node_to_key(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue a new node if any driver needs registration."""
    return (new["metadata"]["name"],) if old is None and new is not None and _particular(view) else ()


def _particular(view: View) -> list[Object]:
    """Return the drivers that need an entry in CSINodes."""
    return [driver for driver in view.list(DRIVERS) if storage_driver(driver).is_particular]


class CsiNodeRegistrar(ControllerBase):
    """Reconciles one CSINode per node. The work queue key is the node name."""

    name = "csi-node-driver-registrar"
    resource = NODES
    watches: Mapping[str, Mapper] = {DRIVERS: driver_to_nodes, "nodes": node_to_key, NODES: nobody}

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Create or update the node's CSINode."""
        node, known = view.get("nodes", key), view.get(NODES, key)
        if node is None:
            return DONE
        own = [_registration(driver, key) for driver in _particular(view)]
        is_given = known is not None and OWN not in (known["metadata"].get("annotations") or ())
        others = known["spec"].get("drivers") or () if known and is_given else ()
        spec = {"drivers": [*(each for each in others if all(each["name"] != other["name"] for other in own)), *own]}
        if known is not None:
            return DONE if known["spec"] == spec else Result([update(NODES, {**known, "spec": spec})])
        owner = {"apiVersion": "v1", "kind": "Node", "name": key, "uid": node["metadata"]["uid"]}
        metadata = {"name": key, "annotations": {OWN: "true"}, "ownerReferences": [owner]}
        obj = {"apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "metadata": metadata, "spec": spec}
        return Result([Burst([create(NODES, "", obj)], expected=("AlreadyExists",))]) if spec["drivers"] else DONE


def _registration(obj: Object, node: str) -> Object:
    driver = storage_driver(obj)
    found: dict[str, Any] = {"name": obj["metadata"]["name"], "nodeID": node}
    found["topologyKeys"] = [driver.topology_key] if driver.topology_key else None
    if driver.volumes_per_node is not None:
        found["allocatable"] = {"count": driver.volumes_per_node}
    return found


CONTROLLER = CsiNodeRegistrar
