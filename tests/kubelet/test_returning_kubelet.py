"""A kubelet that returns starts from the stored Node (tryUpdateNodeStatus in pkg/kubelet/kubelet_node_status.go)."""

import pytest

from kubesim import Cluster
from kubesim.api.conditions import get_condition
from kubesim.apiserver.requests import create
from kubesim.testing import builders

pytestmark = pytest.mark.slow

FPGA = "example.com/fpga"
ABSENCES = [{"kind": "fail-node"}, {"kind": "partition"}, {"kind": "crash", "component": "kubelet"}]


def write_status(cluster, **status):
    cluster.patch("Node", "node-1", {"status": status}, subresource="status")


@pytest.mark.parametrize("control_planes", [1, 3])
@pytest.mark.parametrize("absence", ABSENCES)
def test_it_keeps_what_was_written_meanwhile_and_is_ready_since_its_return(absence, control_planes):
    with Cluster(nodes=2, control_planes=control_planes) as cluster:
        write_status(cluster.run_for("1m"), conditions=[{"type": "KernelDeadlock", "status": "True"}])
        cluster.run_for("1s").inject(**absence, node="node-1", duration="3m")
        lost = get_condition(cluster.run_for("2m").get("Node", "node-1"), "Ready")
        repaired = [{"type": "KernelDeadlock", "status": "False"}, {"type": "NeedsRepair", "status": "True"}]
        write_status(cluster, conditions=repaired, capacity={FPGA: "2"})
        node = cluster.run_for("2m").get("Node", "node-1")
    ready = get_condition(node, "Ready")
    assert (lost["status"], ready["status"]) == ("Unknown", "True")
    assert ready["lastTransitionTime"] > lost["lastTransitionTime"]
    assert [get_condition(node, each["type"])["status"] for each in repaired] == ["False", "True"]
    assert node["status"]["capacity"][FPGA] == node["status"]["allocatable"][FPGA] == "2"


@pytest.mark.parametrize("absence", ABSENCES)
def test_it_restores_its_addresses_and_node_info(absence):
    with Cluster(nodes=2) as cluster:
        before = cluster.run_for("1m").get("Node", "node-1")["status"]
        cluster.inject(**absence, node="node-1", duration="20s")
        write_status(cluster.run_for("10s"), addresses=None, nodeInfo={"kubeletVersion": "v0.0.1"})
        after = cluster.run_for("1m").get("Node", "node-1")["status"]
        assert (after["addresses"], after["nodeInfo"]) == (before["addresses"], before["nodeInfo"])

        write_status(cluster, nodeInfo={"kubeletVersion": "v0.0.2"})  # a change that the kubelet has seen stays
        cluster.run_for("1s").inject(**absence, node="node-1", duration="20s")
        assert cluster.run_for("1m").get("Node", "node-1")["status"]["nodeInfo"]["kubeletVersion"] == "v0.0.2"


def test_a_node_that_was_never_missed_stays_ready_since_its_start():
    with Cluster(nodes=2) as cluster:
        before = get_condition(cluster.run_for("1m").get("Node", "node-1"), "Ready")
        cluster.inject("partition", node="node-1", duration="10s")
        after = get_condition(cluster.run_for("1m").get("Node", "node-1"), "Ready")
    assert after["lastTransitionTime"] == before["lastTransitionTime"]
    assert after["lastHeartbeatTime"] > before["lastHeartbeatTime"]


def test_a_rebooted_node_admits_its_pods_by_the_stored_allocatable():
    with Cluster(nodes=1) as cluster:
        cluster.apply(builders.pod("alone"))
        cluster.run_until_converged().inject("fail-node", node="node-1", duration="20s")
        write_status(cluster.run_for("10s"), allocatable={"cpu": "50m"})
        assert cluster.run_for("1m").get("Pod", "alone")["status"]["reason"] == "OutOfcpu"


@pytest.mark.parametrize(("run_for", "phase"), [("20s", "Succeeded"), ("1h", "Failed")])
def test_a_pod_that_has_completed_while_its_kubelet_was_down_does_not_fail_in_a_reboot(run_for, phase):
    pod = builders.pod("task", restartPolicy="Never")
    pod["metadata"]["annotations"] = {"kubesim.dev/run-for": run_for}
    with Cluster(nodes=1) as cluster:
        cluster.apply(pod)
        cluster.run_for("10s").inject("crash", component="kubelet", node="node-1", duration="30s")
        cluster.run_for("25s").inject("fail-node", node="node-1", duration="10s")
        assert cluster.run_for("1m").get("Pod", "task")["status"]["phase"] == phase


def test_a_node_that_a_client_has_made_anew_gets_the_whole_status():
    with Cluster(nodes=2) as cluster:
        before = cluster.run_for("1m").get("Node", "node-1")
        cluster.inject("partition", node="node-1", duration="20s")
        cluster.run_for("1s").delete("Node", "node-1")
        bare = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node-1"}}
        cluster.apiserver.call(create("nodes", "", bare | {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}))
        after = cluster.run_for("1m").get("Node", "node-1")
    assert get_condition(after, "Ready")["status"] == "True"
    assert [after["status"][name] for name in ("addresses", "capacity")] == [before["status"][name] for name in ("addresses", "capacity")]
