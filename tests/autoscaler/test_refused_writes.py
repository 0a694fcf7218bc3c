"""An autoscaler's node comes into use although its registration or its uncordon is refused for a while."""

import pytest

from kubesim import Cluster
from kubesim.api.conditions import is_true
from kubesim.autoscaler.node_updates import NodeUpdate, NodeUpdates
from kubesim.testing import builders
from kubesim.testing.generate.specs import manifest
from tests.autoscaler.objects import BOTH, pool, warnings

TAINT = {"key": "leaving", "effect": "NoSchedule"}
VERSION = "admissionregistration.k8s.io/v1"


def refuse(cluster, operation):
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": [operation], "resources": ["nodes"]}
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]}
    cluster.apply(manifest(VERSION, "ValidatingAdmissionPolicy", policy))
    cluster.apply(manifest(VERSION, "ValidatingAdmissionPolicyBinding", {"policyName": "a", "validationActions": ["Deny"]}))


def allow(cluster):
    cluster.delete("ValidatingAdmissionPolicyBinding", "a")


@pytest.mark.parametrize("operation", ["CREATE", "UPDATE"])
@pytest.mark.parametrize("autoscaler", BOTH)
def test_a_launched_node_takes_its_pod_once_the_refusal_ends(autoscaler, operation):
    cluster = Cluster(nodes=0, autoscaler=autoscaler, pools=[pool("small", 2, provision_time="10s")])
    refuse(cluster, operation)
    cluster.apply(builders.pod())
    assert "nodeName" not in cluster.run_for("1m").get("Pod", "alone")["spec"]
    allow(cluster)
    assert is_true(cluster.run_until_converged().get("Pod", "alone"), "Ready")
    assert len(cluster.list("Node")) == 1
    assert ("its registration is refused" in warnings(cluster)) == (operation == "CREATE")


@pytest.fixture
def cluster():
    """One node that is marked for removal, and a policy that refuses to change it."""
    cluster = Cluster(nodes=[builders.node(taints=[TAINT])])
    cluster.cordon("node-1")
    refuse(cluster.run_until_converged(), "UPDATE")
    return cluster


def updates_of(cluster):
    return NodeUpdates(cluster.parts.link("cluster-autoscaler"), cluster.parts.kubelets)


@pytest.mark.parametrize(
    ("later", "expected"),
    [(None, (False, False)), (NodeUpdate([TAINT], cordoned=True), (True, True)), (NodeUpdate([TAINT]), (True, False))],
)
def test_a_refused_uncordon_is_stored_unless_a_later_decision_replaces_it(cluster, later, expected):
    updates = updates_of(cluster)
    updates.send("node-1", NodeUpdate(remove=[TAINT["key"]], cordoned=False))
    allow(cluster.run_for("25s"))
    if later:
        updates.send("node-1", later)
    spec = cluster.run_until_converged().get("Node", "node-1")["spec"]
    assert (TAINT in spec.get("taints", ()), "unschedulable" in spec) == expected


@pytest.mark.parametrize("update", [NodeUpdate([TAINT], remove=[TAINT["key"]], cordoned=True), NodeUpdate(remove=["absent"])])
def test_a_refused_update_that_would_free_nothing_is_dropped(cluster, update):
    updates_of(cluster).send("node-1", update)
    assert cluster.run_for("1s").converged


def test_the_retries_end_with_the_node(cluster):
    updates_of(cluster).send("node-1", NodeUpdate(cordoned=False))
    cluster.run_for("15s").delete("Node", "node-1")
    now = cluster.run_for("2m").now
    assert cluster.run_until_converged().now == now


def test_a_cluster_converges_although_an_uncordon_is_always_refused(cluster):
    updates_of(cluster).send("node-1", NodeUpdate(cordoned=False))
    assert cluster.run_until_converged("1m").get("Node", "node-1")["spec"]["unschedulable"]
