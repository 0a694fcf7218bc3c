"""A wait does not trust a status from before the caller's last write."""

import pytest

from kubesim import Cluster, NotConverged
from kubesim.selftest.lab import workload
from kubesim.testing import builders
from tests.resync import resync_cluster
from tests.server.live import CORE, Live
from tests.testing.controllers import kit

LOSSES = {
    "delete": lambda cluster, name: cluster.delete("Pod", name),
    "force": lambda cluster, name: cluster.delete("Pod", name, gracePeriodSeconds=0),
    "evict": lambda cluster, name: cluster.evict(name),
    "kill": lambda cluster, name: cluster.inject("kill-pods", selector="app=web", count=1),
}


def running(kind="Deployment", **options):
    cluster = Cluster(nodes=1, **options)
    cluster.apply(workload(kind, "web"))
    cluster.run_until(f"{kind} web available")
    return cluster, cluster.list("Pod")[0]["metadata"]


def assert_replaced(cluster, lost):
    others = [pod for pod in cluster.list("Pod") if pod["metadata"]["uid"] != lost["uid"]]
    assert [pod["status"]["phase"] for pod in others] == ["Running"]


@pytest.mark.slow
@pytest.mark.parametrize("loss", LOSSES)
@pytest.mark.parametrize("kind", ["Deployment", "ReplicaSet", "StatefulSet", "DaemonSet"])
def test_available_waits_for_the_replacement(kind, loss):
    cluster, lost = running(kind)
    LOSSES[loss](cluster, lost["name"])
    assert_replaced(cluster.run_until(f"{kind} web available"), lost)


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"watch_latency": "0s"}, {"watch_latency": "3s"}, {"control_planes": 3}])
def test_a_function_of_the_status_waits_too(options):
    cluster, lost = running(**options)
    cluster.delete("Pod", lost["name"])
    cluster.run_until(lambda each: each.get("Deployment", "web")["status"].get("availableReplicas") == 1)
    assert_replaced(cluster, lost)


def test_a_wait_for_all_pods_does_not_end_before_they_exist():
    cluster = Cluster(nodes=1)
    cluster.apply(builders.deployment("web", 2))
    cluster.run_until(lambda each: all(pod["status"]["phase"] == "Running" for pod in each.objects("Pod")))
    assert [pod["status"]["phase"] for pod in cluster.list("Pod")] == ["Running"] * 2


def test_a_workload_whose_pod_cannot_come_back_is_not_available():
    cluster, lost = running()
    cluster.cordon("node-1")
    cluster.evict(lost["name"])
    with pytest.raises(NotConverged):
        cluster.fork().run_until("Deployment web available", timeout="5m")


def test_a_users_controller_sees_the_write():
    def reconcile(client, site):
        kit.set_status(client, site, phase="Ready" if site["spec"]["replicas"] else "Stopped")

    cluster = Cluster(nodes=1)
    cluster.apply(kit.definition(), kit.site("a", replicas=1))
    cluster.add_controller("Site", kit.for_site(reconcile))
    cluster.run_until("Site a ready").apply(kit.site("a", replicas=0))
    with pytest.raises(NotConverged):
        cluster.run_until("Site a ready", timeout="1m")


def test_what_the_write_itself_has_made_true_needs_no_time():
    cluster, lost = running("StatefulSet")
    before = cluster.virtual_seconds
    cluster.delete("Pod", lost["name"], gracePeriodSeconds=0)
    cluster.run_until("Pod web-0 deleted").run_until(lambda each: not each.list("Pod"), catch_up=False)
    assert cluster.virtual_seconds == before


def test_a_failed_node_is_not_noticed_at_once():
    cluster, _ = running()
    before = cluster.run_for("1m").virtual_seconds
    cluster.fail_node("node-1")
    assert cluster.run_until("Deployment web available").virtual_seconds == before


def test_a_resync_may_correct_the_expected_pods_of_a_budget():
    cluster = Cluster(nodes=[builders.node()])
    spec = {"selector": {"matchLabels": {"app": "db"}}, "maxUnavailable": 1}
    cluster.cordon("node-1")
    cluster.apply({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "db"}, "spec": spec})
    cluster.apply(workload("StatefulSet", "db"))
    cluster.run_until_converged().scale("StatefulSet", "db", 3)
    assert cluster.run_until_converged().get("pdb", "db")["status"]["expectedPods"] == 1
    resync_cluster(cluster)
    assert cluster.get("pdb", "db")["status"]["expectedPods"] == 3


def claim_with_volume():
    disk = {"accessModes": ["ReadWriteOnce"], "storageClassName": "local"}
    volume = {**disk, "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}}
    claim = {**disk, "resources": {"requests": {"storage": "1Gi"}}}
    return [
        {"apiVersion": "v1", "kind": kind, "metadata": {"name": "data"}, "spec": spec}
        for kind, spec in (("PersistentVolumeClaim", claim), ("PersistentVolume", volume))
    ]


def test_a_status_of_the_written_object_that_held_before_is_not_trusted():
    cluster, _ = running()
    cluster.scale("Deployment", "web", 0)
    with pytest.raises(NotConverged):
        cluster.run_until(lambda each: each.get("Deployment", "web")["status"].get("availableReplicas"), timeout="1m")


@pytest.mark.slow
def test_writes_over_http_count_as_the_callers():
    with Live() as live:
        cluster = live.cluster
        cluster.apply(workload("Deployment", "web"))
        lost = cluster.run_until("Deployment web available").list("Pod")[0]["metadata"]
        live.ok("DELETE", f"{CORE}/pods/{lost['name']}?gracePeriodSeconds=0")
        assert_replaced(cluster.run_until("Deployment web available"), lost)


def has_a_pod(cluster):
    return bool(cluster.list("Pod"))


def wait_in_python(live, timeout):
    live.cluster.run_until(has_a_pod, timeout)


def wait_in_fixture(live, timeout):
    live.wait_for(has_a_pod, timeout, patience="10ms")


def wait_with_requests(live, timeout):
    live.wait_for(lambda _: live.client.get(f"{CORE}/pods")["items"], timeout, patience="10ms")


def wait_over_http(live, timeout):
    if not live.client.post("/kubesim/advance", {"duration": timeout, "until": "Deployment web progressing"})["reached"]:
        raise NotConverged("not reached", [])


@pytest.mark.parametrize("control_planes", [1, 3])
def test_a_condition_that_becomes_true_after_a_short_timeout_is_too_late(control_planes):
    cluster = Cluster(nodes=1, control_planes=control_planes)
    cluster.apply(builders.deployment("web", 1))
    cluster.fork().run_until(has_a_pod, timeout="500ms")
    cluster.fork().run_until(has_a_pod, timeout="100us", catch_up=True)
    with pytest.raises(NotConverged, match="within 100µs"):
        cluster.run_until(has_a_pod, timeout="100us")


@pytest.mark.slow
@pytest.mark.parametrize("wait", [wait_in_python, wait_in_fixture, wait_with_requests, wait_over_http])
def test_a_short_timeout_counts_in_a_served_cluster(wait):
    with Live() as live:
        live.cluster.apply(builders.deployment("web", 1))
        with pytest.raises(NotConverged):
            wait(live, "100us")
        wait(live, "100us")  # it has become true meanwhile
