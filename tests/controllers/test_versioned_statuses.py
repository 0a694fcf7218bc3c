"""Fields of a workload's status that depend on the version of Kubernetes."""

import pytest

from kubesim import Cluster
from tests.controllers.refusal_scenarios import job_spec, make, workload

TERMINATING_GATE = "DeploymentReplicaSetTerminatingReplicas"


@pytest.mark.parametrize(
    ("version", "gates", "count"),
    [("1.34", {}, None), ("1.35", {}, 0), ("1.34", {TERMINATING_GATE: True}, 0), ("1.36", {TERMINATING_GATE: False}, None)],
)
def test_terminating_replicas_are_counted_only_with_their_gate(version, gates, count):
    cluster = Cluster(nodes=1, kubernetes_version=version, feature_gates=gates)
    cluster.apply(workload("Deployment"))
    (replica_set,) = cluster.run_until_converged().list("ReplicaSet")
    assert replica_set["status"].get("terminatingReplicas") == count
    assert cluster.get("Deployment", "web")["status"].get("terminatingReplicas") == count
    assert not cluster.warnings


@pytest.mark.parametrize(("version", "is_kept"), [("1.34", True), ("1.35", True), ("1.36", False)])
def test_a_suspended_job_keeps_its_start_time_before_1_36_but_its_deadline_begins_anew(version, is_kept):
    cluster = Cluster(nodes=1, kubernetes_version=version)
    cluster.apply(make("batch/v1", "Job", "work", spec=job_spec(9000, activeDeadlineSeconds=60)))
    cluster.run_for("10s").patch("Job", "work", {"spec": {"suspend": True}})
    assert ("startTime" in cluster.run_for("5m").get("Job", "work")["status"]) == is_kept
    cluster.patch("Job", "work", {"spec": {"suspend": False}})
    assert cluster.run_for("30s").get("Job", "work")["status"]["active"] == 1
    assert cluster.run_for("35s").get("Job", "work")["status"]["conditions"][-1]["reason"] == "DeadlineExceeded"


@pytest.mark.parametrize("options", [{"debug": True}, pytest.param({"control_planes": 3}, marks=pytest.mark.slow)])
def test_the_apiserver_accepts_the_new_start_time_of_a_resumed_job(options):
    cluster = Cluster(nodes=1, kubernetes_version="1.34", **options)
    cluster.apply(make("batch/v1", "Job", "work", spec=job_spec(9000)))
    cluster.run_for("10s").patch("Job", "work", {"spec": {"suspend": True}})
    former_start = cluster.run_for("10s").get("Job", "work")["status"]["startTime"]
    cluster.patch("Job", "work", {"spec": {"suspend": False}})
    status = cluster.run_for("10s").get("Job", "work")["status"]
    assert status["startTime"] > former_start
    assert status["active"] == 1
