"""Bind and provision the volumes of a Pod immediately, in a scenario of ``kubesim schedule``.

A scenario runs only the scheduler, without controllers, so this module does the work of the PersistentVolume controller and of a CSI
provisioner.
"""

from kubesim.api.volume_annotations import BIND_COMPLETED, PROVISIONED_BY
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.plugins.volume_binding import VolumeBinding
from kubesim.scheduler.plugins.volumes.claims import claim_key, class_name_of, class_of
from kubesim.scheduler.state import Objects, PodInfo
from kubesim.types import Object

INITIAL_RESOURCE_VERSION = 1000


class ScenarioVolumes:
    """Writes volume bindings into ``objects``, the scheduler's cache. Like etcd, it increments the resource version per write."""

    def __init__(self, objects: Objects) -> None:
        self._objects = objects
        self._version = INITIAL_RESOURCE_VERSION

    def bind(self, engine: SchedulingEngine, pod: PodInfo, node_name: str) -> Object:
        """Bind the Pod's unbound claims. Return the result fields ``volumeBindings`` and ``provisionedPVs``, each only if not empty."""
        framework = engine.frameworks[pod.facts.scheduler_name]
        row = engine.table.find(node_name)
        plugin = next((plugin for plugin in framework.reserve if isinstance(plugin, VolumeBinding)), None)
        if plugin is None:
            return {}
        bindings = plugin.bindings_for(pod, row)
        bound: list[Object] = []
        provisioned: list[Object] = []
        for claim, volume in bindings.matched:
            self._write("persistentvolumes", _bound_to(volume, claim))
            self._mark_claim_bound(claim, volume["metadata"]["name"])
            bound.append({"pvc": claim_key(claim), "pv": volume["metadata"]["name"]})
        for claim in bindings.provisioned:
            self._version += 1  # count the write with which a real scheduler annotates the claim with the selected node
            volume = self._provision(claim, engine, row)
            provisioned.append(volume)
            self._mark_claim_bound(claim, volume["metadata"]["name"])
            bound.append({"pvc": claim_key(claim), "pv": volume["metadata"]["name"], "provisioned": True})
        result_fields: Object = {}
        if bound:
            result_fields["volumeBindings"] = sorted(bound, key=lambda binding: binding["pvc"])
        if provisioned:
            result_fields["provisionedPVs"] = provisioned
        return result_fields

    def _write(self, resource: str, obj: Object) -> None:
        self._version += 1
        self._objects.set(resource, obj)

    def _mark_claim_bound(self, claim: Object, volume_name: str) -> None:
        metadata = claim["metadata"]
        annotations = {**(metadata.get("annotations") or {}), BIND_COMPLETED: "yes"}
        status = {**(claim.get("status") or {}), "phase": "Bound"}
        spec = {**claim["spec"], "volumeName": volume_name}
        self._write(
            "persistentvolumeclaims", {**claim, "metadata": {**metadata, "annotations": annotations}, "spec": spec, "status": status}
        )

    def _provision(self, claim: Object, engine: SchedulingEngine, row: int) -> Object:
        """Create and return the PV that the storage class's driver would provision, accessible from the node's topology."""
        storage_class = class_of(self._objects, claim)
        assert storage_class is not None
        uid, driver, spec = claim["metadata"]["uid"], storage_class["provisioner"], claim["spec"]
        volume_spec: Object = {
            "capacity": {"storage": spec["resources"]["requests"]["storage"]},
            "csi": {"driver": driver, "volumeHandle": f"vol-{uid}"},
            "accessModes": spec.get("accessModes") or [],
            "claimRef": _claim_reference(claim),
            "persistentVolumeReclaimPolicy": storage_class.get("reclaimPolicy") or "Delete",
            "storageClassName": class_name_of(claim),
            "volumeMode": spec.get("volumeMode") or "Filesystem",
        }
        expressions = self._topology_requirements(driver, engine, row)
        if expressions:
            volume_spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": expressions}]}}
        metadata = {
            "name": f"pvc-{uid}",
            "uid": f"pv-{uid}",
            "resourceVersion": str(self._version + 1),
            "annotations": {PROVISIONED_BY: driver},
        }
        volume = {"metadata": metadata, "spec": volume_spec, "status": {"phase": "Bound"}}
        self._write("persistentvolumes", volume)
        return volume

    def _topology_requirements(self, driver: str, engine: SchedulingEngine, row: int) -> list[Object]:
        """Return node selector requirements for the node's values of the CSI driver's topology keys."""
        labels = engine.table.labels[row]
        csi_node = self._objects.get("csinodes", engine.table.names[row] or "") or {}
        drivers = (csi_node.get("spec") or {}).get("drivers") or ()
        keys = next((entry.get("topologyKeys") or () for entry in drivers if entry["name"] == driver), ())
        return [{"key": key, "operator": "In", "values": [labels[key]]} for key in keys if key in labels]


def _claim_reference(claim: Object) -> Object:
    metadata = claim["metadata"]
    namespace = metadata.get("namespace") or "default"
    return {"kind": "PersistentVolumeClaim", "namespace": namespace, "name": metadata["name"], "uid": metadata["uid"], "apiVersion": "v1"}


def _bound_to(volume: Object, claim: Object) -> Object:
    spec = {**volume["spec"], "claimRef": _claim_reference(claim)}
    return {**volume, "spec": spec, "status": {**(volume.get("status") or {}), "phase": "Bound"}}
