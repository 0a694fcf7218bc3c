"""``keep_decisions``: what a kept decision has, and how long it lasts."""

import pytest

from kubesim import Cluster, per_node
from kubesim.scheduler import ScalarPlugin
from kubesim.testing import builders

HIGH = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 1000}


def with_three_pods(**options):
    """Each Pod takes 5 of a node's 8 CPUs. Only the last one is left."""
    cluster = Cluster(nodes=3, keep_decisions=True, **options)
    for name in "abc":
        cluster.apply(builders.pod(name, cpu="5"))
        cluster.run_until_converged()
    for name in "ab":
        cluster.delete("Pod", name)
    return cluster.run_until_converged()


def kept_count(cluster):
    return len(cluster.parts.scheduler.decisions._explanations)


def test_a_decision_has_the_nodes_as_they_were_and_goes_with_its_pod():
    cluster = with_three_pods()
    explanation = cluster.explanation("c")
    assert explanation.best() == [cluster.get("Pod", "c")["spec"]["nodeName"]]
    assert [(plugin, each.reasons, count) for plugin, each, count in explanation.rejections()] == [
        ("NodeResourcesFit", ("Insufficient cpu",), 2)
    ]
    assert [each["free"] for each in explanation.shortages()] == [3000, 3000]
    assert "When it was scheduled, 1 of 3 nodes could take it." in explanation.report().answer
    assert kept_count(cluster) == 1


def test_without_the_option_the_answer_is_that_of_now():
    cluster = Cluster(nodes=3)
    cluster.apply(builders.pod("one"))
    assert "as_of" not in cluster.explain("one")
    cluster.run_until_converged()
    assert cluster.explain("one")["as_of"] == "now"
    assert "if it were scheduled again now" in cluster.explanation("one").report().answer


@pytest.mark.slow
def test_a_fork_has_the_decisions_and_a_loaded_cluster_keeps_new_ones(tmp_path):
    cluster = with_three_pods()
    assert cluster.fork().explain("c") == cluster.explain("c")
    cluster.save(tmp_path / "saved.json")
    loaded = Cluster.load(tmp_path / "saved.json")
    assert loaded.explain("c")["note"] == "The Pod's decision was not kept, so it is explained as if it arrived now."
    loaded.apply(builders.pod("d"))
    assert loaded.run_until_converged().explain("d")["as_of"] == "decision"


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"control_planes": 3}], ids=["local", "ha"])
def test_decisions_outlast_the_scheduler_but_not_their_pods(options):
    cluster = with_three_pods(**options)
    cluster.apply(builders.pod("gone"))
    before = cluster.run_until_converged().explain("c")
    cluster.inject("crash", component="kube-scheduler", duration="2m")
    cluster.delete("Pod", "gone")
    assert cluster.run_for("1m").explain("c") == before
    assert cluster.run_for("5m").explain("c") == before
    assert kept_count(cluster) == 1


@pytest.mark.slow
def test_a_decision_on_many_nodes_keeps_the_best_and_counts_the_rest():
    cluster = Cluster([{"count": 60, "cpu": 8, "memory": "8Gi"}, {"count": 40, "cpu": 1, "memory": "8Gi"}], keep_decisions=True)
    cluster.apply(builders.deployment("web", 5, cpu="2"))
    for pod in cluster.run_until_converged().list("Pod"):
        answer = cluster.explain(pod["metadata"]["name"])
        assert pod["spec"]["nodeName"] in answer["best"]
        assert len(answer["totals"]) == len(answer["rejected"]) == 20
        assert answer["best_count"] > 55
        assert [count for _, _, count in answer["rejection_counts"]] == [40]
        assert answer["note"] == "Of the 100 nodes, the results of 40 were kept."


@pytest.mark.slow
def test_nodes_outside_the_sample_do_not_count_as_unable():
    config = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration", "percentageOfNodesToScore": 30}
    cluster = Cluster(nodes=110, keep_decisions=True, scheduler_config=config)
    cluster.apply(builders.pod("one"))
    summary = cluster.run_until_converged().explanation("one").summary()
    assert "at least 100 of 110 nodes could take it" in summary
    assert summary.endswith("the scheduler did not try 10 that might have.")


def test_a_past_decision_dates_what_it_says_about_rejected_nodes():
    cluster = Cluster(nodes=2, keep_decisions=True)
    cluster.parts.scheduler.decisions.keep_only(lambda key: True)  # as ``kubesim explain`` does
    cluster.cordon("node-1")
    cluster.run_until_converged().apply(builders.pod("one"))
    cluster.run_until_converged().uncordon("node-1")
    assert "As things stood then: The Pod" in str(cluster.run_until_converged().explanation("one").report())


def test_a_preemptor_names_its_victims():
    cluster = Cluster(nodes=1, keep_decisions=True)
    cluster.apply(HIGH, builders.pod("low", cpu="5"))
    cluster.run_until_converged()
    cluster.apply(builders.pod("urgent", cpu="5", priorityClassName="high"))
    assert cluster.run_until_converged().explain("urgent")["victims"] == {"default/low": "node-1"}
    assert cluster.explanation("urgent").comparison() == "It preempted default/low on node-1"


def test_a_users_plugin_has_its_reasons_and_scores():
    class Picky(ScalarPlugin):
        name = "Picky"

        def filter_node(self, pod, node):
            return "node(s) were first" if node.name == "node-1" else None

        def score_node(self, pod, node):
            return int(node.name[-1])

    cluster = Cluster(nodes=3, keep_decisions=True, scheduler_plugins=[Picky])
    cluster.apply(builders.pod("one"))
    answer = cluster.run_until_converged().explain("one")
    assert {name: (plugin, each.reasons) for name, (plugin, each) in answer["rejected"].items()} == {
        "node-1": ("Picky", ("node(s) were first",))
    }
    assert {name: scores["Picky"] for name, scores in answer["scores"].items()} == {"node-2": 2, "node-3": 3}


@pytest.mark.slow
def test_a_cached_score_gets_no_further_call_and_has_its_scores_kept():
    def run(keep_decisions):
        calls = []

        @per_node
        def emptiest(pod, nodes):
            calls.append(len(nodes))
            return list(nodes.free("cpu"))

        cluster = Cluster(nodes=5, keep_decisions=keep_decisions, score=emptiest)
        for index in range(40):
            cluster.apply(builders.pod(f"p{index}", cpu="500m"))
            cluster.run_for("1s")
        return cluster, calls

    cluster, calls = run(keep_decisions=True)
    assert calls == run(keep_decisions=False)[1]
    for index in range(40):
        rounds, ahead = divmod(index, 5)
        free = 8000 - 500 * rounds
        assert sorted(cluster.explain(f"p{index}")["totals"].values()) == [free - 500] * ahead + [free] * (5 - ahead)


@pytest.mark.slow
def test_a_users_filter_has_its_reason_where_only_a_nominated_pod_is_in_the_way():
    class AvoidUrgent(ScalarPlugin):
        name = "AvoidUrgent"

        def filter_node(self, pod, node):
            return "node(s) had the urgent Pod" if any(each["metadata"]["name"] == "urgent" for each in node.pods) else None

    cluster = Cluster([builders.node("large"), builders.node("small", cpu=1)], keep_decisions=True, scheduler_plugins=[AvoidUrgent])
    low = builders.pod("low", cpu="3.5", terminationGracePeriodSeconds=7200, memory="20Gi")
    low["metadata"]["annotations"] = {"kubesim.dev/stop-delay": "never"}
    for pod in (low, builders.pod("urgent", cpu="2", memory="20Gi", priorityClassName="high"), builders.pod("last", memory=0)):
        cluster.apply(HIGH, pod)
        cluster.run_for("1m")
    assert cluster.get("Pod", "urgent")["status"]["nominatedNodeName"] == "large"
    plugin, rejection = cluster.explain("last")["rejected"]["large"]
    assert (plugin, rejection.reasons) == ("AvoidUrgent", ("node(s) had the urgent Pod",))


@pytest.mark.slow
def test_each_member_of_a_gang_has_its_own_decision():
    cluster = Cluster(nodes=3, keep_decisions=True, feature_gates={"GenericWorkload": True})
    group = {"apiVersion": "scheduling.k8s.io/v1alpha2", "kind": "PodGroup", "metadata": {"name": "gang"}}
    cluster.apply(group | {"spec": {"schedulingPolicy": {"gang": {"minCount": 3}}}})
    cluster.apply(*(builders.pod(name, cpu="5", schedulingGroup={"podGroupName": "gang"}) for name in "abc"))
    cluster.run_until_converged()
    assert sorted(len(cluster.explain(name)["best"]) for name in "abc") == [1, 2, 3]
