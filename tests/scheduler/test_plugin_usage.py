"""A plugin that watches NodeMetrics or PodMetrics gets a sample every 15 s."""

from collections import deque
from statistics import mean

import pytest

from kubesim import BatchQueue, Cluster, SchedulingEngine, replay
from kubesim.api.resources import amount_of
from kubesim.scheduler import ClusterEvent, ScalarPlugin
from kubesim.testing import builders
from tests.cluster.plane.test_metrics_api import SERVER
from tests.scheduler.input_plugins import POOLS, BelowTwoCpus, node_of

HOT = {"apiVersion": "kubesim.dev/v1alpha1", "kind": "Behavior", "metadata": {"name": "hot"}}
HOT["spec"] = {"selector": {"matchLabels": {"app": "hot"}}, "usageCpu": "3"}
JOBS = {"arrival": [0, 50], "duration": [100, 100], "cpu": [1, 1], "labels": ["app=hot"] * 2}


def busy_cluster(plugin=BelowTwoCpus, **options):
    cluster = Cluster(nodes=1, scheduler_plugins=[plugin], **options)
    cluster.apply(builders.deployment("web", 1))
    cluster.run_until_converged().set_demand("Deployment", "web", cpu=3)
    cluster.run_until_converged().apply(builders.pod("next"))
    return cluster.run_until_converged()


class GatesByPods(ScalarPlugin):
    name = "GatesByPods"
    watched_api_resources = ("pods.metrics.k8s.io",)

    def pre_enqueue(self, pod):
        return "busy" if any(each["containers"][0]["usage"]["cpu"] != "0" for each in self.objects.all("PodMetrics")) else None


class WithHint(BelowTwoCpus):
    def events(self):
        return {ClusterEvent("NodeMetrics", "Update"): lambda pod, old, new: old["usage"] != new["usage"]}


@pytest.mark.parametrize("plugin", [BelowTwoCpus, GatesByPods, WithHint])
@pytest.mark.parametrize("control_planes", [1, pytest.param(3, marks=pytest.mark.slow)])
def test_a_pod_waits_for_a_lower_demand_also_across_a_restart(plugin, control_planes):
    cluster = busy_cluster(plugin, control_planes=control_planes)
    cluster.inject("crash", component="kube-scheduler", duration="30s")
    assert not node_of(cluster.run_for("2m"), "next")
    assert len(cluster.parts.usage.samplers) == 1
    cluster.set_demand("Deployment", "web", cpu=0)
    assert node_of(cluster.run_until_converged(), "next")


@pytest.mark.parametrize("autoscaler", [None, "cluster-autoscaler", "karpenter"])
def test_a_varying_demand_does_not_delay_convergence(autoscaler):
    cluster = busy_cluster(**{"autoscaler": autoscaler, "pools": POOLS} if autoscaler else {})
    cluster.set_demand("Deployment", "web", cpu=lambda seconds: 3 + seconds / 1000, memory=lambda seconds: 1e6 * seconds)
    assert cluster.run_until_converged(timeout="2m").converged


def test_a_failed_node_does_not_look_idle():
    cluster = busy_cluster()
    cluster.fail_node("node-1")
    assert "had no sample" in cluster.run_for("16s").get("Pod", "next")["status"]["conditions"][0]["message"]


@pytest.mark.parametrize("autoscaler", ["cluster-autoscaler", "karpenter"])
def test_an_autoscaler_adds_a_node_because_of_the_usage(autoscaler):
    cluster = busy_cluster(autoscaler=autoscaler, pools=POOLS)
    assert node_of(cluster, "next") not in (None, "node-1")


@pytest.mark.slow
@pytest.mark.parametrize("queue", ["kubernetes", "fifo", "backfill", BatchQueue(suspend=True)])
@pytest.mark.parametrize("faults", [None, [{"fault": "crash", "component": "kube-scheduler", "at": "20s", "duration": "10s"}]])
def test_a_job_starts_with_the_first_sample_after_the_node_became_idle(queue, faults):
    results = replay(JOBS, nodes=1, scheduler_plugins=[BelowTwoCpus], manifests=[HOT], queue=queue, faults=faults)
    assert [job["started"] for job in results.jobs] == pytest.approx([0, 105], abs=0.1)
    assert not any("usage" in str(warning) for warning in results.warnings)


class LowAverage(ScalarPlugin):
    """For one node: its average over 20 minutes must be at most 100 millicores."""

    name = "LowAverage"
    watched_api_resources = ("NodeMetrics",)

    def __init__(self, arguments, handle):
        super().__init__(arguments, handle)
        self.samples = deque([0], maxlen=80)
        self.objects.observers["nodes.metrics.k8s.io"].append(self.on_sample)

    def on_sample(self, old, new):
        if new is not None:
            self.samples.append(amount_of("cpu", new["usage"]["cpu"]))

    def filter_node(self, pod, node):
        return "node(s) were busy" if mean(self.samples) > 100 else None


@pytest.mark.parametrize("declared", ["NodeMetrics", "nodes.metrics.k8s.io"])
@pytest.mark.parametrize("key", ["NodeMetrics", "nodes.metrics.k8s.io"])
def test_observers_are_found_by_each_name_of_a_resource(declared, key):
    seen = []

    class Observing(ScalarPlugin):
        watched_api_resources = (declared,)

        def __init__(self, arguments, handle):
            super().__init__(arguments, handle)
            self.objects.observers[key].append(lambda old, new: seen.append("by item"))
            self.objects.observers.setdefault(key, []).append(lambda old, new: seen.append("by setdefault"))

        def filter_node(self, pod, node):
            return None

    engine = SchedulingEngine(scheduler_plugins=[Observing])
    engine.set_object("NodeMetrics", {"metadata": {"name": "a"}, "usage": {"cpu": "3"}})
    assert seen == ["by item", "by setdefault"]


class AwaitsLowAverage(LowAverage):
    def filter_node(self, pod, node):
        reason = super().filter_node(pod, node)
        if reason and self.samples[-1] <= 100:
            self.handle.retry_after("15s")
        return reason


@pytest.mark.slow
@pytest.mark.parametrize("queue", ["kubernetes", "fifo"])
@pytest.mark.parametrize(
    ("plugin", "until", "starts", "warns"),
    [(LowAverage, None, False, True), (LowAverage, "2m", False, False), (AwaitsLowAverage, None, True, False)],
)
def test_a_replay_warns_if_it_ends_before_an_average_has_fallen(queue, plugin, until, starts, warns):
    results = replay(JOBS, nodes=1, scheduler_plugins=[plugin], manifests=[HOT], queue=queue, until=until)
    assert (results.jobs["started"][1] is not None) == starts
    assert any("LowAverage kept 1 Pod pending" in warning for warning in results.warnings) == warns


def test_a_job_that_is_too_large_gets_no_warning_about_usage():
    results = replay({**JOBS, "cpu": [1, 100]}, nodes=1, scheduler_plugins=[LowAverage], manifests=[HOT])
    assert not any("LowAverage" in warning for warning in results.warnings)


def test_a_replay_without_usage_takes_a_cluster_and_warns():
    results = replay(JOBS, nodes=1, scheduler_plugins=[BelowTwoCpus])
    assert results.mode == "cluster"
    assert any("no Pod had any" in str(warning) for warning in results.warnings)


def test_direct_mode_is_refused_since_it_has_no_samples():
    class Watcher(ScalarPlugin):
        name = "Watcher"
        watched_api_resources = ("NodeMetrics",)

        def filter_node(self, pod, node):
            assert self.objects.get("NodeMetrics", node.name) is None

    with pytest.raises(ValueError, match="a cluster is needed for the plugin Watcher, which reads the measured usage"):
        replay(JOBS, nodes=1, scheduler_plugins=[Watcher], mode="direct")


@pytest.mark.slow
@pytest.mark.parametrize("control_planes", [1, 3])
def test_a_metrics_server_changes_nothing(control_planes):
    cluster = Cluster(nodes=1, scheduler_plugins=[BelowTwoCpus], control_planes=control_planes)
    cluster.apply(SERVER)
    cluster.run_until_converged().inject("crash", component="kube-scheduler", duration="30s")
    cluster.run_for("1m").apply(builders.pod("a"))
    assert node_of(cluster.run_until_converged(timeout="5m"), "a")


def test_the_objects_of_a_crd_with_that_name_replace_the_samples():
    cluster = Cluster(nodes=1, scheduler_plugins=[BelowTwoCpus])
    cluster.apply("""
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: nodes.metrics.k8s.io, annotations: {api-approved.kubernetes.io: unapproved}}
spec:
  group: metrics.k8s.io
  names: {kind: NodeMetrics, plural: nodes}
  scope: Cluster
  versions: [{name: v1beta1, served: true, storage: true, schema: {openAPIV3Schema: {x-kubernetes-preserve-unknown-fields: true}}}]
---
{apiVersion: metrics.k8s.io/v1beta1, kind: NodeMetrics, metadata: {name: node-1}, usage: {cpu: "3"}}
""")
    cluster.run_for("1m").apply(builders.pod("a"))
    assert not node_of(cluster.run_until_converged(), "a")
    assert cluster.get("NodeMetrics", "node-1")["usage"] == {"cpu": "3"}


def test_an_engine_takes_samples_as_objects():
    engine = SchedulingEngine(scheduler_plugins=[BelowTwoCpus])
    engine.add_node(builders.node("only", cpu="4", memory="8Gi", pods="10"))
    for cpu, expected in (("3", ""), ("1", "only")):
        engine.set_object("NodeMetrics", {"metadata": {"name": "only"}, "usage": {"cpu": cpu}})
        assert engine.copy().schedule(builders.pod("a")).node_name == expected


@pytest.mark.parametrize(("limit", "millicores"), [("500m", 500), ("4", 3000), ("0", 3000)])
@pytest.mark.parametrize("has_demand", [False, True])
def test_a_container_uses_no_more_cpu_than_its_limit(limit, millicores, has_demand):
    web = builders.deployment("hot", 1)
    web["spec"]["template"]["spec"]["containers"][0]["resources"] = {"limits": {"cpu": limit}}
    cluster = Cluster(nodes=1)
    cluster.apply(HOT, web)
    if has_demand:  # the usage is then computed in another way
        cluster.set_demand("Deployment", "hot", memory="1Mi")
    [sample] = cluster.run_until_converged().list("NodeMetrics")
    assert amount_of("cpu", sample["usage"]["cpu"]) == millicores
