"""How a plan finds the nodes that can go, and checks them by simulation."""

import pytest

from kubesim.whatif.isolation import SimulationRunner
from kubesim.whatif.planning import spare
from kubesim.whatif.planning.shrinking import NodeRemovalSearch
from kubesim.workload.pools import Pool
from tests.snapshot.objects import budget, deployment, node
from tests.whatif.small_clusters import running


@pytest.mark.parametrize(("cpu", "lacking"), [("3", {}), ("3200m", {"cpu of nodes with the taint gpu": "20.0% is free, not 25%"})])
def test_nodes_with_a_taint_need_their_own_headroom(cpu, lacking):
    taints = [{"key": "gpu", "effect": "NoSchedule"}, {"key": "soft", "effect": "PreferNoSchedule"}]
    trainer = deployment("web", 1, cpu=cpu, tolerations=[{"operator": "Exists"}], nodeSelector={"gpu": "yes"})
    cluster = running(["a", node("b", labels={"gpu": "yes"}) | {"spec": {"taints": taints}}], trainer)
    assert spare.SpareCapacity(0.25).unmet(cluster) == (lacking, {})


def removal_search(cluster):
    return NodeRemovalSearch(cluster, [Pool("main", 1, "pool=main")], spare.SpareCapacity(), SimulationRunner(cluster, lambda text: None))


def test_a_forecast_moves_no_pod_to_a_node_that_goes_too():
    cluster = running("a", deployment("web", 1, cpu="3"))
    cluster.add_nodes([node("b", labels={"pool": "main"})])
    assert removal_search(cluster.run_until_converged())._drainable_subset(["a", "b"]) == ["b"]


def test_a_removal_that_fails_in_the_simulation_keeps_the_node_to_blame():
    unready = deployment("web", 1, annotations={"kubesim.dev/ready-after": "never"})
    cluster = running("a", unready, budget("web", minAvailable=1))
    cluster.add_nodes([node(name, labels={"pool": "main"}) for name in "bc"])
    [name] = [each["metadata"]["name"] for each in cluster.run_until_converged().list("Pod")]
    failure = cluster.branch(lambda copy: removal_search(copy)._check.remove(["a", "b"]))
    assert failure == ({"a": f"default/web refuses to evict default/{name}"}, False, False)


@pytest.mark.slow
def test_nodes_are_given_back_one_and_then_two_until_the_rest_can_go():
    search = removal_search(running("abcde", deployment("web", 2, cpu="3")))
    remaining = search._shorten_until_verified(list("abcde"))
    assert len(remaining) in (2, 3) and search._simulate(remaining) is None


def test_a_plan_numbers_and_counts_its_simulations():
    runner = SimulationRunner(running("a"), (lines := []).append)
    assert [runner.run(what, int) for what in ("first", "second")] == [0, 0]
    assert (lines, runner.count) == (["simulation 1: first", "simulation 2: second"], 2)
