"""The autoscalers follow edits of DaemonSets, Pods and prices, and Karpenter names the rule of a Pod that keeps a node."""

import pytest

from kubesim import Cluster
from kubesim.testing import builders
from tests.autoscaler.objects import BOTH, CA, HOSTNAME, KARPENTER, ZONE, node_names, node_pool, pod_term, pool, run, spread, warnings

PRICE = "kubesim.dev/price-per-hour"


def agent(cpu, **fields):
    daemon_set = builders.deployment("agent", cpu=cpu, **fields) | {"kind": "DaemonSet"}
    del daemon_set["spec"]["replicas"]
    return daemon_set


def resize_all(cluster, selector, cpu):
    body = {"spec": {"containers": [{"name": "main", "resources": {"requests": {"cpu": cpu}}}]}}
    for pod in cluster.list("Pod", selector=selector):
        cluster.patch("Pod", pod["metadata"]["name"], body, subresource="resize")


def planned_cpu(cluster):
    view, cloud = cluster.autoscaler.view, cluster.autoscaler.cloud
    return 4000 - view.daemons.free_resources_on(cloud.offerings[0].template)["cpu"]


@pytest.mark.parametrize("autoscaler", BOTH)
def test_a_new_node_is_planned_with_the_pod_that_its_daemon_set_would_create(autoscaler):
    on_delete = {"updateStrategy": {"type": "OnDelete"}}
    cluster = run(autoscaler, [pool("medium", 4)], agent("100m", **on_delete), builders.deployment("web", 1))
    resize_all(cluster, "app=agent", "200m")
    assert planned_cpu(cluster.run_for("5s")) == 100
    cluster.apply(agent("300m", **on_delete))
    resize_all(cluster.run_for("5s"), "app=agent", "100m")
    assert planned_cpu(cluster.run_for("5s")) == 300


def test_a_dumped_daemon_set_without_a_template_generation_is_planned_with_its_pod_until_it_changes():
    pools = [pool("medium", 4)]
    original = run(CA, pools, agent("300m", updateStrategy={"type": "OnDelete"}), builders.deployment("web", 1))
    (daemon_set,) = original.list("DaemonSet")
    del daemon_set["metadata"]["annotations"]
    daemon_set["spec"]["template"] = agent("100m")["spec"]["template"]  # as if a webhook had added the rest
    dump = [daemon_set, *original.list("Node"), *original.list("Pod", selector="app=agent")]
    cluster = Cluster.from_snapshot(dump, autoscaler=CA, pools=pools)
    assert planned_cpu(cluster.run_for("1s")) == 300
    cluster.apply(agent("200m", updateStrategy={"type": "OnDelete"}))
    assert planned_cpu(cluster.run_for("1s")) == 200


def test_karpenters_timers_start_anew_if_a_cluster_is_loaded_with_an_earlier_time(tmp_path):
    pools = [pool("medium", 4)]
    original = run(KARPENTER, pools, node_pool(disruption={"consolidateAfter": "10m"}), builders.deployment("web", 1))
    start_ns = original.kernel.now_ns
    original.run_for("10h").delete("Deployment", "web")
    original.run_for("1m").save(tmp_path / "saved.json")
    cluster = Cluster.load(tmp_path / "saved.json", autoscaler=KARPENTER, pools=pools, start_ns=start_ns)
    assert node_names(cluster)
    assert not node_names(cluster.run_for("20m"))


def test_a_new_price_is_reported_and_an_invalid_one_is_not_taken():
    cluster = run("cluster-autoscaler", [pool("medium", 4, count=1)], builders.deployment("web", 1))
    for price in ("2", "cheap"):
        cluster.patch("Node", node_names(cluster)[0], {"metadata": {"annotations": {PRICE: price}}})
        cluster.run_for("1s")
    assert "keeps its last price" in warnings(cluster)
    cluster.patch("Node", node_names(cluster)[0], {"metadata": {"annotations": {PRICE: "3"}}})
    summary = cluster.run_for("1s").summary()["autoscaler"]
    assert (summary["cost_per_hour_before"], summary["cost_per_hour_after"]) == (0.2, 3)


@pytest.mark.parametrize(("is_replaced", "count"), [(False, 1), (True, 2)])
def test_consolidate_after_restarts_for_a_new_pod_and_not_for_a_resize(is_replaced, count):
    cluster = run(
        KARPENTER, [pool("large", 8, count=2)], node_pool(disruption={"consolidateAfter": "Never"}), builders.deployment("web", 4)
    )
    cluster.apply(node_pool(disruption={"consolidateAfter": "10m"}))
    for step in range(4):
        resize_all(cluster, "app=web", f"{101 + step}m")
        for pod in cluster.list("Pod") if is_replaced else ():
            cluster.delete("Pod", pod["metadata"]["name"])
        cluster.run_for("5m")
    assert len(node_names(cluster)) == count


def setting_that_keeps_a_node(cpu="200m", port=None, **spec):
    web = builders.deployment("web", 3, cpu=cpu, pod=spec)
    if port:
        web["spec"]["template"]["spec"]["containers"][0]["ports"] = [{"containerPort": port, "hostPort": port}]
    cluster = run(KARPENTER, [pool("medium", 4, zones=["a", "b", "c"])], web)
    assert len(node_names(cluster)) == 3
    answer = cluster.explain(f"node/{node_names(cluster)[0]}")
    assert answer["message"] == "Can't replace with a cheaper node"
    return answer["setting"]


APART = pod_term("podAntiAffinity", "web", HOSTNAME)
(TERM,) = APART["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
RATHER_APART = {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": TERM}]}}
SOFT_SPREAD = spread("web", HOSTNAME, "ScheduleAnyway")


@pytest.mark.parametrize(
    ("rules", "blamed"),
    [
        ({"topologySpreadConstraints": SOFT_SPREAD}, ["topologySpreadConstraints with ScheduleAnyway"]),
        ({"topologySpreadConstraints": spread("web", ZONE)}, ["topologySpreadConstraints with DoNotSchedule"]),
        ({"affinity": APART}, ["required podAntiAffinity"]),
        ({"affinity": RATHER_APART}, ["preferred podAntiAffinity"]),
        ({"port": 80, "nodeSelector": {"kubernetes.io/os": "linux"}}, ["hostPort"]),
        ({"port": 80, "affinity": APART}, ["required podAntiAffinity", "hostPort"]),
        ({"cpu": "3", "topologySpreadConstraints": SOFT_SPREAD}, []),
    ],
)
def test_karpenter_blames_just_the_rules_without_which_a_node_would_go(rules, blamed):
    setting = setting_that_keeps_a_node(**rules)
    named = [part.removeprefix("the ").partition(" of Pod default/web-")[0] for part in setting.split(" and ") if part]
    assert named == blamed
    assert ("preference-policy" in setting) == any("prefer" in each or "Anyway" in each for each in blamed)


def test_karpenter_blames_a_node_selector_and_the_anti_affinity_of_other_pods():
    shy = builders.deployment("shy", pod={"affinity": APART, "nodeSelector": {ZONE: "a"}})
    cluster = run(KARPENTER, [pool("medium", 4, zones=["a", "b"])], shy)
    cluster.apply(builders.deployment("web", pod={"nodeSelector": {ZONE: "b"}}))
    setting = cluster.run_until_converged().explain(f"node/{node_names(cluster)[1]}")["setting"]
    assert setting.startswith("the nodeSelector of Pod default/web-")
    assert setting.endswith("and the required podAntiAffinity of Pods on other nodes")
