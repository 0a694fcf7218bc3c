"""A trial gives back the volumes and devices that it reserved, also those that several Pods share."""

import pytest

from kubesim import SchedulingEngine
from tests.scheduler.builders import node, pod

RESOURCES = ("persistentvolumes", "persistentvolumeclaims", "resourceclaims")


def engine_with(objects):
    engine = SchedulingEngine(tie_break="first")
    for name in "ab":
        engine.add_node(node(name))
    for resource, obj in objects:
        engine.set_object(resource, obj)
    return engine


def named(name, **fields):
    return {"metadata": {"name": name, "namespace": "default", "uid": name}, **fields}


def volume(name, *hosts):
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": list(hosts)}]}
    spec = {"storageClassName": "disk", "capacity": {"storage": "1Gi"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
    return "persistentvolumes", named(name, spec={**spec, "accessModes": ["ReadWriteOnce"]}, status={"phase": "Available"})


def storage(*volumes):
    """Two claims, and these volumes or else a provisioner."""
    provisioner = "kubernetes.io/no-provisioner" if volumes else "disk.example.com"
    spec = {"storageClassName": "disk", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claims = [("persistentvolumeclaims", named(name, spec=spec)) for name in ("one", "two")]
    return [("storageclasses", named("disk", provisioner=provisioner, volumeBindingMode="WaitForFirstConsumer")), *claims, *volumes]


def with_volume(name, claim):
    return pod(name, "1", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": claim}}])


def devices():
    """Two claims and one device."""
    pool = {"name": "a", "generation": 1, "resourceSliceCount": 1}
    request = {"name": "gpu", "exactly": {"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 1}}
    return [
        ("deviceclasses", named("gpu", spec={})),
        ("resourceslices", named("a", spec={"driver": "gpu.example.com", "nodeName": "a", "pool": pool, "devices": [{"name": "gpu-0"}]})),
        *(("resourceclaims", named(name, spec={"devices": {"requests": [request]}})) for name in ("one", "two")),
    ]


def with_device(name, claim):
    return pod(name, "1", resourceClaims=[{"name": "gpu", "resourceClaimName": claim}])


def stored(engine):
    return [list(engine.objects.all(resource)) for resource in RESOURCES]


@pytest.mark.parametrize("leaving", [0, 1])
@pytest.mark.parametrize(
    ("objects", "user"),
    [(storage(volume("v", "a")), with_volume), (storage(), with_volume), (devices(), with_device)],
    ids=["volume", "provisioned", "device"],
)
def test_a_shared_claim_is_held_until_its_last_pod_is_undone(objects, user, leaving):
    engine = engine_with(objects)
    before, pods = stored(engine), [user("first", "one"), user("second", "one")]
    with engine.trial() as trial:
        assert [trial.place(each).node_name for each in pods] == ["a", "a"]
        held = stored(engine)
        trial.remove_pod(pods[leaving])
        assert stored(engine) == held != before
        with engine.trial() as inner:
            inner.remove_pod(pods[1 - leaving])
            assert stored(engine) == before
        assert stored(engine) == held
    assert stored(engine) == before


def test_a_trial_does_not_change_which_of_equal_volumes_is_taken():
    engine = engine_with(storage(volume("anywhere", "a", "b"), volume("local", "a")))
    with engine.trial() as trial:
        trial.place(with_volume("first", "one"))
        predicted = stored(engine)
    engine.schedule(with_volume("first", "one"))
    assert stored(engine) == predicted
