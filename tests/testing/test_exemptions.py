"""Each exemption of the final checks lets a correct cluster pass, and does not hide a bug beside it."""

import pytest

from kubesim import Cluster, NotConverged
from kubesim.api.meta import with_metadata
from kubesim.apiserver.requests import patch
from kubesim.controllers.manager.contract import DONE
from kubesim.scheduler import ScalarPlugin
from kubesim.selftest.lab import job, workload
from kubesim.testing import builders, invariants
from kubesim.testing.invariants.placement import placeable_pods
from tests.property.controllers.other_clients import allow, refuse
from tests.property.controllers.write_checks import CheckedMachine
from tests.testing.test_invariants import add_webhook

pytestmark = pytest.mark.slow

ADMISSION = "admissionregistration.k8s.io/v1"
BUDGET = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"}}
WEB = {"matchLabels": {"app": "web"}}


def policy(actions, resource="pods", operation="*", expression="true"):
    """Return a policy, and its binding unless ``actions`` is None."""
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": [operation], "resources": [resource]}
    head = {"apiVersion": ADMISSION, "metadata": {"name": "policy"}}
    spec = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]}
    binding = {**head, "kind": "ValidatingAdmissionPolicyBinding", "spec": {"policyName": "policy", "validationActions": actions}}
    return [{**head, "kind": "ValidatingAdmissionPolicy", "spec": spec}, *([binding] if actions else [])]


def machine_with(*objects, **options):
    machine = CheckedMachine()
    machine.cluster_options = {"nodes": 2, **options}
    machine.cluster.apply(list(objects))
    machine.pass_time("1m")
    return machine


def problems_without(cluster, name):
    """Check the objects alone, as if one were missing."""
    return "\n".join(invariants.promises(lambda kind: [each for each in cluster.objects(kind) if each["metadata"]["name"] != name]))


@pytest.mark.parametrize(
    ("admission", "is_pod_missed", "is_status_wrong"),
    [
        (policy(None), True, True),
        (policy(["Warn", "Audit"]), True, True),
        (policy(["Deny"], "pods/exec"), True, True),
        (policy(["Deny"], operation="CREATE"), False, True),
        (policy(["Deny"]), False, False),
    ],
)
def test_without_the_cluster_a_policy_exempts_only_what_it_could_refuse(admission, is_pod_missed, is_status_wrong):
    problems = problems_without(machine_with(*admission, workload("StatefulSet", "db", replicas=2)).cluster, "db-1")
    assert ("lacks the Pod of ordinal 1" in problems, "has replicas 2" in problems) == (is_pod_missed, is_status_wrong)


def test_a_policy_that_refuses_nothing_exempts_no_controller_of_a_cluster(monkeypatch):
    monkeypatch.setattr("kubesim.controllers.garbage_collector.GarbageCollector.reconcile", lambda *_: DONE)
    machine = machine_with(*policy(["Deny"]), workload("StatefulSet", "db", replicas=1))
    machine.cluster.delete("StatefulSet", "db")
    with pytest.raises(AssertionError, match="Pod default/db-0 belongs to StatefulSet db, which is gone"):
        machine.teardown()


def test_refused_pods_do_not_exempt_the_status(monkeypatch):
    def run():
        machine_with(*policy(["Deny"], operation="CREATE", expression="false"), workload("DaemonSet", "agent")).teardown()

    run()
    monkeypatch.setattr("kubesim.controllers.daemonset._Sync.status_update", lambda *_: [])
    with pytest.raises(AssertionError, match="DaemonSet default/agent has desiredNumberScheduled 0; expected 2"):
        run()


@pytest.mark.parametrize(("refused", "operation"), [("pods", "DELETE"), ("replicasets/status", "UPDATE")])
def test_another_refused_write_does_not_exempt_a_missing_pod(refused, operation):
    machine = machine_with(workload("ReplicaSet", "web", replicas=2))
    cluster = machine.cluster
    add_webhook(cluster, refused, operation, {"allowed": False})
    cluster.scale("ReplicaSet", "web", 1)
    assert invariants.promises(cluster.run_for("1m").objects) == []
    cluster.crash("kube-controller-manager")
    cluster.scale("ReplicaSet", "web", 3)
    assert "ReplicaSet default/web wants 3 Pods" in "".join(invariants.promises(cluster.objects))


def test_a_refusal_exempts_only_its_own_object():
    refusal = policy(["Deny"], operation="CREATE", expression="object.metadata.labels.app != 'held'")
    cluster = machine_with(*refusal, workload("ReplicaSet", "held"), workload("ReplicaSet", "web", replicas=1)).cluster
    cluster.crash("kube-controller-manager")
    cluster.scale("ReplicaSet", "web", 2)
    assert {each.split()[2] for each in invariants.promises(cluster.objects)} == {"default/web"}


def test_the_timer_of_one_quota_does_not_exempt_another():
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "pods"}, "spec": {"hard": {"pods": "5"}}}
    cluster = machine_with(builders.namespace("other"), quota, with_metadata(quota, namespace="other")).cluster
    cluster.crash("kube-controller-manager")
    for namespace in ("default", "other"):
        cluster.patch("ResourceQuota", "pods", {"spec": {"hard": {"services": "1"}}}, namespace)
    queue = cluster.parts.controllers.worker("resourcequota-controller").queue
    queue.set_after("default/pods", 10**9, is_background=True)
    queue.set_after("other/pods", None)
    assert {each.split()[2] for each in invariants.promises(cluster.objects)} == {"other/pods"}


def test_a_webhook_that_changes_new_workloads_does_not_exempt_their_controller():
    cluster = Cluster(nodes=1)
    add_webhook(cluster, "statefulsets", "CREATE", {"allowed": True, "patchType": "JSONPatch", "patch": "W10="})
    cluster.apply(workload("StatefulSet", "db", replicas=2))
    cluster.run_until_converged().crash("kube-controller-manager")
    cluster.scale("StatefulSet", "db", 3)
    assert "lacks the Pod of ordinal 2" in "".join(invariants.promises(cluster.objects))


def test_a_deleted_namespace_exempts_no_other():
    kept = with_metadata(workload("ReplicaSet", "kept"), namespace="other", finalizers=["example.com/hold"])
    cluster = machine_with(builders.namespace("other"), kept, workload("ReplicaSet", "web", replicas=1)).cluster
    cluster.delete("Namespace", "other")
    cluster.run_for("1m").crash("kube-controller-manager")
    cluster.scale("ReplicaSet", "web", 2)
    assert {each.split()[2] for each in invariants.promises(cluster.objects)} == {"default/web"}


def test_a_slice_of_another_manager_is_left_out():
    labels = {"kubernetes.io/service-name": "web", "endpointslice.kubernetes.io/managed-by": "mesh.example.org"}
    foreign = {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {"name": "remote", "labels": labels}}
    foreign |= {"addressType": "IPv4", "endpoints": [{"addresses": ["10.9.9.9"]}]}
    cluster = machine_with(builders.deployment("web", 1), builders.service("web"), foreign).cluster
    assert invariants.broken(cluster.objects) == []
    cluster.crash("kube-controller-manager")
    [own] = [each for each in cluster.list("EndpointSlice") if each["metadata"]["name"].startswith("web")]
    cluster.patch("EndpointSlice", own["metadata"]["name"], {"endpoints": []}, patch_type="merge")
    assert invariants.endpoints(cluster.objects) != []


def test_edited_endpoints_are_exempt_until_the_controller_writes_them():
    cluster = machine_with(builders.deployment("web", 2), builders.service("web")).cluster
    cluster.patch("Endpoints", "web", {"subsets": None}, patch_type="merge")
    assert invariants.broken(cluster.run_for("1m").objects) == []
    cluster.scale("Deployment", "web", 1)
    cluster.run_for("1m").crash("kube-controller-manager")
    cluster.patch("Service", "web", {"spec": {"selector": {"app": "other"}}})
    assert "has the Endpoints" in "".join(invariants.promises(cluster.objects))


def test_a_budget_is_stale_from_the_departure_of_a_pod_to_the_next_change_of_another():
    pods = [with_metadata(builders.pod(name), labels={"app": "web"}) for name in "abc"]
    cluster = machine_with(*pods, {**BUDGET, "spec": {"selector": WEB, "minAvailable": 1}}).cluster

    def healthy_after(name, metadata):
        cluster.patch("Pod", name, {"metadata": metadata})
        assert invariants.broken(cluster.run_for("1m").objects) == []
        assert problems_without(cluster, "") == ""
        return cluster.get("PodDisruptionBudget", "web")["status"]["currentHealthy"]

    assert healthy_after("a", {"labels": {"app": "other"}}) == 3
    assert healthy_after("b", {"annotations": {"any": "change"}}) == 2
    cluster.crash("kube-controller-manager")
    cluster.delete("Pod", "b")
    assert "has currentHealthy 2; expected 1" in "".join(invariants.promises(cluster.objects))


def test_a_cron_job_is_checked_only_between_the_reactions_of_the_controllers():
    spec = {"schedule": "* * * * *", "successfulJobsHistoryLimit": 1, "jobTemplate": {"spec": job("work")["spec"]}}
    cluster = Cluster(nodes=1)
    cluster.apply({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "tick"}, "spec": spec})
    cluster.run_until(lambda _: invariants.broken(cluster.objects) or cluster.virtual_seconds > 150)
    assert invariants.broken(cluster.objects) == []
    cluster.crash("kube-controller-manager")
    assert "has not started the Job that was due" in "".join(invariants.broken(cluster.run_for("1m").objects))


def test_a_pending_pod_is_exempt_only_if_it_fits_no_node(monkeypatch):
    machine_with(builders.deployment("web", 3, cpu="1000")).teardown()
    monkeypatch.setattr("kubesim.scheduler.scheduler.Scheduler.node_changed", lambda *_: None)
    machine = machine_with(builders.deployment("web", 3))
    with pytest.raises(AssertionError, match=r"C9: Pod default/web-\S+ stays unschedulable, though it fits on node-"):
        machine.teardown()


@pytest.mark.parametrize("misses_the_node", [False, True])
def test_a_pod_with_an_unbound_claim_is_exempt_only_once_its_node_is_selected(misses_the_node, monkeypatch):
    storage = {"apiVersion": "storage.k8s.io/v1", "metadata": {"name": "slow"}}
    driver = storage | {"kind": "CSIDriver", "metadata": {"name": "slow", "annotations": {"kubesim.dev/topology-key": "rack"}}, "spec": {}}
    late = storage | {"kind": "StorageClass", "provisioner": "slow", "volumeBindingMode": "WaitForFirstConsumer"}
    spec = {"storageClassName": "slow", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    pod = builders.pod("web")
    pod["spec"] |= {"nodeSelector": {"a": "b"}, "volumes": [{"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": spec}}}]}
    if misses_the_node:
        monkeypatch.setattr("kubesim.scheduler.scheduler.Scheduler.node_changed", lambda *_: None)
    cluster = Cluster(nodes=1)
    cluster.apply([driver, late, pod])
    cluster.run_for("1m").patch("Node", "node-1", {"metadata": {"labels": {"a": "b"}}})
    assert cluster.run_for("1m").get("Pod", "web")["status"]["conditions"][0]["reason"] == "Unschedulable"
    assert placeable_pods(cluster) == ({"default/web": "node-1"} if misses_the_node else {})


def test_a_custom_plugin_may_keep_pods_waiting():
    class OnlyOnce(ScalarPlugin):
        name = "OnlyOnce"

        def filter_node(self, pod, node):
            return "node(s) had a Pod" if node.pods else None

    machine_with(builders.deployment("web", 3), scheduler_plugins=[OnlyOnce]).teardown()


def long_job(duration):
    made = job("long")
    made["spec"]["template"]["metadata"] = {"annotations": {"kubesim.dev/run-for": duration}}
    return made


def test_the_machine_waits_for_a_long_job_and_a_long_toleration():
    toleration = {"key": "old", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 86_400}
    machine = machine_with(long_job("3h"), builders.pod("patient", tolerations=[toleration], nodeName="node-2"), nodes=1)
    machine.cluster.add_nodes([builders.node("node-2", taints=[{"key": "old", "effect": "NoExecute"}])])
    machine.teardown()
    assert [pod["status"]["phase"] for pod in machine.cluster.list("Pod")] == ["Succeeded"]


def test_the_machine_names_what_it_has_waited_for():
    with pytest.raises(NotConverged, match=r"Pod default/long-\w+ has not ended yet"):
        machine_with(long_job("2000h")).teardown()


def test_a_running_pod_is_pending_again_only_for_its_init_containers():
    machine = machine_with(builders.pod("web", initContainers=[{"name": "init", "image": "busybox:1"}]), nodes=1)
    machine.inject({"kind": "fail-node", "node": "node-1", "duration": "5s"})
    machine.cluster.run_until("Pod web Pending")
    machine.heal()
    with pytest.raises(AssertionError, match="went from Running to Pending"):
        machine.cluster.apiserver.call(patch("pods", "default", "web", {"status": {"phase": "Pending"}}, subresource="status"))


def test_the_rollback_annotation_may_start_a_new_template_beside_old_pods():
    """As upstream, the controller creates the ReplicaSet of the present template before it rolls back, even with Recreate."""
    deployment = builders.deployment("web", 2)
    deployment["spec"]["strategy"] = {"type": "Recreate"}
    machine = machine_with(deployment)
    edit = {"template": {"metadata": {"annotations": {"version": "2"}}}}
    machine.cluster.patch("Deployment", "web", {"metadata": {"annotations": {"deprecated.deployment.rollback.to": "0"}}, "spec": edit})
    machine.pass_time("1m")
    assert sorted(each["spec"]["replicas"] for each in machine.cluster.list("ReplicaSet")) == [0, 2]
    machine.teardown()


def test_a_pod_that_is_listed_as_failed_and_then_succeeds_may_complete_its_job():
    annotations = {"kubesim.dev/run-for": "1h", "kubesim.dev/stop-delay": "5s", "kubesim.dev/stop-exit-code": "0"}
    machine = machine_with(job("work", annotations))
    cluster = machine.cluster
    cluster.delete("Pod", cluster.list("Pod")[0]["metadata"]["name"], gracePeriodSeconds=30)
    refuse(cluster, "UPDATE pods")  # so the Pod keeps its finalizer
    allow(cluster.run_for("8s"))
    status = cluster.run_for("1m").get("Job", "work")["status"]
    assert (status["conditions"][0]["reason"], status["failed"]) == ("CompletionsReached", 1)
    machine.teardown()


def test_a_failure_of_an_index_that_was_scaled_away_adds_no_back_off():
    annotations = {"kubesim.dev/run-for": "10s", "kubesim.dev/exit-code": "1"}
    machine = machine_with(job("work", annotations, completionMode="Indexed", completions=3, parallelism=3, suspend=True))
    cluster = machine.cluster
    cluster.patch("Job", "work", {"spec": {"suspend": False}})
    refuse(cluster, "UPDATE pods")  # so the Pods of the two other indexes stay
    cluster.run_for("5s").patch("Job", "work", {"spec": {"completions": 1, "parallelism": 1}})
    assert len(cluster.run_for("30s").list("Pod")) == 4
    allow(cluster)
    machine.teardown()


def test_a_failed_index_stays_failed_if_its_deleted_pod_succeeds():
    annotations = {"kubesim.dev/run-for": "1h", "kubesim.dev/stop-delay": "5s", "kubesim.dev/stop-exit-code": "0"}
    machine = machine_with(job("work", annotations, completionMode="Indexed", completions=1, backoffLimitPerIndex=0))
    cluster = machine.cluster
    cluster.delete("Pod", cluster.list("Pod")[0]["metadata"]["name"], gracePeriodSeconds=30)
    refuse(cluster, "UPDATE pods")
    allow(cluster.run_for("8s"))
    status = cluster.run_for("1m").get("Job", "work")["status"]
    assert status["failedIndexes"] == status["completedIndexes"] == "0"
    machine.teardown()
