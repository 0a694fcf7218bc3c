"""Bind and provision the volumes of a ``kubesim schedule`` scenario immediately.

A scenario has no controllers, so this module does the work of the PersistentVolume controller and of a CSI provisioner.
"""


from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.plugins.volume_binding import VolumeBinding
from kubesim.scheduler.plugins.volumes.claims import BIND_COMPLETED, class_name_of, class_of
from kubesim.scheduler.state.objects import Objects
from kubesim.scheduler.state.pod_facts import PodInfo
from kubesim.types import Object

FIRST_VERSION = 1000


class ScenarioVolumes:
    """Writes volume bindings into ``objects``. Like etcd, it increments the resource version once per write."""

    def __init__(self, objects: Objects) -> None:
        self._objects = objects
        self._version = FIRST_VERSION

    def bind(self, engine: SchedulingEngine, pod: PodInfo, node_name: str) -> Object:
        """Bind the Pod's unbound claims. Return the result fields ``volumeBindings`` and ``provisionedPVs``, each only if not empty."""
        framework = engine.frameworks[pod.facts.scheduler_name]
        row = engine.table.find(node_name)
        plugin = next((plugin for plugin in framework.reserve if isinstance(plugin, VolumeBinding)), None)
        if plugin is None:
            return {}
        found = plugin.bindings_for(pod, row)
        bound: list[Object] = []
        provisioned: list[Object] = []
        for claim, volume in found.matched:
            self._write("persistentvolumes", _bound_to(volume, claim))
            self._mark_claim_bound(claim, volume["metadata"]["name"])
            bound.append({"pvc": _key(claim), "pv": volume["metadata"]["name"]})
        for claim in found.provisioned:
            self._version += 1  # the claim's selected-node annotation
            volume = self._provision(claim, engine, row)
            provisioned.append(volume)
            self._mark_claim_bound(claim, volume["metadata"]["name"])
            bound.append({"pvc": _key(claim), "pv": volume["metadata"]["name"], "provisioned": True})
        record: Object = {}
        if bound:
            record["volumeBindings"] = sorted(bound, key=lambda binding: binding["pvc"])
        if provisioned:
            record["provisionedPVs"] = provisioned
        return record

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
        """The volume that the class's driver makes for a claim, reachable from nodes of the same topology."""
        storage_class = class_of(self._objects, claim)
        assert storage_class is not None
        uid, driver, spec = claim["metadata"]["uid"], storage_class["provisioner"], claim["spec"]
        volume_spec: Object = {
            "capacity": {"storage": spec["resources"]["requests"]["storage"]},
            "csi": {"driver": driver, "volumeHandle": f"vol-{uid}"},
            "accessModes": spec.get("accessModes") or [],
            "claimRef": {**_reference(claim), "apiVersion": "v1"},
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
            "annotations": {"pv.kubernetes.io/provisioned-by": driver},
        }
        volume = {"metadata": metadata, "spec": volume_spec, "status": {"phase": "Bound"}}
        self._write("persistentvolumes", volume)
        return volume

    def _topology_requirements(self, driver: str, engine: SchedulingEngine, row: int) -> list[Object]:
        labels = engine.table.labels[row]
        node = self._objects.get("csinodes", engine.table.names[row] or "") or {}
        drivers = (node.get("spec") or {}).get("drivers") or ()
        keys = next((found.get("topologyKeys") or () for found in drivers if found["name"] == driver), ())
        return [{"key": key, "operator": "In", "values": [labels[key]]} for key in keys if key in labels]


def _key(claim: Object) -> str:
    return f"{claim['metadata'].get('namespace') or 'default'}/{claim['metadata']['name']}"


def _reference(claim: Object) -> Object:
    metadata = claim["metadata"]
    namespace = metadata.get("namespace") or "default"
    return {"kind": "PersistentVolumeClaim", "namespace": namespace, "name": metadata["name"], "uid": metadata["uid"]}


def _bound_to(volume: Object, claim: Object) -> Object:
    spec = {**volume["spec"], "claimRef": {**_reference(claim), "apiVersion": "v1"}}
    return {**volume, "spec": spec, "status": {**(volume.get("status") or {}), "phase": "Bound"}}
