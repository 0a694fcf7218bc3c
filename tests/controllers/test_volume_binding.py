"""Which volume a claim gets: component-helpers/storage/volume/pv_helpers.go (FindMatchingVolume), pv_controller.go."""

from typing import Any

import pytest

from kubesim.api.errors import ApiError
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


def _bound(*volumes: Any) -> Lab:
    """The claim is bound to the volume "disk". The other volumes come later."""
    lab = Lab()
    for obj in (_volume("disk"), _claim(), *volumes):
        lab.create(obj)
        lab.run(1)
    return lab


def _reference(lab: Lab) -> Any:
    return {"namespace": "default", "name": "data", "uid": lab.get("persistentvolumeclaims", "data")["metadata"]["uid"]}


@pytest.mark.parametrize(
    ("annotation", "phase", "reference"),
    [
        ("pv.kubernetes.io/bound-by-controller", "Available", None),
        ("example.com/bound-by-hand", "Available", RESERVED["claimRef"]),
        ("pv.kubernetes.io/provisioned-by", None, None),
    ],
)
def test_a_volume_whose_claim_is_bound_to_another(annotation: str, phase: str, reference: Any) -> None:
    """syncVolume, unbindVolume."""
    lab = _bound()
    second = _volume("second", claimRef=_reference(lab), persistentVolumeReclaimPolicy="Delete")
    second["metadata"]["annotations"] = {annotation: "elsewhere.example.com"}
    lab.create(second)
    lab.run(1)
    if phase is None:
        with pytest.raises(ApiError, match="not found"):
            lab.get("persistentvolumes", "second")
        return
    found = lab.get("persistentvolumes", "second")
    assert (found["status"]["phase"], found["spec"].get("claimRef")) == (phase, reference)
    assert "pv.kubernetes.io/bound-by-controller" not in found["metadata"].get("annotations", {})


def test_a_claim_whose_volume_is_bound_to_another_is_lost() -> None:
    """syncBoundClaim."""
    second = _claim(volumeName="disk")
    second["metadata"] = {"name": "second", "annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
    lab = _bound(second)
    assert [lab.get("persistentvolumeclaims", name)["status"]["phase"] for name in ("data", "second")] == ["Bound", "Lost"]


@pytest.mark.parametrize("mode", ["Immediate", "WaitForFirstConsumer"])
def test_a_claim_is_bound_to_the_volume_that_it_names_when_that_is_created(mode: str) -> None:
    lab = Lab()
    storage_class = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": mode}
    lab.create({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "manual"}, **storage_class})
    lab.create(_claim(volumeName="disk"))
    lab.run(1)
    lab.create(_volume("disk"))
    lab.run(1)
    assert lab.get("persistentvolumeclaims", "data")["status"]["phase"] == "Bound"


def test_a_waiting_claim_gets_a_volume_that_is_created_later() -> None:
    lab = Lab()
    lab.create(_claim())
    lab.run(1)
    lab.create(_volume("disk"))
    lab.run(1)
    assert lab.get("persistentvolumeclaims", "data")["spec"].get("volumeName") == "disk"


@pytest.mark.parametrize("pause", [0, 1], ids=["new volumes", "available volumes"])
@pytest.mark.parametrize("wish", [{"volumeName": "b"}, {"selector": {"matchLabels": {"disk": "b"}}}], ids=["name", "selector"])
def test_a_second_choice_leaves_a_volume_to_the_waiting_claim_that_asks_for_it(wish: dict[str, Any], pause: int) -> None:
    lab = Lab()
    for name in "abc":
        lab.create(_volume(name) | {"metadata": {"name": name, "labels": {"disk": name}}})
    if pause:
        lab.run(pause)
    claims = {"first": {}, "second": {}, "third": wish}
    for name, spec in claims.items():
        lab.create(_claim(**spec) | {"metadata": {"name": name}})
    lab.run(1)
    assert [lab.get("persistentvolumeclaims", name)["spec"].get("volumeName") for name in claims] == ["a", "c", "b"]


def test_a_claim_is_deferred_again_while_others_take_its_best_match() -> None:
    lab = Lab()
    for name in "abcdef":
        lab.create(_volume(name) | {"metadata": {"name": name, "labels": {"tier": "fast" if name in "de" else "slow"}}})
    lab.run(1)
    specs = 4 * [{}] + 2 * [{"selector": {"matchLabels": {"tier": "fast"}}}]
    for number, spec in enumerate(specs):
        lab.create(_claim(**spec) | {"metadata": {"name": f"data-{number}"}})
    lab.run(1)
    assert [claim["spec"].get("volumeName") for claim in lab.all("persistentvolumeclaims")] == [*"abcfde"]


def test_a_claim_with_a_reserved_volume_is_not_deferred() -> None:
    lab = Lab()
    lab.create(_volume("kept", **RESERVED))
    for number in range(10):
        lab.create(_volume(f"free-{number}"))
    lab.run(1)
    for number in range(10):
        lab.create(_claim() | {"metadata": {"name": f"other-{number}"}})
    lab.create(_claim())
    lab.run(0.03)
    assert lab.get("persistentvolumeclaims", "data")["spec"].get("volumeName") == "kept"
