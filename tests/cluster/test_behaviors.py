"""Behaviors and Stages as objects of a cluster: what they do to Pods and Nodes, also to those that are there already."""

from typing import Any

import pytest

from kubesim import Cluster
from kubesim.testing import builders
from kubesim.workload.manifests import ManifestError


def behavior(name: str = "b", **spec: Any) -> dict[str, Any]:
    return {"apiVersion": "kubesim.dev/v1alpha1", "kind": "Behavior", "metadata": {"name": name}, "spec": spec}


def stage(name: str, template: str, kind: str = "Pod", **spec: Any) -> dict[str, Any]:
    then = {"statusTemplate": template} if template else {"delete": True}
    full = {"resourceRef": {"kind": kind}, "selector": {}, "next": then, **spec}
    return {"apiVersion": "kwok.x-k8s.io/v1alpha1", "kind": "Stage", "metadata": {"name": name}, "spec": full}


def expression(key: str, operator: str, *values: str) -> dict[str, Any]:
    return {"matchExpressions": [{"key": key, "operator": operator, **({"values": [*values]} if values else {})}]}


def restarts(cluster: Cluster, name: str) -> int:
    return int(cluster.get("Pod", name)["status"]["containerStatuses"][0]["restartCount"])


def test_a_behavior_selects_by_labels_namespace_and_container() -> None:
    with Cluster(nodes=1, seed=1) as cluster:
        cluster.apply(behavior(selector={"matchLabels": {"app": "a"}, "namespaces": ["default"]}, containers=["main"], crashLoop="1 2s"))
        cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "other"}})
        pods = [builders.pod("hit", labels={"app": "a"}), builders.pod("miss", labels={"app": "b"})]
        elsewhere = builders.pod("elsewhere", labels={"app": "a"})
        elsewhere["metadata"]["namespace"] = "other"
        cluster.apply(*pods, elsewhere)
        cluster.run_for("1m")
        assert (restarts(cluster, "hit"), restarts(cluster, "miss")) == (1, 0)
        assert cluster.get("Pod", "elsewhere", "other")["status"]["containerStatuses"][0]["restartCount"] == 0


def test_later_names_and_annotations_win() -> None:
    with Cluster(nodes=1, seed=1) as cluster:
        cluster.apply(behavior("a", readyAfter="never"), behavior("b", readyAfter="20s"))
        own = builders.pod("own")
        own["metadata"]["annotations"] = {"kubesim.dev/ready-after": "5s"}
        cluster.apply(own, builders.pod("plain"))
        cluster.run_until("Pod own Ready")
        assert 5 < cluster.virtual_seconds < 15
        cluster.run_until("Pod plain Ready")
        assert 20 < cluster.virtual_seconds < 30


def test_a_behavior_counts_for_pods_that_run() -> None:
    with Cluster(nodes=1, seed=1) as cluster:
        cluster.apply({**builders.pod("p")})
        cluster.run_until("Pod p Running")
        cluster.apply(behavior(usageMemory="64Gi"))
        cluster.run_for("30s")
        container = cluster.get("Pod", "p")["status"]["containerStatuses"][0]
        assert container["lastState"]["terminated"]["reason"] == "OOMKilled"  # the node has no more


def test_pods_that_no_stage_is_about_stay_with_the_kubelets() -> None:
    with Cluster(nodes=1, seed=1) as cluster:
        cluster.apply(builders.pod("before"))
        cluster.run_until("Pod before Running")
        cluster.apply(stage("run", "phase: Running", selector=expression(".status.phase", "NotIn", "Running")))
        cluster.apply(builders.pod("after"))
        cluster.run_until_converged()
        assert "startTime" in cluster.get("Pod", "before")["status"]
        assert "startTime" not in cluster.get("Pod", "after")["status"]
        assert cluster.get("Pod", "after")["status"]["phase"] == "Running"


def test_a_heartbeat_keeps_nobody_waiting_and_a_node_alive() -> None:
    """A Node without a kubelet of this cluster, kept by Stages alone."""
    ready = "conditions:\n- {type: Ready, status: 'True', lastHeartbeatTime: '{{ Now }}'}"
    beat = stage("beat", ready, "Node", delay={"durationMilliseconds": 20_000})
    with Cluster(nodes=0, seed=1) as cluster:
        cluster.apply(beat, {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "kwok-0"}})
        cluster.run_for("1m").run_until_converged()
        cluster.run_for("10m")
        (condition,) = [each for each in cluster.get("Node", "kwok-0")["status"]["conditions"] if each["type"] == "Ready"]
        assert condition["status"] == "True"
        assert condition["lastHeartbeatTime"] >= "2026-01-01T00:10:40Z"


def test_a_custom_resource_has_stages_too() -> None:
    patches = [{"template": "spec: {replicas: 2}", "type": "merge"}]
    scale = stage("scale", "", "Deployment", resourceRef={"apiGroup": "apps/v1", "kind": "Deployment"}, next={"patches": patches})
    scale["spec"]["selector"] = expression(".spec.replicas", "In", "1")
    with Cluster(nodes=1, seed=1) as cluster:
        cluster.apply(scale, builders.deployment("web", replicas=1))
        cluster.run_until("Deployment web available")
        assert cluster.get("Deployment", "web")["spec"]["replicas"] == 2


def test_what_fails_while_a_stage_is_played_is_an_event() -> None:
    with Cluster(nodes=1, seed=1) as cluster:
        cluster.apply(stage("bad", "phase: {{ index .spec.containers 7 }}"), builders.pod("p"))
        cluster.run_until_converged()
        (event,) = [each for each in cluster.list("Event") if each["reason"] == "StageFailed"]
        assert event["message"] == 'bad: line 1: error calling "index": index out of range: 7'


def test_a_bad_behavior_is_refused() -> None:
    with (
        Cluster(nodes=0) as cluster,
        pytest.raises(ManifestError, match=r'spec.exitCode: Invalid value: "300": .* expected a number from 0 to 255'),
    ):
        cluster.apply(behavior(exitCode=300))


def test_a_crash_loop_reaches_running_pods_and_ends_with_its_behavior() -> None:
    cluster = Cluster(nodes=1)
    cluster.apply(builders.pod("p"))
    cluster.run_until_converged().apply(behavior(crashLoop="always 1m"))
    assert restarts(cluster.run_for("90s"), "p") == 1
    cluster.delete("Behavior", "b")
    assert restarts(cluster.run_for("10m"), "p") == 1
