"""A diagnosis names the terminating or nominated Pods that a pending Pod waits for, and then advises no change."""

import pytest

from kubesim import Cluster
from kubesim.testing import builders

pytestmark = pytest.mark.slow

HIGH = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 1000}
WITH_PORT = {"containers": [{"name": "main", "image": "nginx", "ports": [{"containerPort": 80, "hostPort": 80}]}]}


def avoiding_db(key):
    term = {"topologyKey": key, "labelSelector": {"matchLabels": {"app": "db"}}}
    return {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}


def slow_to_stop(name, **fields):
    pod = builders.pod(name, terminationGracePeriodSeconds=7200, **fields)
    pod["metadata"]["annotations"] = {"kubesim.dev/stop-delay": "never"}
    return pod


def with_terminating(*pods, nodes=1):
    cluster = Cluster(nodes=nodes, zones=1)
    cluster.apply(HIGH, *pods)
    cluster.run_until_converged()
    for pod in pods:
        cluster.delete("Pod", pod["metadata"]["name"])
    return cluster


def blocking_cause(cluster, name):
    [wait] = (each for each in cluster.run_for("1m").waits() if each.object.endswith(f"/{name}"))
    [cause] = (each for each in wait.causes if each.blocks)
    assert cause in cluster.explanation(name).causes()
    return cause


@pytest.mark.parametrize(
    ("old", "new", "kind"),
    [
        ({"memory": "20Gi"}, {"memory": "20Gi"}, "resources"),
        (WITH_PORT, WITH_PORT, "host-port"),
        ({"labels": {"app": "db"}}, avoiding_db("kubernetes.io/hostname"), "pod-affinity"),
    ],
)
def test_only_the_terminating_pod_that_is_in_the_way_is_named(old, new, kind):
    cluster = with_terminating(slow_to_stop("old", **old), slow_to_stop("bystander"))
    cluster.apply(builders.pod("new", **new))
    cause = blocking_cause(cluster, "new")
    assert (cause.kind, cause.offers, cause.hint) == (kind, "node-1 takes it once the terminating Pod default/old has gone", "")
    cluster.delete("Pod", "old", gracePeriodSeconds=0)
    assert cluster.run_for("1m").get("Pod", "new")["spec"]["nodeName"] == "node-1"


def test_a_terminating_pod_elsewhere_in_the_zone_is_named():
    cluster = with_terminating(slow_to_stop("old", labels={"app": "db"}, nodeName="node-2"), nodes=2)
    cluster.apply(builders.pod("new", nodeSelector={"kubernetes.io/hostname": "node-1"}, **avoiding_db("topology.kubernetes.io/zone")))
    assert blocking_cause(cluster, "new").offers == "node-1 takes it once the terminating Pod default/old on node-2 has gone"


def test_a_pod_that_would_not_fit_even_then_gets_advice():
    cluster = with_terminating(slow_to_stop("old", cpu="1"))
    cluster.apply(builders.pod("stays", cpu="4"))
    cluster.run_for("1m").apply(builders.pod("new", cpu="5"))
    assert "lower the request" in blocking_cause(cluster, "new").hint


def test_free_room_that_is_kept_for_a_nominated_pod_is_called_so():
    cluster = Cluster(nodes=1)
    cluster.apply(HIGH, slow_to_stop("victim", cpu="4"))
    cluster.run_until_converged().apply(builders.pod("urgent", cpu="7", priorityClassName="high"))
    cluster.run_for("1m").apply(builders.pod("small", cpu="2"))
    cluster.run_for("1m")
    notes = {name: " ".join(str(cluster.explanation(name).report()).split()) for name in ("small", "urgent")}
    assert "kept for nominated Pods" in notes["small"]
    assert "kept for nominated Pods" not in notes["urgent"]


def test_a_preemptor_waits_for_its_victim_and_keeps_the_room_from_others():
    cluster = Cluster(nodes=1)
    cluster.apply(HIGH, slow_to_stop("victim", cpu="4"))
    cluster.run_until_converged().apply(builders.pod("urgent", cpu="7", priorityClassName="high"))
    cause = blocking_cause(cluster, "urgent")
    assert cause.offers == "preemption has nominated node-1, which takes it once the terminating Pod default/victim has gone"
    assert not cause.hint
    cluster.apply(builders.pod("modest", cpu="2"), builders.pod("large", cpu="5"))
    assert blocking_cause(cluster, "modest").offers == "node-1 is kept for the nominated Pod default/urgent"
    assert "terminating" not in blocking_cause(cluster, "large").offers  # the victim's room goes to the preemptor
    cluster.parts.scheduler.engine.check()


def test_the_pods_of_several_dead_nodes_have_one_entry_that_names_those():
    cluster = Cluster(nodes=5)
    template = builders.deployment("agent")["spec"]
    spec = {"selector": template["selector"], "template": template["template"]}
    cluster.apply({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "agent"}, "spec": spec})
    cluster.run_until_converged()
    for name in ("node-4", "node-2"):
        cluster.fail_node(name)
    [wait] = (each for each in cluster.run_for("10m").waits() if "reporting" in each.waits_for)
    assert str(wait) == "2 Pods of DaemonSet default/agent wait for the nodes node-2 and node-4, which have stopped reporting"
