"""Which volume a claim gets: component-helpers/storage/volume/pv_helpers.go (FindMatchingVolume), pv_controller.go."""

from typing import Any

import pytest

from kubesim.selftest.lab import Lab

ONE, TWO = ["ReadWriteOnce"], ["ReadWriteOnce", "ReadOnlyMany"]
RESERVED = {"claimRef": {"namespace": "default", "name": "data"}}

# (name, volumes by name, which is bound)
VOLUMES = [
    ("the smallest", {"large": {}, "small": {"capacity": {"storage": "2Gi"}}}, "small"),
    ("few access modes before size", {"more": {"accessModes": TWO, "capacity": {"storage": "2Gi"}}, "one": {}}, "one"),
    ("a reserved one before a smaller one", {"small": {"capacity": {"storage": "2Gi"}}, "kept": RESERVED}, "kept"),
    ("few access modes before a reserved one", {"kept": {"accessModes": TWO, **RESERVED}, "one": {}}, "one"),
    ("a reserved one of another class", {"kept": {"storageClassName": "other", **RESERVED}}, "kept"),
    ("a reserved one that cannot be written", {"kept": {"accessModes": ["ReadOnlyMany"], **RESERVED}}, None),
    ("another class", {"large": {"storageClassName": "other"}}, None),
]


def _volume(name: str, **spec: Any) -> Any:
    spec = {"storageClassName": "manual", "capacity": {"storage": "5Gi"}, "accessModes": ONE, "hostPath": {"path": "/data"}, **spec}
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}


def _claim(**spec: Any) -> Any:
    spec = {"storageClassName": "manual", "accessModes": ONE, "resources": {"requests": {"storage": "1Gi"}}, **spec}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec}


@pytest.mark.parametrize(("name", "volumes", "bound"), VOLUMES, ids=[row[0] for row in VOLUMES])
def test_the_volume_that_is_bound(name: str, volumes: dict[str, Any], bound: str | None) -> None:
    lab = Lab()
    for volume, spec in volumes.items():
        lab.create(_volume(volume, **spec))
    lab.run(1)
    lab.create(_claim())
    lab.run(1)
    assert lab.get("persistentvolumeclaims", "data")["spec"].get("volumeName") == bound


@pytest.mark.slow
@pytest.mark.parametrize(
    ("claim", "why"),
    [
        ({"resources": {"requests": {"storage": "9Gi"}}}, "requested PV is too small"),
        ({"storageClassName": "other"}, "storageClassName does not match"),
        ({"volumeAttributesClassName": "gold"}, "volumeAttributesClassName does not match"),
        ({"volumeMode": "Block"}, "incompatible volumeMode"),
        ({"accessModes": ["ReadWriteMany"]}, "incompatible accessMode"),
    ],
)
def test_a_volume_that_does_not_fit(claim: dict[str, Any], why: str) -> None:
    """checkVolumeSatisfyClaim."""
    lab = Lab()
    lab.create(_volume("disk"))
    lab.run(1)
    lab.create(_claim(volumeName="disk", **claim))
    lab.run(1)
    told = [event["message"] for event in lab.all("events") if event["reason"] == "VolumeMismatch"]
    assert told == [f'Cannot bind to requested volume "disk": {why}']


def _class(name: str, is_default: bool = True) -> Any:
    marks = {"storageclass.kubernetes.io/is-default-class": "true"} if is_default else {}
    metadata = {"name": name, "annotations": marks}
    return {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": metadata, "provisioner": "x.example"}


@pytest.mark.parametrize(("named", "gets"), [({"storageClassName": None}, "late"), ({"storageClassName": ""}, "")])
def test_a_claim_without_a_class_gets_the_one_that_becomes_the_default(named: dict[str, Any], gets: str) -> None:
    """assignDefaultStorageClass."""
    lab = Lab()
    lab.create(_claim(**named))
    lab.create(_class("other", is_default=False))
    lab.run(1)
    assert not lab.get("persistentvolumeclaims", "data")["spec"].get("storageClassName")
    lab.create(_class("late"))
    lab.run(1)
    assert lab.get("persistentvolumeclaims", "data")["spec"]["storageClassName"] == gets
