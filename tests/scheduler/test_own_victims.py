"""The victims that a user's ``post_filter`` names go the way of the default preemption's."""

import pytest

from kubesim import Cluster, SchedulingEngine, replay
from kubesim.scheduler import UNSCHEDULABLE, PluginError, PostFilterResult, Rejection, ScalarPlugin, Scope, fits_without
from kubesim.testing import builders
from tests.scheduler.input_plugins import EvictsSpot, node_of


def full_engine(plugin):
    engine = SchedulingEngine(scheduler_plugins=[plugin])
    engine.add_node(builders.node("only", cpu="4", memory="8Gi", pods="10"))
    for name, cpu in (("gone", "0"), ("a", "1"), ("b", "1"), ("c", "2")):
        engine.add_pod(builders.pod(name, cpu=cpu, labels={"spot": "0"}, nodeName="only"))
    engine.remove_pod(engine.pods("only")[0])  # leaves a gap in the node's dict of Pods
    return engine


def plugin_of(function):
    return type("Own", (ScalarPlugin,), {"name": "Own", "post_filter": lambda self, pod, diagnosis, state: function(self, pod, state)})


def test_a_victim_gets_the_condition_and_the_event_once_its_protection_ends():
    cluster = Cluster(nodes=1, scheduler_plugins=[EvictsSpot])
    cluster.apply(builders.pod("spot", cpu="4", labels={"spot": "100"}), builders.pod("kept", cpu="4"))
    cluster.run_until_converged().apply(builders.pod("new", cpu="4"))
    cluster.run_until(lambda _: "deletionTimestamp" in cluster.get("Pod", "spot")["metadata"])
    assert cluster.virtual_seconds == pytest.approx(100, abs=0.1)
    assert "PreemptionByScheduler" in [each.get("reason") for each in cluster.get("Pod", "spot")["status"]["conditions"]]
    assert cluster.get("Pod", "new")["status"]["nominatedNodeName"] == "node-1"
    assert node_of(cluster.run_until_converged(), "new") == "node-1"
    assert [event["involvedObject"]["name"] for event in cluster.list("Event") if event["reason"] == "Preempted"] == ["spot"]


def replay_gang(pods, **options):
    spot = {"arrival": 0, "duration": 100, "cpu": 8, "replicas": pods, "gang": False, "labels": "spot=0"}
    return replay([spot, {**spot, "arrival": 10, "gang": True, "labels": "a=b"}], nodes=pods, scheduler_plugins=[EvictsSpot], **options)


@pytest.mark.parametrize("pods", [1, 2])
def test_a_replay_counts_the_preemption(pods):
    results = replay_gang(pods)
    assert [job["started"] for job in results.jobs] == pytest.approx([0, 10], abs=0.1)
    assert results.metrics["preemptions"] == pods


def test_a_group_that_preempts_as_a_whole_gets_a_warning():
    assert any("its victims are ignored" in str(each) for each in replay_gang(2, kubernetes_version="1.37").warnings)


def test_dry_runs_change_nothing_while_the_plugin_iterates_over_the_pods():
    seen = []

    def try_each(plugin, pod, state):
        seen.extend((other.name, fits_without(state, 0, [other])) for other in plugin.table.pods[0].values())
        return PostFilterResult()

    engine = full_engine(plugin_of(try_each))
    engine.schedule(builders.pod("new", cpu="2"))
    assert seen == [("a", False), ("b", False), ("c", True)]
    engine.check()


def test_victims_can_resolve_a_rejection_by_pre_filter():
    class Quota(EvictsSpot):
        filter_scope = Scope.CLUSTER

        def pre_filter(self, pod):
            return Rejection(UNSCHEDULABLE, ("over quota",)) if len(self.table.pods[0]) > 1 else super().pre_filter(pod)

    engine = full_engine(Quota)
    chosen = engine.schedule(builders.pod("new", cpu="1")).post_filter.preemption.chosen
    assert [victim.name for victim in chosen.victims] == ["a", "b"]
    engine.check()


@pytest.mark.parametrize(
    ("function", "message"),
    [
        (lambda plugin, pod, state: PostFilterResult(node_name="other", victims=[]), "the node_name 'other'"),
        (lambda plugin, pod, state: PostFilterResult(victims=[pod]), "the node_name ''"),
        (lambda plugin, pod, state: PostFilterResult(node_name="only", victims=[pod]), "default/new, which is not on a node"),
        (lambda plugin, pod, state: PostFilterResult(node_name="only", victims=["a"]), "the victim 'a'; expected a list of PodInfo"),
        (lambda plugin, pod, state: PostFilterResult(node_name="only", victims=pod), "expected a list of PodInfo"),
        (lambda plugin, pod, state: fits_without(state, "only", []), "the row 'only'"),
    ],
)
def test_a_wrong_node_or_victim_is_named(function, message):
    with pytest.raises(PluginError, match=message):
        full_engine(plugin_of(function)).schedule(builders.pod("new", cpu="1"))


@pytest.mark.parametrize(("priority", "message"), [(0, "no effect without a list of victims"), (1, "disable DefaultPreemption")])
def test_a_post_filter_that_decides_nothing_gets_a_warning(priority, message):
    engine = full_engine(plugin_of(lambda plugin, pod, state: PostFilterResult(node_name="only")))
    engine.schedule(builders.pod("new", cpu="1", priority=priority))
    (warning,) = engine.profile_set.plugin_warnings()
    assert message in warning
