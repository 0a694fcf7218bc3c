"""CSI volumes: provisioning in the Pod's zone, reuse, expansion, restoring a snapshot, and a failing driver."""

from typing import Any

from kubesim import Cluster
from kubesim.testing import builders

ZONE = "topology.kubernetes.io/zone"
STORAGE = """
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: zonal.example.com
  annotations:
    kubesim.dev/topology-key: topology.kubernetes.io/zone
    kubesim.dev/capacity: 10Gi
spec:
  storageCapacity: true
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: zonal}
provisioner: zonal.example.com
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata: {name: zonal}
driver: zonal.example.com
deletionPolicy: Delete
"""
SNAPSHOT = """
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshot
metadata: {name: yesterday}
spec:
  volumeSnapshotClassName: zonal
  source: {persistentVolumeClaimName: data}
"""


def claim(name: str, size: str, **spec: Any) -> dict[str, Any]:
    """A claim of the zonal class."""
    full = {"accessModes": ["ReadWriteOnce"], "storageClassName": "zonal", "resources": {"requests": {"storage": size}}, **spec}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": full}


def pod_with_claim(name: str, claim_name: str) -> dict[str, Any]:
    """A Pod that uses a claim."""
    return builders.pod(name, volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": claim_name}}])


def main() -> None:
    """Use one claim from two Pods, expand it, restore its snapshot, and make an attachment fail."""
    with Cluster(nodes=[builders.node(f"node-{zone}", labels={ZONE: zone}) for zone in "ab"], seed=1) as cluster:
        cluster.apply(STORAGE, claim("data", "1Gi"), pod_with_claim("first", "data"))
        cluster.run_until("Pod first Running")
        node = cluster.get("Pod", "first")["spec"]["nodeName"]
        cluster.delete("Pod", "first")
        cluster.run_until("Pod first deleted")
        cluster.apply(pod_with_claim("second", "data"))
        cluster.run_until("Pod second Running")
        assert cluster.get("Pod", "second")["spec"]["nodeName"] == node
        print(f"the second Pod has the same volume, in the zone of {node}")

        cluster.patch("PersistentVolumeClaim", "data", {"spec": {"resources": {"requests": {"storage": "4Gi"}}}})
        cluster.run_until_converged()
        size = cluster.get("PersistentVolumeClaim", "data")["status"]["capacity"]["storage"]
        free = sorted(each["capacity"] for each in cluster.list("CSIStorageCapacity"))
        print(f"it has grown to {size}; left in the zones: {', '.join(free)}")
        assert (size, free) == ("4Gi", ["10Gi", "6Gi"])

        cluster.apply(SNAPSHOT)
        cluster.run_until_converged()
        source = {"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "yesterday"}
        cluster.apply(claim("restored", "4Gi", dataSource=source), pod_with_claim("third", "restored"))
        cluster.run_until("Pod third Running")
        print("a third Pod has the volume as it was when the snapshot was taken")

        cluster.patch("CSIDriver", "zonal.example.com", {"metadata": {"annotations": {"kubesim.dev/attach-error": "backend offline"}}})
        cluster.apply(claim("late", "1Gi"), pod_with_claim("fourth", "late"))
        cluster.run_for("1m")
        (why,) = [event["message"] for event in cluster.list("Event") if event["reason"] == "FailedAttachVolume"]
        print(why)
        assert why.endswith("backend offline")
        cluster.patch("CSIDriver", "zonal.example.com", {"metadata": {"annotations": {"kubesim.dev/attach-error": None}}})
        cluster.run_until("Pod fourth Running")


if __name__ == "__main__":
    main()
