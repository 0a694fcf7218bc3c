"""The what-if questions give the same answers for the devices of a DeviceClass as for the GPUs of a device plugin."""

import pytest

from kubesim import Cluster, whatif
from kubesim.testing import builders
from kubesim.workload.node_pool import POOL_LABEL
from tests.gpu_fleets import WAYS, asking, claim_spec, fleet, gpu_slice, typed

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::kubesim.InputWarning")]

POOLS = [{"name": "gpu", "price": 10, "max": 100}, {"name": "cpu", "price": 1, "allocatable": {"cpu": 64, "memory": "256Gi"}}]


def serving(way, replicas, count=1, name="serve", **spec):
    deployment = asking(builders.deployment(name, replicas, cpu="1"), way, count)
    deployment["spec"] |= spec
    return deployment


def pooled(way, node_count, *objects, publishes=True):
    nodes, published = fleet(way, [8] * node_count)
    for node in nodes:
        node["metadata"].setdefault("labels", {})[POOL_LABEL] = "gpu"
    cluster = Cluster(nodes=nodes)
    if objects := [*(published if publishes else ()), *objects]:
        cluster.apply(objects)
    return cluster.run_for("1m")


def added(plan):
    return {each["pool"]: each["count"] for each in plan.add}


@pytest.mark.parametrize("way", WAYS)
def test_capacity(way):
    answer = whatif.capacity(pooled(way, 2, serving(way, 1, 3, "old")), serving(way, 1, 2))
    assert answer.fits == 6
    assert "device plugin" not in str(answer.sections())


@pytest.mark.parametrize("way", WAYS)
def test_plan_adds_the_nodes_that_have_the_devices(way):
    plan = whatif.plan(pooled(way, 1, serving(way, 4, name="old")), serving(way, 50, 2), pools=POOLS)
    assert (added(plan), plan.lower_bound) == ({"gpu": 12}, plan.cost)


def test_plan_takes_the_slices_from_the_manifests():
    plan = whatif.plan(pooled("claims", 1, publishes=False), [*fleet("claims", [8])[1], serving("claims", 20)], pools=POOLS)
    assert added(plan) == {"gpu": 2}


def test_plan_sets_no_bound_by_devices_that_pods_share():
    cluster = pooled("claims", 1)
    cluster.apply(gpu_slice("gpu-0", allowMultipleAllocations=True))
    assert added(whatif.plan(cluster, serving("claims", 100), pools=POOLS)) == {"gpu": 1}  # for their CPUs


def test_plan_bounds_by_a_device_plugin_whose_nodes_also_have_slices():
    cluster = pooled("plugin", 1, *fleet("claims", [8])[1])
    plan = whatif.plan(cluster, [serving("plugin", 24), serving("claims", 24, name="claiming")], pools=POOLS)
    assert (added(plan), plan.lower_bound) == ({"gpu": 2}, plan.cost)


@pytest.mark.parametrize("way", WAYS)
def test_plan_counts_the_later_pods_of_a_stateful_set(way):
    stateful_set = serving(way, 5, 4, serviceName="serve") | {"kind": "StatefulSet"}
    assert added(whatif.plan(pooled(way, 1), stateful_set, pools=POOLS)) == {"gpu": 2}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(("survive", "removed_count"), [(None, 3), ("node", 2)])
def test_plan_removes_the_nodes_whose_devices_are_not_needed(way, survive, removed_count):
    plan = whatif.plan(pooled(way, 5, serving(way, 7, 2)), pools=POOLS, survive=survive)
    assert (len(plan.remove), plan.tied) == (removed_count, {})


@pytest.mark.parametrize("way", WAYS)
def test_plan_adds_a_node_to_survive_the_loss_of_one(way):
    plan = whatif.plan(pooled(way, 2, serving(way, 16)), pools=POOLS, survive="node")
    assert (added(plan), plan.tied) == ({"gpu": 1}, {})


def test_a_shared_claim_moves_with_its_pods():
    claims = [typed("ResourceClaim", name, claim_spec(4)) for name in "ab"]
    cluster = pooled("claims", 2, *claims, serving("a", 2, name="a")).run_for("1m")
    taken = cluster.list("Pod")[0]["spec"]["nodeName"]
    cluster.cordon(taken)
    cluster.apply(serving("b", 2, name="b"))
    cluster.run_for("1m").uncordon(taken)
    assert len({pod["spec"]["nodeName"] for pod in cluster.run_for("1m").list("Pod")}) == 2
    assert len(whatif.plan(cluster, pools=POOLS).remove) == 1


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(("replicas", "is_harmful"), [(8, False), (9, True)])
def test_drain(way, replicas, is_harmful):
    cluster = pooled(way, 2, serving(way, replicas))
    assert whatif.drain(cluster, "gpu-0").harmful == is_harmful


@pytest.mark.parametrize("way", ["extended", "claims"])
def test_capacity_says_why_the_next_pod_gets_no_devices(way):
    answer = whatif.capacity(pooled(way, 2), serving(way, 1, 3))
    cause = "at most 2 matching devices can be had on one node, and it needs 3."
    assert answer.fits == 4 and answer.message.endswith(cause) and cause in str(answer.sections())


@pytest.mark.parametrize("way", ["extended", "claims"])
@pytest.mark.parametrize("ask", [whatif.drain, whatif.outage])
def test_a_disruption_says_why_a_pod_gets_no_devices(way, ask):
    answer = ask(pooled(way, 2, serving(way, 16)), "gpu-0")
    (finding,) = (each for each in answer.findings if each.kind == "pending")
    assert "0 of 16 matching devices can be had" in finding.diagnosis and finding.message.endswith(".")


@pytest.mark.parametrize("way", ["extended", "claims"])
def test_the_devices_of_a_cordoned_node_are_not_called_free(way):
    cluster = pooled(way, 2)
    cluster.cordon("gpu-0")
    cluster.apply(serving(way, 9))
    assert cluster.run_for("1m").waits()[0].waits_for.endswith("free ones are on cordoned or tainted nodes.")
