"""Histories on which a property of convergence has once failed."""

import pytest

from kubesim import Cluster
from kubesim.api.conditions import get_condition, is_true
from kubesim.apiserver.requests import Request, patch
from kubesim.observe.stalled_rollouts import ANOTHER_SCALING
from kubesim.selftest.lab import job
from kubesim.testing import builders
from kubesim.testing.builders import deployment, rolling
from kubesim.testing.generate.lifecycles import lifecycle
from kubesim.testing.generate.specs import manifest
from kubesim.testing.invariants import broken
from kubesim.testing.invariants.final_checks import violations
from kubesim.testing.strategies import IMAGES, Step
from tests.property.controllers.end_states import assert_desired_and_idle, resume_stalled_rollouts
from tests.property.controllers.lifecycle import GRACEFUL, assert_kept, check_lifecycle
from tests.property.controllers.other_clients import allow, refuse
from tests.property.controllers.write_checks import CheckedMachine
from tests.property.test_convergence import Faults
from tests.resync import resync_cluster

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "history",
    [
        [Step("0s", "create", ("a", 3, None)), Step("3s", "fail", (1,)), Step("6m", "update", ("a", IMAGES[1]))],
        [Step("0s", "create", ("a", 2, None)), Step("1ms", "delete", ("a",)), Step("0s", "create", ("a", 1, None))],
    ],
)
def test_a_known_history_converges(history):
    machine = Faults()
    machine.change(history)
    machine.teardown()


def test_the_cluster_converges_after_the_scheduler_has_crashed_during_a_partition():
    machine = Faults()
    machine.inject({"kind": "partition", "duration": "200s", "nodes": ["node-1"]})
    machine.pass_time("1m")
    machine.inject({"kind": "crash", "component": "kube-scheduler"})
    machine.pass_time("9m")
    machine.teardown()


def test_the_cluster_converges_after_pulls_have_failed_for_minutes():
    machine = Faults()
    machine.inject({"kind": "image-pull-error", "duration": "314s", "image": "*"})
    machine.pass_time("10m")
    machine.teardown()


@pytest.mark.parametrize("has_too_many", [False, True])
def test_an_autoscaler_may_follow_its_pods_against_its_metric(has_too_many):
    """Upstream multiplies the ratio by the ready Pods. So too few busy ones make it scale down, and too many idle ones up."""
    metric = {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 100}}}
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    spec = {"scaleTargetRef": target, "maxReplicas": 8, "metrics": [metric], "behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}}}
    machine = CheckedMachine()
    cluster = machine.cluster
    cluster.apply(deployment("web", 1, cpu="100m"))
    if has_too_many:
        extra = deployment("extra", 3, cpu="100m")
        extra["spec"]["template"]["metadata"]["labels"] = extra["spec"]["selector"]["matchLabels"] = {"app": "web", "track": "extra"}
        cluster.apply(extra)
        cluster.set_demand("Deployment", "extra", cpu="150m")
    else:
        cluster.run_for("1m")
        cluster.apply({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "one"}, "spec": {"hard": {"pods": "1"}}})
        cluster.run_for("1m").scale("Deployment", "web", 3)
    cluster.set_demand("Deployment", "web", cpu="50m" if has_too_many else "200m")
    cluster.run_for("10m")
    cluster.apply({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web"}, "spec": spec})
    cluster.run_for("20s")
    assert cluster.get("Deployment", "web")["spec"]["replicas"] == 2


def test_a_new_schedule_does_not_hide_that_a_job_has_gone():
    template = {"spec": job("work")["spec"]}
    spec = {"schedule": "1 * * * *", "jobTemplate": template}
    cluster = Cluster(nodes=0, watch_latency="300ms")  # both changes then reach one reconcile
    cluster.apply({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "hourly"}, "spec": spec})
    [active] = cluster.run_for("2m").get("CronJob", "hourly")["status"]["active"]
    cluster.delete("Job", active["name"])
    cluster.patch("CronJob", "hourly", {"spec": {"schedule": "30 * * * *"}})
    assert "active" not in cluster.run_for("10s").get("CronJob", "hourly")["status"]


def test_a_claim_may_be_reserved_for_two_pods_of_one_name():
    """The claim then has one value twice in an informer's index."""
    cluster = Cluster(nodes=0)
    cluster.apply(manifest("resource.k8s.io/v1", "ResourceClaim", {"devices": {}}))
    status = {"allocation": {"devices": {}}, "reservedFor": [{"resource": "pods", "name": "web", "uid": uid} for uid in ("old", "new")]}
    cluster.apiserver.call(patch("resourceclaims.resource.k8s.io", "default", "a", {"status": status}, subresource="status"))
    assert "reservedFor" not in cluster.run_for("1m").get("ResourceClaim", "a")["status"]


def test_a_scaling_to_the_size_of_the_old_replica_set_stalls_a_rollout_as_upstream():
    """The seed 639136021 has drawn this."""
    cluster = Cluster(nodes=3)
    cluster.apply(deployment("web", 6, strategy=rolling(0, 1)))
    cluster.run_until_converged().apply(deployment("web", 6, image="web:2", strategy=rolling(0, 1)))
    cluster.run_until(lambda each: sum(one["spec"]["replicas"] for one in each.objects("ReplicaSet")) == 5, catch_up=False)
    assert ANOTHER_SCALING not in [wait.waits_for for wait in cluster.waits()]
    cluster.scale("Deployment", "web", 5)
    assert [wait.waits_for for wait in cluster.run_until_converged().waits()] == [ANOTHER_SCALING]
    assert not broken(cluster.objects)
    resume_stalled_rollouts(cluster)
    assert_desired_and_idle(cluster)


def test_a_deleted_cron_job_that_waits_for_its_job_misses_no_run():
    every_minute = {"spec": {"schedule": "* * * * *", "concurrencyPolicy": "Allow", "startingDeadlineSeconds": None}}
    steps = [
        Step("1s", "patch", ("CronJob", 0, every_minute)),
        Step("56s", "hold", ("Job", 0)),
        Step("1s", "remove", ("CronJob", 0, {"propagationPolicy": "Foreground"})),
        Step("5s", "heal", ()),
        Step("150s", "release", ()),
    ]
    check_lifecycle(lifecycle("CronJob", 0, step_count=0) + steps)


def test_a_node_without_power_does_not_retry_a_refused_status():
    """The seed 731904101 has drawn this."""
    cluster = Cluster(nodes=1)
    refuse(cluster, "UPDATE pods/status", refuses_kubelets=True)
    cluster.apply(deployment("web", 1))
    cluster.run_for("15s").fail_node("node-1")
    allow(cluster)
    [pod] = cluster.run_for("30s").list("Pod")
    assert pod["status"]["phase"] == "Pending"
    cluster.restore_node("node-1")
    assert_desired_and_idle(cluster.run_until_converged())


def test_a_node_becomes_ready_after_a_shutdown_although_its_first_status_is_refused():
    cluster = Cluster(nodes=2, kubelet=GRACEFUL)
    cluster.apply(deployment("web", 2))
    cluster.run_for("5s").inject("shutdown-node", node="node-1", duration="100s")
    refuse(cluster.run_for("1s"), "UPDATE nodes/status", refuses_kubelets=True)
    allow(cluster.run_for("3m"))
    cluster.run_until("Node node-1 ready", timeout="1m")
    assert_desired_and_idle(cluster.run_until_converged())


@pytest.mark.parametrize(("version", "pod_count"), [("1.34", 0), ("1.36", 1)])
def test_a_recreate_waits_for_its_next_sync_if_its_last_old_pod_loses_its_owner(version, pod_count):
    """In 1.36, the ReplicaSet's count of terminating Pods wakes the Deployment."""
    machine = CheckedMachine()
    machine.cluster_options = {"kubernetes_version": version}
    cluster = machine.cluster
    web = deployment("web", 1, strategy={"type": "Recreate"})
    web["spec"]["template"]["metadata"]["annotations"] = {"kubesim.dev/stop-delay": "10s"}
    cluster.apply(web)
    cluster.run_for("10s").apply(deployment("web", 1, image="web:2", strategy={"type": "Recreate"}))
    [pod] = cluster.run_for("2s").list("Pod")
    cluster.patch("Pod", pod["metadata"]["name"], {"metadata": {"ownerReferences": None}})
    assert len(cluster.run_for("30s").list("Pod")) == pod_count
    assert_kept(cluster, has_timers=True)
    machine.check_converged()
    resync_cluster(cluster)
    assert len(cluster.list("Pod")) == 1
    machine.teardown()


@pytest.mark.parametrize(("version", "pod_count"), [("1.34", 1), ("1.36", 2)])
def test_a_recreate_waits_for_its_next_sync_if_a_finalizer_keeps_its_ended_pod(version, pod_count):
    cluster = Cluster(nodes=2, kubernetes_version=version)
    web = deployment("web", 1, strategy={"type": "Recreate"})
    web["spec"]["template"]["metadata"] |= {"annotations": {"kubesim.dev/stop-delay": "10s"}, "finalizers": ["example.com/hold"]}
    cluster.apply(web)
    cluster.run_for("10s").apply(deployment("web", 1, image="web:2", strategy={"type": "Recreate"}))
    assert len(cluster.run_for("15m").list("Pod")) == pod_count
    resync_cluster(cluster)
    assert len(cluster.list("Pod")) == 2


@pytest.mark.parametrize("seed", range(24))
def test_a_scheduler_with_a_lagging_watch_moves_no_transition_time_back(seed):
    """Each attempt ties with the event of the last patch. If the attempts win, the second stores a later time than the third sees."""
    cluster = Cluster(nodes=1, watch_latency="1s", shuffle_ties=True, seed=seed)
    pod = builders.pod("db")
    pod["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    claim_spec = {"storageClassName": "", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    times = []

    def record(_now_ns, request, obj, _revision):
        if (request.user, request.subresource) == ("kube-scheduler", "status"):
            times.append(get_condition(obj, "PodScheduled")["lastTransitionTime"])

    cluster.apiserver.audit.append(record)
    cluster.run_for("10s").apply(pod)
    cluster.run_for("1s").apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": claim_spec})
    cluster.run_for("1s").add_nodes(1)
    cluster.run_for("1m")
    assert len(times) == 3
    assert times == sorted(times)


def test_an_index_that_has_failed_and_succeeded_counts_twice():
    """A stale cache can give a failed index another Pod. This writes the resulting status as the controller does, unvalidated."""
    cluster = CheckedMachine().cluster
    template = {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "work"}]}}
    spec = {"completionMode": "Indexed", "completions": 2, "backoffLimitPerIndex": 0, "template": template}
    cluster.apply(manifest("batch/v1", "Job", spec))
    indexed = cluster.run_for("10s").get("Job", "a")
    status = indexed["status"] | {"completedIndexes": "1", "failedIndexes": "1", "succeeded": 1}
    cluster.apiserver.call(Request("update", "jobs.batch", "default", "a", indexed | {"status": status}, "status").trusted())
    assert cluster.run_for("1m").get("Job", "a")["status"]["conditions"][-1]["reason"] == "FailedIndexes"


def test_a_pod_stays_ready_if_its_kubelet_returns_and_fails_before_it_reports_the_node():
    """The seed 5501 has drawn this."""
    cluster = CheckedMachine().cluster
    cluster.apply(deployment("web", 1))
    [pod] = cluster.run_for("20s").list("Pod")
    cluster.inject("partition", node=pod["spec"]["nodeName"], duration="100s")
    refuse(cluster.run_for("95s"), "UPDATE nodes/status", refuses_kubelets=True)
    cluster.run_for("6s").fail_node(pod["spec"]["nodeName"])
    allow(cluster)
    assert is_true(cluster.run_for("20m").get("Pod", pod["metadata"]["name"]), "Ready")
    assert_kept(cluster)


def test_a_partitioned_node_keeps_no_volume_of_a_pod_that_was_deleted_before_its_mount():
    """The seed 5507 has drawn this and the next case."""
    cluster = Cluster(nodes=1)
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    web = deployment("web", 1)
    web["spec"]["template"]["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "a"}}]
    refuse(cluster, "CREATE volumeattachments")
    cluster.apply(manifest("v1", "PersistentVolumeClaim", claim), web)
    [pod] = cluster.run_for("10s").list("Pod")
    assert pod["spec"]["nodeName"] == "node-1"
    assert pod["status"]["phase"] == "Pending"
    cluster.inject("partition", node="node-1", duration="40s")
    cluster.run_for("1s").delete("Pod", pod["metadata"]["name"], gracePeriodSeconds=0)
    allow(cluster)
    cluster.run_for("1m").delete("Deployment", "web")
    assert "volumesInUse" not in cluster.run_until_converged().get("Node", "node-1")["status"]


def test_a_failed_daemon_pod_counts_toward_max_surge():
    cluster = Cluster(nodes=2)
    web = deployment("web", 1)["spec"]
    cluster.apply(
        manifest("apps/v1", "DaemonSet", {"selector": web["selector"], "template": web["template"], "updateStrategy": rolling(1, 0)})
    )
    old_pods = cluster.run_until_converged().list("Pod")
    cluster.patch("DaemonSet", "a", {"spec": {"template": {"metadata": {"annotations": {"kubesim.dev/ready-after": "never"}}}}})
    [new] = [pod for pod in cluster.run_for("10s").list("Pod") if pod not in old_pods]
    [old] = [pod for pod in old_pods if pod["spec"]["nodeName"] == new["spec"]["nodeName"]]
    cluster.inject("pause", component="kube-controller-manager")  # in the drawn case, a back-off delays the deletion
    cluster.run_for("1s").patch("Pod", old["metadata"]["name"], {"spec": {"activeDeadlineSeconds": 1}})
    problems = list(violations(cluster.run_for("5s").objects, has_timers=True))
    assert cluster.get("Pod", old["metadata"]["name"])["status"]["phase"] == "Failed"
    assert not [each for each in problems if "has not updated" in each]


def test_a_deployment_has_no_pods_while_its_deleted_namespace_waits_for_another_pod():
    """The seed 7717 has drawn this."""
    cluster = Cluster(nodes=1)
    web = deployment("web", 1, namespace="team")
    kept = manifest("v1", "Pod", web["spec"]["template"]["spec"])
    kept["metadata"] |= {"namespace": "team", "finalizers": ["example.com/hold"]}
    cluster.apply(manifest("v1", "Namespace", None, "team"))
    cluster.run_for("1s").apply(web, kept)
    cluster.run_for("20s").delete("Namespace", "team")
    assert not cluster.run_for("5m").get("Deployment", "web", "team")["status"].get("replicas")
    assert not broken(cluster.objects)


def test_a_rebooted_node_keeps_no_volume_of_a_pod_that_was_deleted_while_it_was_off():
    cluster = Cluster(nodes=1)
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    user = builders.pod("user", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "a"}}])
    cluster.apply(manifest("v1", "PersistentVolumeClaim", claim), user)
    cluster.run_for("1s").inject("fail-node", node="node-1", duration="40s")  # the Pod is still starting
    cluster.run_for("2s").delete("Pod", "user", gracePeriodSeconds=0)
    assert "volumesInUse" not in cluster.run_for("2m").get("Node", "node-1")["status"]


def test_a_pod_that_waits_for_an_attachment_starts_with_a_later_claim_of_the_same_name():
    cluster = Cluster(nodes=1)
    claim = manifest("v1", "PersistentVolumeClaim", {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}})
    user = builders.pod("user", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "a"}}])
    cluster.apply(claim, user)
    cluster.run_until_converged().delete("Pod", "user")
    cluster.run_until_converged().inject("pause", component="kube-controller-manager", duration="8s")  # so nothing is attached
    cluster.apply(user)
    cluster.run_for("2s").patch("PersistentVolumeClaim", "a", {"metadata": {"finalizers": None}})
    cluster.delete("PersistentVolumeClaim", "a")
    cluster.run_for("30s").apply(claim)
    assert cluster.run_for("1m").get("Pod", "user")["status"]["phase"] == "Running"


def test_a_failed_pod_of_a_suspended_job_may_stay_uncounted_until_it_is_replaced():
    cluster = Cluster(nodes=1)
    annotations = {"kubesim.dev/run-for": "30s", "kubesim.dev/exit-code": "1"}
    template = {"metadata": {"annotations": annotations}, "spec": builders.pod(restartPolicy="Never")["spec"]}
    spec = {"completions": 1, "completionMode": "Indexed", "backoffLimitPerIndex": 2, "template": template}
    cluster.apply(manifest("batch/v1", "Job", spec))
    refuse(cluster.run_for("5s"), "UPDATE pods")  # the finalizer stays when the replacement is created
    cluster.run_for("50s").patch("Job", "a", {"spec": {"suspend": True}})
    [replacement] = [pod["metadata"]["name"] for pod in cluster.list("Pod") if pod["status"]["phase"] != "Failed"]
    cluster.patch("Pod", replacement, {"metadata": {"finalizers": None}})
    cluster.delete("Pod", replacement)
    allow(cluster.run_for("1s"))
    assert cluster.run_for("10m").get("Job", "a")["status"]["uncountedTerminatedPods"].get("failed")
    assert not broken(cluster.objects)
    cluster.patch("Job", "a", {"spec": {"suspend": False}})
    assert cluster.run_for("20s").get("Job", "a")["status"]["failed"] == 1
