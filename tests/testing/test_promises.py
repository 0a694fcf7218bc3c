"""The controllers' promises: what they cover, and that they blame no controller that is rightly held back."""

import json
import re
from base64 import b64encode
from pathlib import Path

import pytest

from kubesim import Cluster, NotConverged
from kubesim.api.meta import controller_reference, with_metadata
from kubesim.apiserver.requests import patch
from kubesim.controllers.selection import controller_names
from kubesim.selftest.lab import Lab, job, template, workload
from kubesim.testing import ClusterMachine, builders, invariants, promises
from kubesim.testing.generate.lifecycles import lifecycle
from kubesim.testing.generate.themes import THEMES
from kubesim.testing.promises.at_rest import violations
from kubesim.testing.promises.contract import AT_REST, AT_WRITES
from kubesim.testing.scripts import set_image
from tests.property.lifecycle import expose_to_api_faults

CLAIMS = [{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}]
BUDGET = {"selector": {"matchLabels": {"app": "web"}}, "maxUnavailable": 1}
OBJECTS = [
    builders.deployment("web", 2),
    builders.service("web"),
    workload("StatefulSet", "db", replicas=2, volumeClaimTemplates=CLAIMS),
    workload("DaemonSet", "agent"),
    job("work"),
    {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"}, "spec": BUDGET},
]
CHECKED = {check.controller for checks in (AT_REST, *AT_WRITES.values()) for check in checks}


def test_every_controller_has_a_promise():
    assert set(controller_names()) == CHECKED


def test_the_manual_names_the_checks_of_every_kind_that_is_drawn():
    page = (Path(__file__).parents[2] / "docs/reference/rules.md").read_text()
    steps = [step for theme in THEMES for seed in range(3) for step in lifecycle(theme, seed)]
    kinds = {step.arguments[0]["kind"] for step in steps if step.operation == "add"}
    assert {kind for kind in kinds if not re.search(rf"^\| {kind} \|.*[A-Z]\d+ \|$", page, re.MULTILINE)} == {"StorageClass"}


def test_the_checks_import_no_controller():
    assert [path.name for path in Path(promises.__file__).parent.glob("*.py") if "kubesim.controllers" in path.read_text()] == []


def go_through_changes(machine):
    cluster = machine.cluster
    cluster.apply(OBJECTS)
    machine.pass_time("1m")
    for kind, name in (("Deployment", "web"), ("StatefulSet", "db"), ("DaemonSet", "agent")):
        set_image(cluster, kind, name, "nginx:2")
    cluster.delete("Job", "work")
    machine.teardown()


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(CHECKED))
def test_a_cluster_without_a_controller_passes(name):
    machine = ClusterMachine()
    machine.cluster_options = {"nodes": 1, "controllers": f"*,-{name}"}
    go_through_changes(machine)


def add_webhook(cluster, resource, operation, response):
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource], "operations": [operation]}
    webhook = {"name": "hook.example.com", "clientConfig": {"url": "https://hook/"}, "rules": [rule]}
    webhook |= {"sideEffects": "None", "admissionReviewVersions": ["v1"]}
    kind = "MutatingWebhookConfiguration" if "patch" in response else "ValidatingWebhookConfiguration"
    cluster.webhooks.register("https://hook/", lambda review: {**review, "response": {"uid": review["request"]["uid"], **response}})
    cluster.apply({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": "hook"}, "webhooks": [webhook]})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("resource", "operation"),
    [
        *((each, "CREATE") for each in ("pods", "replicasets", "persistentvolumeclaims", "endpointslices", "controllerrevisions")),
        ("pods", "DELETE"),
        ("replicasets", "UPDATE"),
        ("statefulsets/status", "UPDATE"),
    ],
)
def test_a_cluster_whose_webhook_refuses_passes(resource, operation):
    machine = ClusterMachine()
    add_webhook(machine.cluster, resource, operation, {"allowed": False})
    go_through_changes(machine)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("/spec/containers/0/image", "mirror/nginx:1"),
        ("/spec/containers/-", {"name": "proxy", "image": "proxy:1"}),
        ("/spec/schedulingGates", [{"name": "example.com/queue"}]),
        ("/spec/readinessGates", [{"conditionType": "example.com/ready"}]),
        ("/spec/schedulerName", "other"),
        ("/metadata/finalizers", ["example.com/hold", "batch.kubernetes.io/job-tracking"]),
    ],
)
def test_a_cluster_whose_webhook_changes_pods_passes(path, value):
    machine = ClusterMachine()
    patch = b64encode(json.dumps([{"op": "add", "path": path, "value": value}]).encode()).decode()
    add_webhook(machine.cluster, "pods", "CREATE", {"allowed": True, "patchType": "JSONPatch", "patch": patch})
    go_through_changes(machine)


def test_a_workload_that_is_refused_for_its_own_mistake_fails():
    machine = ClusterMachine()
    machine.cluster.apply(builders.deployment(pod={"serviceAccountName": "absent"}))
    with pytest.raises(NotConverged):
        machine.teardown()


def test_a_harmless_webhook_excuses_nothing():
    cluster = Cluster(nodes=1)
    add_webhook(cluster, "pods", "CREATE", {"allowed": True})
    cluster.apply(OBJECTS)
    assert invariants.broken(cluster.run_until_converged().objects) == []
    cluster.crash("kube-controller-manager")
    for pod in cluster.list("Pod"):
        cluster.delete("Pod", pod["metadata"]["name"])
    kinds = {each.split()[1] for each in invariants.promises(cluster.run_for("1m").objects)}
    assert kinds >= {"ReplicaSet", "StatefulSet", "DaemonSet", "Service", "PodDisruptionBudget", "VolumeAttachment"}


def test_a_client_may_store_none_for_an_absent_field():
    def reconcile(client, namespace, name):
        if not client.get("Job", name, "default"):
            client.create(job(name, activeDeadlineSeconds=None, ttlSecondsAfterFinished=None))

    machine = ClusterMachine()
    machine.cluster.add_controller("Node", reconcile)
    machine.teardown()
    assert len(machine.cluster.list("Job")) == 3


# Bugs that the checks have found.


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
    cluster = ClusterMachine().cluster
    cluster.apply(workload("DaemonSet", "agent"))
    cluster.run_until_converged().fail_node("node-1")
    status = {"conditions": [{"type": "Ready", "status": last_report}]}
    cluster.apiserver.call(patch("nodes", "", "node-1", {"status": status}, "strategic", "status"))
    problems = "".join(invariants.promises(cluster.run_for("10m").objects))
    assert ("is ready on the unreachable" in problems) == (last_report == "True")


def test_a_new_machine_with_a_removed_nodes_name_takes_its_pods_over():
    machine = ClusterMachine()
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
