"""Cluster Autoscaler counts the devices of ResourceSlices, and Karpenter ignores the Pods that claim them."""

import pytest

from kubesim import Cluster
from kubesim.testing import builders
from tests.gpu_fleets import WAYS, asking, claim_spec, fleet, gpu_pod, gpu_slice, started, typed

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::kubesim.InputWarning")]
CA = "cluster-autoscaler"


def running(cluster):
    return sum(pod["status"]["phase"] == "Running" for pod in cluster.list("Pod"))


def changes(cluster):
    metrics = cluster.results().metrics
    return metrics["nodes_launched"], metrics["nodes_removed"]


def serving(way, replicas, count=1, name="serve"):
    return asking(builders.deployment(name, replicas), way, count)


@pytest.mark.parametrize("way", WAYS)
def test_one_scale_up_adds_enough_nodes_and_their_slices_go_with_them(way):
    cluster = started(way, [8], serving(way, 20), autoscaler=CA).run_for("4m")
    assert (running(cluster), changes(cluster)) == (20, (2, 0))
    assert not [each for each in cluster.warnings if "ResourceSlices" in each or "ever hold" in each]
    assert len({each["spec"]["pool"]["name"] for each in cluster.list("ResourceSlice")}) == (0 if way == "plugin" else 3)
    cluster.scale("Deployment", "serve", 0)
    assert changes(cluster.run_for("1h")) == (2, 3)
    assert {each["metadata"]["name"] for each in cluster.list("ResourceSlice")} <= {"gpu-0"}
    cluster.scale("Deployment", "serve", 9)  # the empty pool still knows its devices
    assert (running(cluster.run_for("10m")), changes(cluster)) == (9, (4, 3))


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(("counts", "removed"), [((2, 2, 2), 2), ((3, 3, 3), 1), ((5, 5, 2), 1), ((6, 6, 3), 0), ((5, 0, 0), 2)])
def test_a_node_goes_if_its_devices_are_little_used_and_its_pods_get_others(way, counts, removed):
    cluster = started(way, [8, 8, 8], autoscaler=CA)
    for number in range(3):
        cluster.apply(gpu_pod(f"filler-{number}", way, 8, nodeSelector={"kubernetes.io/hostname": f"gpu-{number}"}))
    for number, count in enumerate(filter(None, counts)):  # put one Pod on each node
        cluster.run_for("5s").delete("Pod", f"filler-{number}")
        cluster.run_for("40s").apply(serving(way, 1, count, f"serve-{number}"))
        cluster.run_for("5s").cordon(f"gpu-{number}")
    for number, count in enumerate(counts):
        cluster.uncordon(f"gpu-{number}") if count else cluster.delete("Pod", f"filler-{number}")
    assert changes(cluster.run_for("2h")) == (0, removed)
    assert running(cluster) == len(list(filter(None, counts)))


def test_the_slices_that_a_user_publishes_for_a_new_node_replace_its_copies():
    cluster = started("claims", [8], serving("claims", 2, 8), autoscaler=CA).run_for("4m")
    (new_node,) = {each["metadata"]["name"] for each in cluster.list("Node")} - {"gpu-0"}
    cluster.apply(gpu_slice(new_node, 10), serving("claims", 2, name="late"))
    assert (running(cluster.run_for("4m")), changes(cluster)) == (4, (1, 0))


def test_pods_that_share_a_claim_get_one_node():
    shared = [typed("ResourceClaim", "shared", claim_spec(8)), serving("shared", 5)]
    cluster = started("claims", [8], gpu_pod("first", "claims", 8), autoscaler=CA).run_for("1m")
    cluster.apply(shared)
    assert (running(cluster.run_for("1h")), changes(cluster)) == (6, (1, 0))


def test_a_pod_that_needs_more_devices_than_a_node_has_gets_none():
    cluster = started("claims", [8], serving("claims", 1, 9), autoscaler=CA)
    assert changes(cluster.run_for("5m")) == (0, 0)


def test_the_utilization_of_partitions_is_that_of_their_counters():
    counters = gpu_slice("gpu-0", 0, name="counters")
    counters["spec"]["sharedCounters"] = [{"name": "card", "counters": {"memory": {"value": "40Gi"}}}]
    parts = gpu_slice("gpu-0", 10, consumesCounters=[{"counterSet": "card", "counters": {"memory": {"value": "30Gi"}}}])
    for each in (counters, parts):
        each["spec"]["pool"]["resourceSliceCount"] = 2
    cluster = started("claims", [0], autoscaler=CA)
    cluster.apply(counters, parts, serving("claims", 1))
    assert "75%" in str(cluster.run_for("1m").autoscaler.keep_reason_of("gpu-0"))


@pytest.mark.parametrize("way", ["extended", "claims"])
def test_karpenter_neither_launches_nor_consolidates_for_devices(way):
    nodes, published = fleet(way, [8, 8])
    cluster = Cluster.from_snapshot([*nodes, *published[:3]], autoscaler="karpenter")
    cluster.apply(published[3:], serving(way, 17))
    assert (running(cluster.run_for("1h")), changes(cluster)) == (16, (0, 0))
    assert any("no new node" in each for each in cluster.warnings)
    cluster.scale("Deployment", "serve", 12)
    assert (running(cluster.run_for("1h")), changes(cluster)) == (12, (0, 0))
