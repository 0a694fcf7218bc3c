"""A node that a plan or an upgrade adds is like a fresh one of its pool."""

import pytest

from kubesim import whatif
from tests.whatif.dumps import HOST, POOLS, added, app, database, load, local_volume, manifest, node, obj, spec, storage


@pytest.mark.slow
def test_new_nodes_have_the_volume_limit_of_their_pool() -> None:
    """Twelve volumes at three a node need four nodes, of which one exists."""
    cluster = load(node("a"), *storage("a", limit=3), *app("web", ["a"], spec("100m")))
    assert added(whatif.plan(cluster, database(12), pools=POOLS)) == 3


@pytest.mark.slow
def test_new_nodes_have_the_devices_of_their_pool() -> None:
    """Six Pods that claim a device each, at two devices a node, need three nodes, of which one exists."""
    version, pool = "resource.k8s.io/v1", {"name": "a", "generation": 1, "resourceSliceCount": 1}
    devices = {"driver": "gpu.example.com", "nodeName": "a", "pool": pool, "devices": [{"name": "gpu-0"}, {"name": "gpu-1"}]}
    one = {"spec": {"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu"}}]}}}
    cluster = load(
        node("a"),
        obj(version, "ResourceSlice", "a-gpu", owner=node("a"), spec=devices),
        obj(version, "DeviceClass", "gpu", spec={}),
        obj(version, "ResourceClaimTemplate", "one", "shop", spec=one),
        *app("web", ["a"], spec("100m")),
    )
    wanted = manifest("model", 6, spec("100m", resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "one"}]))
    assert added(whatif.plan(cluster, wanted, pools=POOLS)) == 2


@pytest.mark.slow
def test_new_nodes_lose_the_startup_taint_of_the_newest_node() -> None:
    """The network agent removes this taint seconds after a node joins; the pool's older node shows that it is not the pool's."""
    young = node("b", taints=[{"key": "node.cilium.io/agent-not-ready", "effect": "NoSchedule"}])
    young["metadata"]["creationTimestamp"] = "2026-03-01T09:00:00Z"
    plan = whatif.plan(load(node("a"), young, *app("web", ["a"], spec("3"))), manifest("new", 4, spec("3")), pools=POOLS)
    assert plan.unplaceable == {}


def test_a_local_disk_does_not_move_to_the_replacement_node() -> None:
    """The volume is in the machine with this unique label, so its Pod cannot run once that machine is replaced."""
    key, template = "storage.example.com/node-id", spec(volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "ledger"}}])
    cluster = load(node("a", {key: "7f3a"}), node("b", {key: "9c1b"}), *local_volume(key, "7f3a"), *app("db", ["a"], template))
    assert whatif.drain(cluster, "a", rolling=1).pending == {"shop/Deployment/db": 1}


@pytest.mark.slow
def test_new_nodes_have_empty_disks_of_their_pool():
    free = {"storageClassName": "disks", "capacity": "30Gi", "nodeTopology": {"matchLabels": {HOST: "a"}}}
    capacity = obj("storage.k8s.io/v1", "CSIStorageCapacity", "a", "kube-system", **free)
    cluster = load(node("a"), *storage("a", HOST, storageCapacity=True), capacity, *app("web", ["a"], spec("100m")))
    plan = whatif.plan(cluster, database(8, "10Gi"), pools=POOLS)
    assert (added(plan), plan.unplaceable) == (2, {})
