"""kwok's Stages at work: each kind of step, on Pods, Nodes and custom resources."""

import pytest

from kubesim import Cluster
from kubesim.apiserver.requests import create
from kubesim.testing import builders
from tests.testing.controllers import kit

PENDING = {"matchExpressions": [{"key": ".status.phase", "operator": "In", "values": ["Pending"]}]}
DELETED = {"matchExpressions": [{"key": ".metadata.deletionTimestamp", "operator": "Exists"}]}
RUN = "phase: Running\npodIP: {{ PodIPWith .spec.nodeName ( or .spec.hostNetwork false ) .metadata.uid }}"
FINALIZER = [{"value": "example.com/hold"}]


def stage(name, selector, kind="Pod", group="v1", **spec):
    spec = {"resourceRef": {"apiGroup": group, "kind": kind}, "selector": selector, **spec}
    return {"apiVersion": "kwok.x-k8s.io/v1alpha1", "kind": "Stage", "metadata": {"name": name}, "spec": spec}


def with_bare_node(*stages, **node):
    """A cluster with these Stages, and a node that has no kubelet."""
    cluster = Cluster(nodes=0)
    cluster.apply(*stages)
    cluster.run_for("1s")
    cluster.apiserver.call(create("nodes", "", {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "bare"}, **node}))
    return cluster.run_for("1s")


def start(cluster, name, **spec):
    cluster.apply(builders.pod(name, nodeName="bare", **spec))
    return cluster.run_for("1s").get("Pod", name)


def test_a_pod_gets_an_address_an_event_and_a_finalizer_and_is_deleted():
    event = {"type": "Normal", "reason": "Started", "message": "{{ .metadata.name }} runs"}
    cluster = with_bare_node(
        stage("run", PENDING, next={"event": event, "finalizers": {"add": FINALIZER}, "statusTemplate": RUN}),
        stage("end", DELETED, next={"finalizers": {"remove": FINALIZER}, "delete": True}),
        spec={"podCIDR": "10.9.0.0/30"},  # one address
    )
    first = start(cluster, "first")
    assert (first["status"]["podIP"], first["metadata"]["finalizers"]) == ("10.9.0.2", ["example.com/hold"])
    assert [each["message"] for each in cluster.events(reason="Started")] == ["first runs"]
    cluster.delete("Pod", "first")
    assert cluster.run_for("1s").list("Pod") == []
    assert start(cluster, "second")["status"]["podIP"] == "10.9.0.2"


def test_pods_of_one_node_get_different_addresses_unless_they_use_its_network():
    addresses = [{"type": "InternalIP", "address": "192.0.2.7"}]
    cluster = with_bare_node(stage("run", PENDING, next={"statusTemplate": RUN}), status={"addresses": addresses})
    prefix = cluster.get("Node", "bare")["spec"]["podCIDR"].removesuffix(".0/24")
    pods = [start(cluster, "a"), start(cluster, "b"), start(cluster, "c", hostNetwork=True)]
    assert [each["status"]["podIP"] for each in pods] == [f"{prefix}.2", f"{prefix}.3", "192.0.2.7"]


def test_a_later_stage_applies_to_the_pods_that_exist():
    cluster = with_bare_node(stage("end", DELETED, next={"delete": True}))
    assert start(cluster, "a")["status"]["phase"] == "Pending"
    cluster.apply(stage("run", PENDING, next={"statusTemplate": RUN}))
    assert cluster.run_for("1s").get("Pod", "a")["status"]["phase"] == "Running"


def test_the_stage_of_a_deleted_pod_is_cancelled():
    event = {"type": "Normal", "reason": "Late", "message": "late"}
    cluster = with_bare_node(stage("run", PENDING, delay={"durationMilliseconds": 5000}, next={"event": event}))
    start(cluster, "a")
    cluster.delete("Pod", "a", gracePeriodSeconds=0)
    assert cluster.run_for("10s").events(reason="Late") == []


@pytest.mark.parametrize("jitter", [None, 3000])
def test_a_jitter_equal_to_the_delay_adds_nothing(jitter):
    delay = {"durationMilliseconds": 3000, "jitterDurationMilliseconds": jitter}
    cluster = with_bare_node(stage("run", PENDING, delay=delay, next={"statusTemplate": RUN}))
    start(cluster, "a")
    assert [cluster.run_for(wait).get("Pod", "a")["status"]["phase"] for wait in ("1990ms", "20ms")] == ["Pending", "Running"]


def test_a_refused_patch_is_reported():
    cluster = with_bare_node(stage("run", PENDING, next={"statusTemplate": "podIP: nowhere"}))
    start(cluster, "a")
    [event] = cluster.events(reason="StageFailed")
    assert event["type"] == "Warning" and "nowhere" in event["message"]


def test_a_json_patch_of_a_custom_resource_is_nested_under_its_root():
    cluster = Cluster(nodes=0)
    cluster.apply(kit.definition("Other"), kit.definition(), kit.site(size=1))
    patch = {"type": "json", "root": "spec", "template": "[{op: replace, path: /size, value: 2}]"}
    selector = {"matchExpressions": [{"expression": "self.spec.size == 1"}]}
    cluster.run_for("1s").apply(stage("grow", selector, "Site", "example.com/v1", next={"patches": [patch]}))
    assert cluster.run_for("1s").get("Site", "blog")["spec"] == {"size": 2}


def test_a_deleted_stage_no_longer_applies():
    cluster = with_bare_node(stage("run", PENDING, next={"statusTemplate": RUN}), stage("end", DELETED, next={"delete": True}))
    cluster.delete("Stage", "run")
    assert start(cluster.run_for("1s"), "a")["status"]["phase"] == "Pending"


def test_a_change_of_the_object_restarts_the_delay():
    cluster = with_bare_node(stage("run", PENDING, delay={"durationMilliseconds": 5000}, next={"statusTemplate": "phase: Running"}))
    start(cluster, "a")
    cluster.patch("Pod", "a", {"metadata": {"labels": {"a": "b"}}})
    assert [cluster.run_for(wait).get("Pod", "a")["status"]["phase"] for wait in ("4500ms", "1s")] == ["Pending", "Running"]


def test_a_template_can_ask_for_the_address_of_its_own_pod():
    cluster = with_bare_node(stage("run", PENDING, next={"statusTemplate": "{phase: Running, podIP: {{ PodIP }} }"}))
    assert start(cluster, "a")["status"]["podIP"].endswith(".2")
