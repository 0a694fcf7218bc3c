"""The volume plugins through scenarios: one node, one pending Pod, and what is said of it."""

from typing import Any

import pytest

from kubesim.scheduler.scenarios.run import run_scenario
from tests.scheduler.builders import node, pod

Object = dict[str, Any]
DRIVER = "csi.example.com"
LATE = {"metadata": {"name": "late"}, "provisioner": DRIVER, "volumeBindingMode": "WaitForFirstConsumer"}
IN_USE = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"


def claim(name: str, volume: str = "", mode: str = "ReadWriteOnce", namespace: str = "default") -> Object:
    """A claim of 5Gi of class "late", bound when it has a volume."""
    spec = {"accessModes": [mode], "resources": {"requests": {"storage": "5Gi"}}, "storageClassName": "late"}
    metadata: Object = {"name": name, "namespace": namespace}
    if volume:
        spec["volumeName"] = volume
        metadata["annotations"] = {"pv.kubernetes.io/bind-completed": "yes"}
    return {"metadata": metadata, "spec": spec, "status": {"phase": "Bound" if volume else "Pending"}}


def volume(name: str, labels: Object | None = None, **spec: Any) -> Object:
    """An available volume of 10Gi."""
    given = {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "csi": {"driver": DRIVER, "volumeHandle": name}, **spec}
    return {"metadata": {"name": name, "labels": labels or {}}, "spec": given, "status": {"phase": "Available"}}


def using(name: str, *claims: str, **more: Any) -> Object:
    """A Pod with these claims."""
    volumes = [{"name": f"v{index}", "persistentVolumeClaim": {"claimName": name}} for index, name in enumerate(claims)]
    return pod(name, volumes=volumes, **more)


def attachment(name: str, volume: str) -> Object:
    return {"metadata": {"name": name}, "spec": {"attacher": DRIVER, "nodeName": "n1", "source": {"persistentVolumeName": volume}}}


def decision(wanted: Object, **more: Any) -> Object:
    labels = {"topology.kubernetes.io/zone": "a"}
    found = run_scenario({"id": "s", "nodes": [node("n1", labels=labels)], "pending": [wanted], "storageClasses": [LATE], **more})
    answer: Object = found["pods"][0]
    return answer


def reasons(answer: Object) -> list[str]:
    found: list[str] = answer.get("rejected", {}).get("n1", {}).get("reasons", [])
    return found


@pytest.mark.parametrize(
    ("limit", "attached", "fits"),
    [(1, [], True), (1, ["other"], False), (2, ["other"], True), (1, ["mine"], False), (2, ["mine"], True)],
    ids=str,
)
def test_a_volume_that_is_still_attached_without_a_pod_counts(limit: int, attached: list[str], fits: bool) -> None:
    drivers = [{"name": DRIVER, "nodeID": "n1", "allocatable": {"count": limit}}]
    answer = decision(
        using("p", "c"),
        pvcs=[claim("c", "mine")],
        pvs=[volume("mine"), volume("other")],
        csiNodes=[{"metadata": {"name": "n1"}, "spec": {"drivers": drivers}}],
        volumeAttachments=[attachment(f"a-{name}", name) for name in attached],
    )
    assert reasons(answer) == ([] if fits else ["node(s) exceed max volume count"])


EBS = "ebs.csi.aws.com"


@pytest.mark.parametrize(
    ("wanted", "fits"),
    [
        ({"awsElasticBlockStore": {"volumeID": "vol-2"}}, False),
        ({"gcePersistentDisk": {"pdName": "d"}}, True),
        ({"emptyDir": {}}, True),
        ({"persistentVolumeClaim": {"claimName": "old"}}, False),
        ({"persistentVolumeClaim": {"claimName": "same"}}, True),
        ({"persistentVolumeClaim": {"claimName": "new"}}, False),
    ],
    ids=["inline", "of another driver", "of no driver", "in an old volume", "there already", "to be provisioned"],
)
def test_volumes_of_old_names_count_for_the_driver_that_serves_them(wanted: Object, fits: bool) -> None:
    there = pod("there", on="n1", volumes=[{"name": "v", "awsElasticBlockStore": {"volumeID": "vol-1"}}])
    old = {name: volume(name, awsElasticBlockStore={"volumeID": f"aws://a/{disk}"}) for name, disk in (("v1", "vol-1"), ("v2", "vol-2"))}
    for found in old.values():
        del found["spec"]["csi"]
    drivers = [{"name": EBS, "nodeID": "n1", "allocatable": {"count": 1}}]
    answer = decision(
        pod("p", volumes=[{"name": "v", **wanted}]),
        pods=[there],
        pvs=list(old.values()),
        pvcs=[claim("old", "v2"), claim("same", "v1"), claim("new")],
        storageClasses=[{**LATE, "provisioner": "kubernetes.io/aws-ebs"}],
        csiNodes=[{"metadata": {"name": "n1"}, "spec": {"drivers": drivers}}],
    )
    assert reasons(answer) == ([] if fits else ["node(s) exceed max volume count"])


TO_CLAIM = {"kind": "PersistentVolumeClaim", "namespace": "default", "name": "c"}
ON_NODE = {"key": "metadata.name", "operator": "In", "values": ["n1"]}


@pytest.mark.parametrize(
    ("found", "is_taken"),
    [
        (volume("v", storageClassName="late"), True),
        (volume("v", storageClassName="late", claimRef=TO_CLAIM), True),
        (volume("v", storageClassName="other", claimRef=TO_CLAIM), False),
        (volume("v", storageClassName="late", nodeAffinity={"required": {"nodeSelectorTerms": [{"matchFields": [ON_NODE]}]}}), False),
    ],
    ids=["free", "promised", "promised, of another class", "for a node by its name"],
)
def test_a_claim_takes_a_volume_of_its_class_that_admits_the_labels(found: Object, is_taken: bool) -> None:
    answer = decision(using("p", "c"), pvcs=[claim("c")], pvs=[found])
    assert (answer["volumeBindings"][0]["pv"] == "v") == is_taken


@pytest.mark.parametrize(("zone", "fits"), [("a", True), ("b", False), ("b__a", True), ("", True), ("b__", True)])
def test_a_zone_label_with_an_empty_part_says_nothing(zone: str, fits: bool) -> None:
    bound = volume("v", {"topology.kubernetes.io/zone": zone})
    answer = decision(using("p", "c"), pvcs=[claim("c", "v")], pvs=[bound])
    assert reasons(answer) == ([] if fits else ["node(s) had no available volume zone"])


@pytest.mark.parametrize(
    ("users", "victims"),
    [
        ([using("a", "c", on="n1")], ["default/a"]),
        ([using("a", "c", on="n1"), using("b", "c", on="n1")], ["default/b"]),
    ],
    ids=["one user", "two users, of which upstream counts one"],
)
def test_preemption_frees_a_claim_for_one_pod(users: list[Object], victims: list[str]) -> None:
    answer = decision(
        using("p", "c", priorityClassName="high"),
        pods=users,
        priorityClasses=[{"metadata": {"name": "high"}, "value": 10}],
        pvcs=[claim("c", "v", "ReadWriteOncePod")],
        pvs=[volume("v")],
    )
    assert reasons(answer) == [IN_USE]
    assert answer["victims"] == victims


def test_who_named_the_nodes_is_not_to_blame_for_a_missing_claim() -> None:
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{"matchFields": [ON_NODE]}]}}
    answer = decision(using("p", "none", affinity={"nodeAffinity": required}))
    assert answer["unschedulablePlugins"] == ["VolumeRestrictions"]
