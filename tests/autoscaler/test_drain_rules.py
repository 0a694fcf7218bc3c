"""Which Pods of a dump keep their node."""

import pytest

from kubesim import Cluster
from kubesim.autoscaler.summary import summarize
from tests.autoscaler.objects import CA, KARPENTER, pool, run
from tests.whatif.dumps import app, budget, manifest, namespace, node, obj, pod, spec, workload


def converged(autoscaler, *objects):
    """A dump after the autoscaler's work. Node b has room for the Pods of node a, and stays."""
    fixed = node("b")
    fixed["metadata"]["annotations"] = {
        "cluster-autoscaler.kubernetes.io/scale-down-disabled": "true",
        "karpenter.sh/do-not-disrupt": "true",
    }
    return Cluster.from_snapshot([node("a"), fixed, *objects], autoscaler=autoscaler).run_until_converged()


def reason(autoscaler, *objects):
    return converged(autoscaler, *objects).autoscaler.keep_reason_of("a").reason


@pytest.mark.parametrize(("policy", "expected"), [("AlwaysAllow", "Removed"), ("IfHealthyBudget", "NotEnoughPdb")])
def test_karpenter_evicts_an_unready_pod_if_its_budget_always_allows_that(policy, expected):
    *owners, crashing = app("web", ["a"], spec())
    for condition in crashing["status"]["conditions"][2:]:
        condition["status"] = "False"
    crashing["status"]["containerStatuses"][0]["ready"] = False
    assert reason(KARPENTER, *owners, crashing, budget("web", minAvailable=1, unhealthyPodEvictionPolicy=policy)) == expected


def test_karpenter_ignores_the_budget_of_a_daemon_that_it_never_evicts():
    template = spec("10m", tolerations=[{"operator": "Exists"}])
    daemons = obj("apps/v1", "DaemonSet", "agent", "shop", spec=workload({"app": "agent"}, 0, template))
    del daemons["spec"]["replicas"]
    pods = [pod(f"agent-{name}", name, template, {"app": "agent"}, daemons) for name in "ab"]
    assert reason(KARPENTER, daemons, *pods, budget("agent", minAvailable=2)) == "Removed"


@pytest.mark.parametrize(
    ("version", "kind", "expected"),
    [
        ("apps/v1", "StatefulSet", "Removed"),
        ("apps.kruise.io/v1beta1", "StatefulSet", "Removed"),
        ("batch.volcano.sh/v1alpha1", "Job", "ControllerNotFound"),
        ("argoproj.io/v1alpha1", "Workflow", "NotReplicated"),
    ],
)
def test_an_owner_that_the_dump_lacks_counts_as_existing(version, kind, expected):
    assert reason(CA, pod("db-0", "a", spec(), {"app": "db"}, obj(version, kind, "db", "shop"))) == expected


def test_a_drain_that_a_budget_refuses_is_repeated_only_when_it_can_succeed():
    *owners, evictable = app("web", ["a"], spec())
    evictable["metadata"]["annotations"] = {"cluster-autoscaler.kubernetes.io/safe-to-evict": "true"}
    cluster = converged(CA, *owners, evictable, budget("web", minAvailable=1))
    stay = cluster.autoscaler.keep_reason_of("a")
    assert stay.reason == "ScaleDownFailed" and "PodDisruptionBudget shop/web" in stay.message
    cluster.delete("PodDisruptionBudget", "web", "shop")
    assert cluster.run_until_converged().autoscaler.keep_reason_of("a").reason == "Removed"


def test_an_evicted_pod_without_a_controller_is_named_as_lost():
    cluster = converged(KARPENTER, pod("notebook", "a", spec()), *app("web", ["a"], spec()))
    assert summarize(cluster.autoscaler)["lost_pods"] == ["shop/notebook"]


def test_a_stateful_pod_that_is_stuck_on_a_dead_node_does_not_keep_it():
    database = manifest("db", 1, spec("3"), "StatefulSet", serviceName="db")
    cluster = run(CA, [pool("main", 4, count=2)], namespace(), database, manifest("web", 1, spec("3")), budget("db", minAvailable=1))
    dead = cluster.get("Pod", "db-0", "shop")["spec"]["nodeName"]
    cluster.fail_node(dead)
    assert cluster.run_until_converged("2h").autoscaler.keep_reason_of(dead).reason == "Removed"
    assert cluster.get("Pod", "db-0", "shop")["status"]["phase"] == "Running"
