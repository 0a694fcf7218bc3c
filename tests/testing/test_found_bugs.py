"""The bugs that the convergence property has found, in the controllers and in the checks."""

import pytest

from kubesim import Cluster
from kubesim.api.meta import controller_reference, with_metadata
from kubesim.apiserver.requests import patch
from kubesim.controllers.job import sync
from kubesim.controllers.pod_gc import disruption_requests
from kubesim.selftest.lab import Lab, job, template, workload
from kubesim.testing import builders, invariants
from kubesim.testing.invariants.final_checks import violations
from tests.property.controllers.lifecycle import expose_to_api_faults
from tests.property.controllers.write_checks import CheckedMachine
from tests.resync import resync_cluster
from tests.testing.test_invariants import CLAIMS, OBJECTS

pytestmark = pytest.mark.slow


def test_the_claim_of_a_pending_pod_is_deleted_when_its_set_is_scaled_down():
    cluster = Cluster(nodes=1)
    cluster.cordon("node-1")
    cluster.apply(workload("StatefulSet", "db", volumeClaimTemplates=CLAIMS, persistentVolumeClaimRetentionPolicy={"whenScaled": "Delete"}))
    cluster.run_until("PersistentVolumeClaim data-db-0 bound").scale("StatefulSet", "db", 0)
    assert cluster.run_until_converged().list("PersistentVolumeClaim") == []


def test_a_deleted_pod_of_a_job_is_counted_once_while_the_watch_lags():
    lab = Lab()
    lab.create(job("work", {"fake/run-for": "600"}))
    lab.run(5)
    lab.delete("pods", lab.all("pods")[0]["metadata"]["name"], gracePeriodSeconds=0)
    lab.run(0.5)
    lab.stall_watch("pods")
    lab.run(5)
    assert lab.get("jobs.batch", "work")["status"]["failed"] == 1


def test_a_job_replaces_a_pod_that_it_has_released():
    lab = Lab()
    lab.create(job("work", {"fake/run-for": "600"}, parallelism=2))
    lab.run(5)
    lab.merge("pods", lab.all("pods")[0]["metadata"]["name"], {"metadata": {"labels": None}})
    lab.run(5)
    assert len(lab.active_pods()) == 3


def test_a_daemon_set_goes_on_after_it_has_adopted_only_a_revision():
    cluster = Cluster(nodes=1)
    cluster.apply(workload("DaemonSet", "agent", template=template("agent", nodeSelector={"disk": "none"})))
    cluster.run_until_converged().delete("DaemonSet", "agent", propagationPolicy="Orphan")
    cluster.run_until_converged().apply(workload("DaemonSet", "agent"))
    assert len(cluster.run_until_converged().list("Pod")) == 1


def test_a_kubelet_does_not_revive_a_pod_that_another_client_has_ended():
    lab = Lab()
    lab.create(builders.pod())
    lab.run(5)
    lab.merge("pods", "alone", {"status": {"phase": "Succeeded", "conditions": []}}, "status")
    lab.run(5)
    assert lab.get("pods", "alone")["status"]["phase"] == "Succeeded"


def test_a_reference_from_another_namespace_does_not_block_a_foreground_deletion_for_ever():
    cluster = Cluster(nodes=1)
    [owner] = cluster.apply(builders.config_map("owner"))
    cluster.apply(with_metadata(builders.config_map(namespace="kube-system"), ownerReferences=[controller_reference(owner)]))
    cluster.delete("ConfigMap", "owner", propagationPolicy="Foreground")
    cluster.run_until("ConfigMap owner deleted", timeout="1m")


def test_a_budget_notices_that_an_ended_pod_is_no_longer_ready():
    lab = Lab(nodes=0)
    lab.create(OBJECTS[-1])
    lab.create(builders.pod(labels={"app": "web"}))
    for ready, healthy in (("True", 1), ("False", 0)):
        lab.merge("pods", "alone", {"status": {"phase": "Succeeded", "conditions": [{"type": "Ready", "status": ready}]}}, "status")
        lab.run(5)
        assert lab.get("poddisruptionbudgets.policy", "web")["status"]["currentHealthy"] == healthy


def test_a_stateful_set_makes_no_new_revision_while_it_is_being_orphaned():
    cluster = Cluster(nodes=1, controllers="*,-garbage-collector-controller")
    cluster.apply(workload("StatefulSet", "db"))
    cluster.run_until_converged().delete("StatefulSet", "db", propagationPolicy="Orphan")
    for kind in ("ControllerRevision", "Pod"):
        [child] = cluster.list(kind)
        cluster.patch(kind, child["metadata"]["name"], {"metadata": {"ownerReferences": None}})
    assert len(cluster.run_for("1m").list("ControllerRevision")) == 1


@pytest.mark.parametrize("last_report", ["True", "False"])
def test_a_ready_pod_on_a_lost_node_is_wrong_only_if_the_node_was_ready(last_report, monkeypatch):
    monkeypatch.setattr("kubesim.controllers.node_lifecycle._mark_unready_request", lambda pod, now_ns: None)
    cluster = CheckedMachine().cluster
    cluster.apply(workload("DaemonSet", "agent"))
    cluster.run_until_converged().fail_node("node-1")
    status = {"conditions": [{"type": "Ready", "status": last_report}]}
    cluster.apiserver.call(patch("nodes", "", "node-1", {"status": status}, "strategic", "status"))
    problems = "".join(invariants.promises(cluster.run_for("10m").objects))
    assert ("is ready on the unreachable" in problems) == (last_report == "True")


def test_a_new_machine_with_a_removed_nodes_name_takes_its_pods_over():
    machine = CheckedMachine()
    cluster = machine.cluster
    cluster.apply(OBJECTS)
    name = cluster.run_until_converged().get("Pod", "db-0")["spec"]["nodeName"]
    cluster.remove_node(name)
    cluster.add_nodes([builders.node(name)])
    pod = cluster.patch("Pod", "db-0", {"metadata": {"labels": {"edited": "yes"}}})
    machine.teardown()
    assert cluster.get("Pod", "db-0")["status"] == pod["status"]


def test_a_mirror_may_be_missing_while_its_creation_is_retried():
    cluster = Cluster(nodes=1)
    expose_to_api_faults(cluster)
    cluster.inject("lost-request", resource="endpointslices.discovery.k8s.io", verbs=["create"])
    named = {"apiVersion": "v1", "metadata": {"name": "outside"}}
    cluster.apply(named | {"kind": "Service", "spec": {"ports": [{"port": 80}]}})
    cluster.apply(named | {"kind": "Endpoints", "subsets": [{"addresses": [{"ip": "192.0.2.1"}]}]})
    assert list(violations(cluster.run_for("10s").objects, has_timers=True)) == []


def test_a_job_counts_a_pod_that_it_has_adopted_again():
    cluster = Cluster(nodes=1)
    cluster.apply(job("work", {"kubesim.dev/run-for": "1m"}))
    [pod] = cluster.run_for("20s").list("Pod")
    cluster.patch("Pod", pod["metadata"]["name"], {"metadata": {"ownerReferences": None}})
    assert len(cluster.run_until_converged().list("Pod")) == cluster.get("Job", "work")["status"]["succeeded"] == 1


def checked_cluster_with_a_failing_job(**options):
    machine = CheckedMachine()
    machine.cluster_options = options
    cluster = machine.cluster
    expose_to_api_faults(cluster)
    cluster.apply(builders.deployment("first", 0))  # the check of a back-off skips Pods from before the controllers' first write
    cluster.run_for("5s").apply(job("work", {"kubesim.dev/run-for": "1m", "kubesim.dev/exit-code": "1"}))
    return cluster


def test_a_surplus_pod_whose_deletion_was_lost_may_fail_without_a_back_off():
    cluster = checked_cluster_with_a_failing_job()
    cluster.inject("lost-request", resource="pods", verbs=["delete"], duration="40s")
    for parallelism in (0, 1):
        cluster.run_for("10s").patch("Job", "work", {"spec": {"parallelism": parallelism}})
    assert sorted(pod["status"]["phase"] for pod in cluster.run_for("48s").list("Pod")) == ["Failed", "Running"]


def test_a_surplus_pod_may_fail_without_a_back_off_just_before_its_deletion_is_lost():
    cluster = checked_cluster_with_a_failing_job(watch_latency="300ms")
    cluster.run_until(lambda _: any(pod["status"]["phase"] == "Running" for pod in cluster.list("Pod")))
    cluster.inject("lost-request", resource="pods", verbs=["delete"], duration="2m")
    cluster.run_for("59850ms").patch("Job", "work", {"spec": {"parallelism": 0}})  # the controller sees this, but not yet the failure
    cluster.run_for("3s").patch("Job", "work", {"spec": {"parallelism": 1}})
    assert sorted(pod["status"]["phase"] for pod in cluster.run_for("5s").list("Pod")) == ["Failed", "Running"]
    assert "failed" not in cluster.get("Job", "work")["status"]


def test_an_unseen_label_on_a_failed_pod_excuses_no_missing_back_off(monkeypatch):
    monkeypatch.setattr(sync, "backoff_left_ns", lambda *_: 0)
    cluster = checked_cluster_with_a_failing_job(watch_latency="300ms")
    [pod] = cluster.run_until(lambda _: any(pod["status"]["phase"] == "Failed" for pod in cluster.list("Pod"))).list("Pod")
    cluster.run_for("1100ms").patch("Pod", pod["metadata"]["name"], {"metadata": {"labels": {"seen": "yes"}}})
    with pytest.raises(AssertionError, match="E18"):
        cluster.run_for("4m")


def test_a_stateful_set_goes_on_when_the_claim_of_a_former_pod_is_gone():
    cluster = Cluster(nodes=1)
    cluster.apply(workload("StatefulSet", "db", volumeClaimTemplates=CLAIMS, persistentVolumeClaimRetentionPolicy={"whenScaled": "Delete"}))
    cluster.run_until_converged().patch("PersistentVolumeClaim", "data-db-0", {"metadata": {"finalizers": ["example.com/hold"]}})
    for replicas in (0, 1):
        cluster.scale("StatefulSet", "db", replicas)
        assert cluster.run_for("1m").list("Pod") == []
    cluster.patch("PersistentVolumeClaim", "data-db-0", {"metadata": {"finalizers": None}})
    assert len(cluster.run_until_converged().list("Pod")) == 1


def test_a_stateful_set_that_is_stuck_in_its_foreground_deletion_has_lost_no_wake_up():
    cluster = Cluster(nodes=1)
    cluster.apply(workload("StatefulSet", "db"))
    cluster.run_until_converged().patch("Pod", "db-0", {"metadata": {"finalizers": ["example.com/hold"]}})
    cluster.delete("StatefulSet", "db", propagationPolicy="Foreground")
    resync_cluster(cluster.run_until_converged())
    assert cluster.list("ControllerRevision") == []


def test_a_crash_loop_is_no_lost_wake_up():
    cluster = Cluster(nodes=1)
    cluster.apply(with_metadata(builders.pod(), annotations={"kubesim.dev/run-for": "5s", "kubesim.dev/exit-code": "1"}))
    resync_cluster(cluster.run_for("2s"))
    assert cluster.get("Pod", "alone")["status"]["containerStatuses"][0]["restartCount"] > 0


def collect_a_pod_that_has_just_succeeded(event_delay):
    cluster = CheckedMachine().cluster
    expose_to_api_faults(cluster)
    cluster.apply(builders.pod())
    cluster.remove_node(cluster.run_until_converged().get("Pod", "alone")["spec"]["nodeName"])
    cluster.inject("delay-event", resource="pods", delay=event_delay)
    cluster.run_for("1s").patch("Pod", "alone", {"status": {"phase": "Succeeded"}}, subresource="status")
    return cluster.run_for("3m").list("Pod")


def test_the_pod_garbage_collector_may_fail_a_succeeded_pod_only_from_a_stale_cache(monkeypatch):
    assert collect_a_pod_that_has_just_succeeded(event_delay="2m") == []
    monkeypatch.setattr(f"{disruption_requests.__module__}.TERMINAL_PHASES", ())
    with pytest.raises(AssertionError, match="has ended by itself"):
        collect_a_pod_that_has_just_succeeded(event_delay="1s")
