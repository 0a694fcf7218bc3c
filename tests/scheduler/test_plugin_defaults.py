"""A plugin that declares nothing runs at each of its methods, sees the present state, and has its rejected Pods retried."""

from collections import Counter

import pytest

from kubesim import Cluster, SchedulingEngine, replay
from kubesim.scheduler import UNSCHEDULABLE, GpuDevices, Plugin, Rejection, ScalarPlugin, Scope
from kubesim.testing import builders
from tests.scheduler.builders import node, pod

PACKING = {"profiles": [{"pluginConfig": [{"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}}]}]}


class AtMost(Plugin):
    name = "AtMost"
    pods_max = 30

    def filter(self, state, rows):
        return self.table.take(self.table.pod_count_N, rows) >= self.pods_max

    def rejection(self, state, code):
        return Rejection(UNSCHEDULABLE, ("node(s) were full",))


class OnlyLarge(ScalarPlugin):
    name = "OnlyLarge"

    def filter_node(self, pod, node):
        return None if node.allocatable("cpu") >= 16_000 else "node(s) were small"


@pytest.mark.parametrize("config", [None, PACKING])
def test_a_numpy_filter_runs_and_sees_the_present_pods(config):
    engine = SchedulingEngine(config, scheduler_plugins=[AtMost])
    for name in "abc":
        engine.add_node(node(name))
    decisions = engine.schedule_all(pod(f"web-{number}", "1m") for number in range(100))
    assert Counter(each.node_name for each in decisions) == {"a": 30, "b": 30, "c": 30, "": 10}
    assert not engine.profile_set.plugin_warnings()


def test_a_pod_that_a_numpy_filter_has_rejected_starts_when_another_ends():
    one_at_a_time = type("One", (AtMost,), {"pods_max": 1})
    results = replay([{"arrival": 0, "duration": 10, "cpu": 1}] * 2, nodes=1, scheduler_plugins=[one_at_a_time])
    assert results.jobs["started"] == pytest.approx([0, 10], abs=0.1)


def test_a_filter_sees_what_reserve_has_counted():
    class Licences(ScalarPlugin):
        name = "Licences"
        version = "1.0"  # not the method of that name
        taken = 0

        def filter_node(self, pod, node):
            return "no licence was free" if self.taken >= 70 else None

        def reserve(self, pod, row):
            self.taken += 1

    engine = SchedulingEngine(scheduler_plugins=[Licences])
    for number in range(20):
        engine.add_node(node(f"n{number}"))
    assert sum(bool(engine.schedule(pod(f"web-{number}", "1m")).node_name) for number in range(80)) == 70
    assert not engine.profile_set.plugin_warnings()


class OpenNamespaces(ScalarPlugin):
    name = "OpenNamespaces"

    def filter_node(self, pod, node):
        labels = self.objects.get("namespaces", "default")["metadata"].get("labels", {})
        return None if "open" in labels else "the namespace was closed"


def test_a_change_of_an_object_that_a_plugin_has_read_retries_the_pods():
    with Cluster(nodes=[builders.node("large", cpu="8"), builders.node("small", cpu="1")], scheduler_plugins=[OpenNamespaces]) as cluster:
        cluster.apply([builders.pod(f"web-{number}", cpu="2") for number in range(3)])
        assert not any("nodeName" in each["spec"] for each in cluster.run_until_converged().list("Pod"))
        cluster.patch("Namespace", "default", {"metadata": {"labels": {"open": "yes"}}})
        assert all("nodeName" in each["spec"] for each in cluster.run_for("20s").list("Pod"))


def test_a_change_of_an_object_that_a_plugin_has_read_discards_its_results():
    engine = SchedulingEngine(scheduler_plugins=[OpenNamespaces])
    engine.add_node(node("a"))
    for labels in ({}, {"open": "yes"}, {}):
        engine.set_object("namespaces", {"metadata": {"name": "default", "labels": labels}})
        assert {bool(engine.explanation(pod("web")).best()) for _ in range(30)} == {bool(labels)}
    assert not engine.profile_set.plugin_warnings()


@pytest.mark.parametrize("method", ["reserve", "permit", "pre_bind", "bind", "post_bind"])
def test_a_plugin_that_sees_placements_is_cached_only_if_it_says_so(method):
    counting = type("Counting", (AtMost,), {method: lambda self, pod, row: None, "score_scope": Scope.NODE})
    assert (counting.filter_scope, counting.score_scope) == (Scope.CLUSTER, Scope.NODE)


def test_a_subclass_adds_the_extension_points_of_its_methods():
    scoring = type("Scoring", (GpuDevices,), {"pre_score": lambda *_: None, "score": lambda *_: 0, "permit": None})
    assert scoring.extends == GpuDevices.extends | {"preScore", "score"}
    assert scoring.score_scope is Scope.ROW


@pytest.mark.slow
@pytest.mark.parametrize("config", [None, PACKING])
def test_the_scheduler_and_the_autoscaler_of_a_cluster_run_a_given_filter(config):
    pools = [{"name": name, "price": cpu / 20, "allocatable": {"cpu": cpu, "memory": "8Gi"}} for name, cpu in (("small", 2), ("large", 16))]
    with Cluster(1, autoscaler="karpenter", pools=pools, scheduler_config=config, scheduler_plugins=[OnlyLarge]) as cluster:
        cluster.apply(builders.deployment("web", 1, cpu="1"))
        [placed] = cluster.run_for("10m").list("Pod")
        assert placed["spec"]["nodeName"].startswith("large")


def test_a_subclass_can_turn_off_a_point_of_its_parent():
    both = type("Both", (AtMost,), {"score": lambda self, state, rows: 0})
    only_score = type("OnlyScore", (both,), {"extends": frozenset({"score"})})
    child = type("Child", (only_score,), {"pre_score": lambda self, pod, rows: None})
    assert [each.extends for each in (both, only_score, child)] == [{"filter", "score"}, {"score"}, {"preScore", "score"}]
    assert not SchedulingEngine(scheduler_plugins=[only_score]).warnings
