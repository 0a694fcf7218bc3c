"""Which Pods of a dump keep their node."""

import pytest

from kubesim import Cluster
from tests.autoscaler.objects import KARPENTER
from tests.whatif.dumps import app, budget, node, obj, pod, spec, workload


def reason(autoscaler, *objects, options=None):
    """Why node a is still there after the autoscaler's work. Node b has room for its Pods, and stays."""
    fixed = node("b")
    fixed["metadata"]["annotations"] = {
        "cluster-autoscaler.kubernetes.io/scale-down-disabled": "true",
        "karpenter.sh/do-not-disrupt": "true",
    }
    cluster = Cluster.from_snapshot([node("a"), fixed, *objects], autoscaler=autoscaler, autoscaler_options=options)
    return cluster.run_until_converged().autoscaler.why_stays("a").reason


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
