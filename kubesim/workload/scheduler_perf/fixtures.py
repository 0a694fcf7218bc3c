"""The objects that upstream's scheduler benchmark, scheduler_perf, creates in code rather than from template files.

They are the default Node and Pod, CSINodes, bound volumes and DRA devices. An ``operation`` is one entry of a test case's
``workloadTemplate``, and the ``testbed`` is the control plane that the case runs on.

Upstream: test/integration/scheduler_perf (util.go, dra.go), test/utils/runners.go.
"""

from fnmatch import fnmatchcase

from kubesim.api.meta import with_metadata
from kubesim.types import Object
from kubesim.workload.nodes import from_template
from kubesim.workload.scheduler_perf.object_template import ObjectTemplate
from kubesim.workload.scheduler_perf.testbed import Testbed

NODE_STATUS = {"capacity": {"cpu": "4", "memory": "32Gi", "pods": "110"}}
PAUSE = {"name": "pause", "image": "registry.k8s.io/pause:3.10", "resources": {"limits": {"cpu": "100m", "memory": "500Mi"}}}
DEFAULT_NODE = ObjectTemplate("default node", {}, "Node")
DEFAULT_POD = ObjectTemplate("default Pod", {"spec": {"containers": [PAUSE]}}, "Pod")
DEFAULT_NAMESPACE = ObjectTemplate("default namespace", {}, "Namespace")
VOLUME_ID_FIELDS = {"csi": "volumeHandle", "awsElasticBlockStore": "volumeID"}


def labelled(obj: Object, labels: Object) -> Object:
    """Return a copy of ``obj`` with ``labels`` added."""
    return {**obj, "metadata": {**obj["metadata"], "labels": {**(obj["metadata"].get("labels") or {}), **labels}}}


def node_of(template: Object, name: str) -> Object:
    """Return a Node with the standard labels. Missing resources get defaults, unless the template's capacity includes ``pods``."""
    status = template.get("status") or NODE_STATUS
    node = from_template({**template, "status": status}, name)
    if "pods" in (status.get("capacity") or ()):
        node["status"] = {**status, "allocatable": {**status["capacity"], **(status.get("allocatable") or {})}}
    return node


def create_node(testbed: Testbed, node: Object, index: int, operation: Object) -> None:
    """Create the ``index``-th node of a createNodes operation, with the labels, resources and CSINode that its strategies add."""
    name = node["metadata"]["name"]
    if strategy := operation.get("labelNodePrepareStrategy"):
        values = strategy["labelValues"]
        if not values:
            raise ValueError("labelNodePrepareStrategy.labelValues: expected at least one value")
        node = labelled(node, {strategy["labelKey"]: values[index % len(values)]})
    if strategy := operation.get("uniqueNodeLabelStrategy"):
        node = labelled(node, {strategy["labelKey"]: name})
    if strategy := operation.get("nodeAllocatableStrategy"):
        node = {**node, "status": {**node["status"], "allocatable": node["status"]["allocatable"] | strategy.get("nodeAllocatable", {})}}
        drivers = [{"name": key, "nodeID": name, "allocatable": limit} for key, limit in strategy.get("csiNodeAllocatable", {}).items()]
        migrated = {"storage.alpha.kubernetes.io/migrated-plugins": ",".join(strategy.get("migratedPlugins", ()))}
        metadata = {"name": name, "annotations": migrated}
        testbed.create({"apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "metadata": metadata, "spec": {"drivers": drivers}})
    testbed.create(node)


def with_volume(testbed: Testbed, pod: Object, namespace: str, number: int, operation: Object) -> Object:
    """Create a claim and the volume that it is bound to, and return the Pod with that claim as its only volume."""
    (volume,) = operation["persistentVolumeTemplate"].objects(1)
    (claim,) = operation["persistentVolumeClaimTemplate"].objects(1)
    claim_name = f"pvc-{number}"
    volume_name = f"{namespace}-vol-{number}"
    claim_spec = {**(claim.get("spec") or {}), "volumeName": volume_name}
    stored = testbed.create({**with_metadata(claim, name=claim_name), "spec": claim_spec}, namespace)["metadata"]

    # The volume refers back to the claim, and gets its own name as its ID at the storage provider.
    spec = {**(volume.get("spec") or {}), "claimRef": {field: stored[field] for field in ("namespace", "name", "uid")}}
    spec |= {source: {**spec[source], field: volume_name} for source, field in VOLUME_ID_FIELDS.items() if source in spec}
    testbed.create({**with_metadata(volume, name=volume_name), "spec": spec})
    return {**pod, "spec": {**pod["spec"], "volumes": [{"name": "vol", "persistentVolumeClaim": {"claimName": claim_name}}]}}


def create_resource_driver(testbed: Testbed, operation: Object) -> None:
    """Publish a ResourceSlice of ``maxClaimsPerNode`` devices for each node whose name matches."""
    attributes = {"model": {"string": "A"}, "family": {"string": "GPU"}, "driverVersion": {"version": "1.2.3"}}
    devices = [
        {"name": f"instance-{i}", "attributes": attributes | {"dra.example.com/numa": {"int": i}}, "capacity": {"memory": {"value": "1Gi"}}}
        for i in range(operation["maxClaimsPerNode"])
    ]
    for name in (node["metadata"]["name"] for node in testbed.list("nodes")):
        if fnmatchcase(name, operation["nodes"]):
            pool = {"name": name, "generation": 0, "resourceSliceCount": 1}
            spec = {"driver": operation["driverName"], "nodeName": name, "pool": pool, "devices": devices}
            testbed.create({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", "metadata": {}, "spec": spec})


def allocate_claims(testbed: Testbed, operation: Object) -> None:
    """Allocate devices to the ResourceClaims of a namespace.

    For each claim, the scheduler places a dummy Pod that uses it. That placement is rolled back, and only its allocation is written to the
    claim's status.
    """
    engine = testbed.scheduler.engine
    profile = engine.config.profiles[0].scheduler_name
    for claim in testbed.list("resourceclaims.resource.k8s.io", operation.get("namespace", "")):
        uses = [{"name": "claim", "resourceClaimName": claim["metadata"]["name"]}]
        pod = {"metadata": claim["metadata"], "spec": {"schedulerName": profile, "containers": [], "resourceClaims": uses}}
        with engine.trial():
            result = engine.schedule(pod)
            if not result.node_name:
                raise ValueError(f"claim {result.pod.key} cannot be allocated: {result.message}")
            allocated = engine.get_object("resourceclaims", result.pod.key) or claim
        testbed.update(allocated, subresource="status")
        testbed.sleep()  # just long enough for the scheduler to see the update
