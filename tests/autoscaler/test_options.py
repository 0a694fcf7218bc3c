"""The same options on clusters, replays, questions and commands; and what is said about bad ones."""

import json

import pytest

import kubesim
from kubesim import Cluster, NotConverged, whatif
from kubesim.cli.main import main
from tests.autoscaler.objects import BOTH, CA, KARPENTER, ZONE, changes, node_names, node_pool, pool, run, warnings
from tests.snapshot.objects import daemon_set, deployment, dump

pytestmark = pytest.mark.slow

DUMP, POOLS = ["--from", "examples/whatif/cluster.json"], ["--pools", "examples/whatif/pools.yaml"]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"autoscaler": "karpentr"}, 'expected "karpenter"'),
        ({"autoscaler_options": {"scan-intervall": "5s"}}, 'scan-intervall: unknown field; expected "scan-interval"'),
        ({"autoscaler_options": {"expander": "cheapest"}}, "expander: Invalid value"),
        ({"autoscaler_options": {"cores-total": "9:3"}}, 'cores-total: Invalid value: "9:3"'),
        (
            {"autoscaler_options": {"max-nodes-total": 1}, "pools": [pool("a", 2, min=2)]},
            "max-nodes-total is 1, but the pools' min add up to 2",
        ),
        ({"autoscaler_options": {"cores-total": "0:3"}, "pools": [pool("a", 2, min=2)]}, "cores-total allows less"),
        ({"pools": [pool("a", 2, count=3, max=2)]}, "count of 3, which is more than its max"),
        ({"pools": [{"name": "a", "price": 1}]}, "pool 'a' has no existing node to copy"),
        ({"pools": [pool("a", 2, capacity_type="spot", spot_price=1)]}, "the pool is spot already"),
        ({"nodes": 0}, "needs pools, or worker nodes to copy"),
    ],
)
def test_bad_input_is_named(arguments, message):
    with pytest.raises(ValueError, match=message):
        Cluster(**{"autoscaler": CA, **arguments})


def test_what_has_no_effect_or_cannot_work_is_a_warning():
    idle = warnings(Cluster(1, pools=[pool("a", 2)], autoscaler_options={"expander": "price"}))
    assert "pools: has no effect" in idle and "autoscaler_options: has no effect" in idle
    cluster = run(CA, [pool("tiny", 1), pool("small", 2)], daemon_set("agent", cpu="1"), deployment("huge", 1, cpu="2"))
    assert "tiny can never hold a Pod: its DaemonSets take all of its cpu" in warnings(cluster)
    assert "no pool can ever hold Pod default/huge" in warnings(cluster)


def test_a_fault_of_the_cloud_is_checked_against_the_pools():
    with pytest.raises(ValueError, match='expected "general"'):
        run(CA, [pool("general", 2)]).inject("stock-out", pool="genral")


@pytest.mark.parametrize("autoscaler", BOTH)
def test_an_idle_week_runs_no_loop_and_a_fork_goes_on_alike(autoscaler):
    cluster = run(autoscaler, [pool("general", 4)], deployment("web", 2, cpu="3"))
    loops = cluster.autoscaler if autoscaler == CA else cluster.autoscaler.disruption
    last_ns = loops._loop_ns
    assert cluster.run_for("168h").converged and loops._loop_ns == last_ns
    fork = cluster.fork()
    for each in (cluster, fork):
        each.scale("Deployment", "web", 1)
        each.run_until_converged()
    assert fork.digest == cluster.digest and len(node_names(fork)) == 1


@pytest.mark.parametrize("autoscaler", BOTH)
def test_a_node_costs_from_its_launch(autoscaler):
    results = kubesim.replay(
        [{"arrival": 0, "duration": 3000, "cpu": 1}], autoscaler=autoscaler, pools=[pool("a", 2, 6, provision_time="10m")]
    )
    assert results.mode == "direct" and results.metrics["node_hours"] == pytest.approx(1, abs=0.005)
    assert results.metrics["cost"] == pytest.approx(6, abs=0.03) and 600 < results.metrics["node_wait_max_seconds"] < 625
    assert "Node autoscaling" in results.report().render("md")


@pytest.mark.parametrize("autoscaler", BOTH)
def test_endless_launching_ends_with_a_diagnosis(autoscaler):
    def taint_new_node(change):
        if change.type == "ADDED":
            cluster.patch("Node", change.object["metadata"]["name"], {"spec": {"taints": [{"key": "unforeseen", "effect": "NoSchedule"}]}})

    options = {"scale-down-delay-after-add": 0, "scale-down-unneeded-time": "1m"} if autoscaler == CA else {}
    cluster = run(autoscaler, [pool("general", 4)], options=options)
    cluster.watch("Node", taint_new_node)
    cluster.apply(deployment("web", 1))
    with pytest.raises(NotConverged, match=r"launched and removed without end.*for Pod default/web"):
        cluster.run_until_converged()
    assert len(changes(cluster.run_for("1h"), "launched")) < 15 and "without end" in warnings(cluster)
    assert {cluster.autoscaler.keep_reason_of(name).reason for name in node_names(cluster)} == {"Flapping"}


def test_the_diagnosis_names_pods_that_shrink_after_their_start():
    """Karpenter plans with the small request of the running Pod, but its replacement has the template's."""

    def shrink_when_ready(client, namespace, name):
        pod = client.get("Pod", name, namespace)
        if pod and any(each["ready"] for each in pod["status"].get("containerStatuses", ())):
            container = {"name": pod["spec"]["containers"][0]["name"], "resources": {"requests": {"cpu": "1"}}}
            client.patch("Pod", name, {"spec": {"containers": [container]}}, namespace, subresource="resize")

    cluster = run(KARPENTER, [pool("general", 4)])
    cluster.add_controller("Pod", shrink_when_ready)
    cluster.apply(deployment("web", 2, cpu="3500m"))  # two small Pods fit on a node, but a small and a large one do not
    assert "a replacement requests more than the resized Pod" in warnings(cluster.run_for("3h"))


def test_a_spot_node_goes_after_its_notice_under_cluster_autoscaler():
    cluster = run(CA, [pool("spot", 2, capacity_type="spot", count=2)], deployment("web", 2, cpu="2"))
    cluster.inject("spot-interruption", share="50%", notice="30s")
    assert len(node_names(cluster.run_for("29s"))) == 2 and len(node_names(cluster.run_for("2s"))) == 1
    assert len(node_names(cluster.run_until_converged())) == 2


def test_it_runs_on_a_control_plane_of_several_hosts():
    cluster = run(KARPENTER, [pool("general", 4, provision_time="5s")], node_pool(), deployment("web", 2, cpu="3"), control_planes=3)
    cluster.scale("Deployment", "web", 1)
    assert len(changes(cluster.run_until_converged(), "removed")) == 1


def test_a_dump_brings_its_node_pools_and_suggests_the_option():
    pools, held = [pool("general", 4)], node_pool(disruption={"consolidationPolicy": "WhenEmpty"})
    objects = dump(run(KARPENTER, pools, held, deployment("web", 1)))
    objects = [each for each in objects if each["kind"] != "CustomResourceDefinition"]
    plain = Cluster.from_snapshot(objects)
    assert plain.autoscaler is None and "--autoscaler karpenter" in warnings(plain)
    cluster = Cluster.from_snapshot(objects, autoscaler=KARPENTER).run_until_converged()
    assert "WhenEmpty" in cluster.explain(f"node/{node_names(cluster)[0]}")["message"]


@pytest.mark.parametrize("autoscaler", BOTH)
def test_drains_and_outages_get_new_nodes_and_capacity_does_not(autoscaler):
    cluster = run(autoscaler, [pool("general", 4, count=2)], deployment("web", 2, cpu="3"))
    drained, lost = whatif.drain(cluster, "general-1"), whatif.outage(cluster, "general-1").scenarios[0]
    assert not drained.harmful and str(drained).endswith("The autoscaler adds 1 node.")
    assert not lost.pending and lost.node_changes[0]["action"] == "launched"
    assert "paused for this question" in " ".join(whatif.capacity(cluster, deployment("more", 1, cpu="1")).warnings)


def test_a_lost_zone_launches_nothing():
    zonal = deployment("web", 1, nodeSelector={ZONE: "a"})
    cluster = run(KARPENTER, [pool("general", 4, zones=["a", "b"])], zonal, deployment("other", 1, nodeSelector={ZONE: "b"}))
    assert whatif.outage(cluster, selector=f"{ZONE}=a").scenarios[0].pending == {"default/Deployment/web": 1}


def test_the_dry_run_gives_the_changes_the_saving_and_the_reasons(capsys):
    assert main(["run", *DUMP, *POOLS, "--autoscaler", CA, "--autoscaler-option", "scale-down-unneeded-time=1m", "--json"]) == 0
    summary = json.loads(capsys.readouterr().out)["autoscaler"]
    assert summary["saving_per_hour"] == pytest.approx(sum(change["price"] for change in summary["changes"])) != 0
    assert summary["changes"][0]["seconds"] < 90 and len(summary["stays"]) == summary["nodes_after"] < summary["nodes_before"]


def test_explain_of_a_node_needs_an_autoscaler(capsys):
    assert main(["explain", "node/data-b-1", *DUMP]) == 2 and "--autoscaler" in capsys.readouterr().err
    assert main(["explain", "node/data-b-1", *DUMP, "--autoscaler", CA]) == 0 and "NotUnderutilized" in capsys.readouterr().out


def test_compare_puts_each_autoscaler_beside_fixed_nodes(capsys):
    autoscalers = ["--autoscaler", CA, "--autoscaler", KARPENTER, "--autoscaler-option", "expander=price"]
    assert main(["compare", "examples/trace", "--limit", "10", "--seeds", "1", "--workers", "1", *autoscalers, "--json"]) == 0
    runs = {run["variant"]: run for run in json.loads(capsys.readouterr().out)["runs"]}
    assert list(runs) == ["fixed nodes", *BOTH] and all(runs[name]["node_hours"] < runs["fixed nodes"]["node_hours"] for name in BOTH)


def test_explain_takes_a_pod_with_its_kind_as_it_takes_a_node():
    cluster = kubesim.Cluster(nodes=1)
    cluster.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "x"}]}})
    assert cluster.run_for("5s").explain("pod/p")["best"] == cluster.explain("p")["best"]
