"""A Pod that ``stuck-termination`` hits stays terminating, and goes when the fault ends."""

import pytest

from kubesim import Cluster
from kubesim.controllers.common.owned_pods import is_ready
from kubesim.testing import builders


@pytest.fixture
def cluster():
    made = Cluster(nodes=1)
    for name, app in (("db-a", "db"), ("db-b", "db"), ("web", "web")):
        pod = builders.pod(name)
        pod["metadata"]["labels"] = {"app": app}
        made.apply(pod)
    return made.run_until_converged()


def delete_all(cluster):
    for name in names(cluster.run_for("1s")):
        cluster.delete("Pod", name)
    return cluster.run_for("1m")


def names(cluster):
    return [pod["metadata"]["name"] for pod in cluster.list("Pod")]


def test_the_selected_pods_stay_until_the_last_of_their_faults_ends(cluster):
    cluster.inject("stuck-termination", selector="app=db", duration="5m")
    cluster.inject("stuck-termination", selector="app=db", pod="db-b", duration="10m")
    assert names(delete_all(cluster)) == ["db-a", "db-b"]
    assert {(pod["status"]["phase"], is_ready(pod)) for pod in cluster.list("Pod")} == {("Running", False)}
    assert names(cluster.run_for("5m")) == ["db-b"]
    assert names(cluster.run_until_converged()) == []


def test_a_pod_that_is_not_deleted_is_left_alone(cluster):
    before = cluster.list("Pod")
    cluster.inject("stuck-termination", selector="app=db", duration="5m")
    assert cluster.run_until_converged().list("Pod") == before


def test_a_forced_deletion_frees_the_kubelet_of_the_pod(cluster):
    cluster.inject("stuck-termination", selector="app=db")
    delete_all(cluster).delete("Pod", "db-a", gracePeriodSeconds=0)
    workers = cluster.run_for("1s").parts.kubelets.nodes["node-1"].workers
    assert [each.name for each in workers.values()] == names(cluster) == ["db-b"]


def test_waits_tells_what_holds_the_pod_up(cluster):
    cluster.inject("stuck-termination", selector="app=db", pod="db-a")
    assert "finish terminating" in delete_all(cluster).waits()[0].waits_for


def test_a_loaded_cluster_keeps_the_pod_until_the_fault_ends(cluster, tmp_path):
    cluster.inject("stuck-termination", selector="app=db", duration="5m")
    delete_all(cluster).save(tmp_path / "saved")
    loaded = Cluster.load(tmp_path / "saved")
    assert names(loaded.run_for("1m")) == ["db-a", "db-b"]
    assert names(loaded.run_until_converged()) == []


def test_a_reboot_ends_the_sandbox(cluster):
    cluster.inject("stuck-termination", selector="app=db")
    delete_all(cluster).inject("fail-node", node="node-1", duration="10s")
    assert names(cluster.run_for("2m")) == []
