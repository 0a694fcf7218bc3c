"""What the nodes, NodePools and flags of real installations have."""

import json

import pytest

from kubesim import Cluster
from kubesim.api.meta import labels_of, with_metadata
from kubesim.cli.main import main
from kubesim.cli.options import flag_values
from kubesim.testing import builders
from tests.autoscaler.objects import BOTH, CA, KARPENTER, changes, node_names, node_pool, pending, pool, requirement, run, warnings
from tests.snapshot.objects import deployment, dump, obj
from tests.whatif.dumps import node

pytestmark = pytest.mark.slow

AWS, INSTANCE_TYPE = "karpenter.k8s.aws/instance-", "node.kubernetes.io/instance-type"


def launched(cluster):
    return [each.pool for each in changes(cluster, "launched")]


def with_finalizers(objects, name="karpenter.sh/termination"):
    return [with_metadata(each, finalizers=[name]) if each["kind"] == "Node" else each for each in objects]


def test_karpenters_finalizer_keeps_no_removed_node():
    objects = with_finalizers(dump(Cluster(3).run_until_converged()))
    assert node_names(Cluster.from_snapshot(objects, autoscaler=KARPENTER).run_until_converged()) == []
    fixed = Cluster.from_snapshot(objects)
    fixed.remove_node("node-1")
    assert node_names(fixed) == ["node-2", "node-3"]


@pytest.mark.parametrize("prefix", [AWS, "eks.amazonaws.com/instance-"])
def test_the_memory_label_is_the_machines_and_not_what_is_allocatable(prefix):
    types = [pool("c6i.large", 2), {**pool("c6i.xlarge", 4), "allocatable": {"cpu": "3920m", "memory": "6700Mi"}}]
    types[0]["allocatable"] = {"cpu": "1930m", "memory": "3000Mi"}
    cluster = run(KARPENTER, types, node_pool(requirements=[requirement(f"{prefix}memory", "Gt", "8191")]), deployment("web", 1))
    assert launched(cluster) == ["c6i.xlarge"] and "label" not in warnings(cluster)


@pytest.mark.parametrize("autoscaler", BOTH)
def test_a_types_name_gives_its_architecture_and_the_zone_label_of_ebs(autoscaler):
    wanted = {"kubernetes.io/arch": "arm64", "topology.ebs.csi.aws.com/zone": "b"}
    types = [pool("m6i.large", 2, zones=["a", "b"]), pool("m6g.xlarge", 4, zones=["a", "b"])]
    cluster = run(autoscaler, types, deployment("web", 1, nodeSelector=wanted))
    assert [(each.pool, each.zone) for each in changes(cluster, "launched")] == [("m6g.xlarge", "b")] and not pending(cluster)


@pytest.mark.parametrize(
    ("key", "chosen", "effect"),
    [("hypervisor", "c5.large", "the requirement on it is ignored there"), ("gpu-manufacturer", "g5.xlarge", "it does not launch those")],
)
def test_a_providers_label_that_only_some_pools_have_is_named(key, chosen, effect):
    types = [pool("c5.large", 2), pool("g5.xlarge", 4, labels={f"{AWS}{key}": "n"})]
    cluster = run(KARPENTER, types, node_pool(requirements=[requirement(f"{AWS}{key}", "In", "n")]), deployment("web", 1))
    assert launched(cluster) == [chosen] and f"{AWS}{key} is missing from c5.large, so {effect}" in warnings(cluster)


def test_a_type_does_not_take_the_labels_and_taints_of_a_node_group():
    labels = {INSTANCE_TYPE: "m5.large", "eks.amazonaws.com/nodegroup": "system", "role": "system"}
    taints = [{"key": "CriticalAddonsOnly", "effect": "NoSchedule"}]
    system = with_metadata(obj("v1", "Node", "first", spec={"taints": taints}), labels=labels)
    cluster = run(KARPENTER, [pool("m5.large", 2)], node_pool(), deployment("web", 1), nodes=[system])
    new = cluster.get("Node", changes(cluster, "launched")[0].node)
    assert not pending(cluster) and labels.keys() & labels_of(new).keys() == {INSTANCE_TYPE}


def test_a_static_node_pool_neither_grows_nor_shrinks():
    cluster = run(KARPENTER, [pool("general", 2, count=1)], node_pool(replicas=1))
    assert cluster.explain("node/general-1")["message"] == 'NodePool "main" is static'
    cluster.apply(deployment("web", 2, cpu="2"))
    assert "it is static" in cluster.run_until_converged().explain(pending(cluster)[0])["autoscaler"]
    assert not cluster.autoscaler.history.changes


def test_flags_about_the_process_are_named_and_ignored():
    flags = {"v": 4, "--logtostderr": "true", "leader-elect-lease-duration": "15s", "expander": "price"}
    assert "are ignored: v, logtostderr, leader-elect-lease-duration" in warnings(run(CA, [pool("a", 2)], options=flags))
    run(KARPENTER, [pool("a", 2)], options={"feature-gates": "ReservedCapacity=true,SpotToSpotConsolidation=true,NodeRepair=false"})
    with pytest.raises(ValueError, match="no other gate is modelled"):
        run(KARPENTER, [pool("a", 2)], options={"feature-gates": "NodeRepair=true"})


@pytest.mark.parametrize(
    ("flags", "pool_count"),
    [({}, 1), ({"balancing-ignore-label": "rack"}, 2), ({"balancing-label": "team"}, 2), ({"balancing-label": "team,absent"}, 1)],
)
def test_balancing_labels_decide_which_groups_are_similar(flags, pool_count):
    pools = [pool(name, 2, labels={"rack": name, "team": "red"}) for name in "ab"]
    cluster = run(CA, pools, deployment("web", 4, cpu="2"), options={"balance-similar-node-groups": True, **flags})
    assert len(set(launched(cluster))) == pool_count


@pytest.mark.parametrize("autoscaler", [CA, KARPENTER])
def test_the_finalizers_of_dumped_nodes_change_no_saving(autoscaler):
    source = Cluster([builders.node(f"node-{number}", labels={"pool": "main"}) for number in range(4)])
    source.apply(deployment("web", 2))
    plain = dump(source.run_until_converged())
    outcomes = []
    for objects in (plain, with_finalizers(plain, "wrangler.cattle.io/node")):
        cluster = Cluster.from_snapshot(objects, autoscaler=autoscaler, pools=[{"name": "main", "price": 1}]).run_for("2h")
        outcomes.append((len(node_names(cluster)), round(cluster.results().metrics["cost"], 2)))
    assert outcomes[0][0] < 4
    assert outcomes[1] == outcomes[0]


def test_a_terminating_node_of_a_dump_stays_until_it_is_removed():
    objects = with_finalizers(dump(Cluster(2).run_until_converged()), "wrangler.cattle.io/node")
    objects = [with_metadata(each, deletionTimestamp="2026-01-01T00:00:00Z") if each["kind"] == "Node" else each for each in objects]
    cluster = Cluster.from_snapshot(objects)
    cluster.cordon("node-1", "node-2")
    cluster.remove_node("node-1")
    assert node_names(cluster.run_for("10m")) == ["node-2"]


def test_a_finalizer_that_is_set_after_loading_keeps_a_node():
    cluster = Cluster.from_snapshot(dump(Cluster(2).run_until_converged()))
    cluster.patch("Node", "node-1", {"metadata": {"finalizers": ["example.com/clean-up"]}})
    cluster.remove_node("node-1")
    assert node_names(cluster.run_for("5m")) == ["node-1", "node-2"]


def test_a_repeated_label_flag_adds_up():
    flags = ["balancing-label=a", "balancing-label=b", "expander=price", "expander=random"]
    assert flag_values(flags) == {"balancing-label": "a,b", "expander": "random"}


def test_a_run_says_why_no_node_comes(tmp_path, capsys):
    (tmp_path / "pools.json").write_text(json.dumps({"pools": [pool("a", 2, max=1)]}))
    (tmp_path / "web.json").write_text(json.dumps(deployment("web", 3, cpu="2")))
    assert main(["run", str(tmp_path / "web.json"), "--autoscaler", CA, "--pools", str(tmp_path / "pools.json")]) == 0
    assert " ".join(capsys.readouterr().out.split()).count("max node group size reached") == 1


@pytest.mark.parametrize("autoscaler", BOTH)
def test_a_pool_with_a_zone_label_grows_only_there(autoscaler):
    pools = [pool("spread", 1, zones=["a", "b"], count=2), pool("pinned", 8, labels={"topology.kubernetes.io/zone": "b"})]
    assert [each.zone for each in run(autoscaler, pools).autoscaler.cloud.offerings if each.pool.name == "pinned"] == ["b"]


@pytest.mark.parametrize(("initialized", "launch_count"), [("false", 1), ("true", 2)])
def test_startup_taints_go_from_a_starting_node_and_are_not_copied_to_new_ones(initialized, launch_count):
    taints = [{"key": "example.com/bootstrapping", "effect": "NoSchedule"}]
    dumped = node("young", {"karpenter.sh/nodepool": "main", "karpenter.sh/initialized": initialized}, taints)
    cluster = Cluster.from_snapshot([dumped, node_pool(template={"startupTaints": taints})], autoscaler=KARPENTER)
    cluster.apply(deployment("web", 8, cpu="1"))
    cluster.run_until_converged()
    assert len(launched(cluster)) == launch_count and not pending(cluster)
    assert ("young is taken to be starting" in warnings(cluster)) == (initialized == "false") and "not modelled" not in warnings(cluster)
