"""The invariants of the controllers: what they cover, and that they blame no controller whose writes are refused or changed."""

import json
from base64 import b64encode
from functools import partial
from pathlib import Path

import pytest

from kubesim import Cluster, NotConverged
from kubesim.apiserver.requests import bind
from kubesim.controllers.manager.selection import controller_names
from kubesim.selftest.lab import job, workload
from kubesim.testing import builders, invariants
from kubesim.testing.generate.lifecycles import lifecycle
from kubesim.testing.generate.themes import THEMES
from kubesim.testing.invariants.contract import AT_WRITES, FINAL_CHECKS
from kubesim.testing.invariants.held_back import is_status_refused
from kubesim.testing.invariants.state import RESOURCES
from kubesim.testing.invariants.watchdog import Watchdog, ignored_resources, overcommitted
from tests.property.controllers.write_checks import CheckedMachine
from tests.scripts.runner import set_image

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
ALL_CHECKS = [check for checks in (FINAL_CHECKS, *AT_WRITES.values()) for check in checks]
CHECKED = {check.controller for check in ALL_CHECKS}


def test_every_controller_has_an_invariant():
    assert set(controller_names()) == CHECKED, (
        "give each controller a check in kubesim/testing/invariants/controllers/, like `expiry` in job_outcomes.py, "
        "and import a new module in that folder's __init__.py"
    )


def test_every_check_states_its_rule():
    assert [check.function.__name__ for check in ALL_CHECKS if not check.function.__doc__] == []


def test_every_kind_that_is_drawn_has_a_check():
    steps = [step for theme in THEMES for seed in range(3) for step in lifecycle(theme, seed)]
    kinds = {step.arguments[0]["kind"] for step in steps if step.operation == "add"}
    checked = {check.resource for check in ALL_CHECKS}
    assert {kind for kind in kinds if RESOURCES.get(kind) not in checked} <= {"StorageClass"}


def test_the_checks_import_no_controller():
    importers = [path.name for path in Path(invariants.__file__).parent.rglob("*.py") if "kubesim.controllers" in path.read_text()]
    assert importers == ["exemptions.py"]  # it is no check: it reads the errors that the controller manager has seen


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
    machine = CheckedMachine()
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
        ("pods/status", "UPDATE"),
    ],
)
def test_a_cluster_whose_webhook_refuses_passes(resource, operation):
    machine = CheckedMachine()
    add_webhook(machine.cluster, resource, operation, {"allowed": False})
    go_through_changes(machine)


@pytest.mark.slow
def test_a_webhook_may_begin_to_refuse_the_status_of_running_pods():
    machine = CheckedMachine()
    machine.cluster.apply(OBJECTS)
    machine.pass_time("1m")
    add_webhook(machine.cluster, "pods/status", "UPDATE", {"allowed": False})
    go_through_changes(machine)


def test_a_refused_status_exempts_its_pod_only_until_it_is_accepted():
    cluster = Cluster(nodes=1)
    add_webhook(cluster, "pods/status", "UPDATE", {"allowed": False})
    cluster.apply(builders.pod("web"))
    cluster.run_for("1m")
    assert is_status_refused(cluster.objects, cluster.get("Pod", "web"))
    (wait,) = cluster.waits()
    assert "updating the Pod's status fails: admission webhook" in str(wait)
    cluster.delete("ValidatingWebhookConfiguration", "hook")
    pod = cluster.run_for("10s").get("Pod", "web")
    assert pod["status"]["phase"] == "Running"
    assert not is_status_refused(cluster.objects, pod)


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
    machine = CheckedMachine()
    patch = b64encode(json.dumps([{"op": "add", "path": path, "value": value}]).encode()).decode()
    add_webhook(machine.cluster, "pods", "CREATE", {"allowed": True, "patchType": "JSONPatch", "patch": patch})
    go_through_changes(machine)


def test_a_workload_that_is_refused_for_its_own_mistake_fails():
    machine = CheckedMachine()
    machine.cluster.apply(builders.deployment(pod={"serviceAccountName": "absent"}))
    with pytest.raises(NotConverged):
        machine.teardown()


def test_a_harmless_webhook_exempts_nothing():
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

    machine = CheckedMachine()
    machine.cluster.add_controller("Node", reconcile)
    machine.teardown()
    assert len(machine.cluster.list("Job")) == 3


@pytest.mark.slow
@pytest.mark.parametrize("missing", [[], None, KeyError(), FileNotFoundError(), ValueError()], ids=repr)
def test_a_lister_of_some_kinds_gives_no_false_violation(missing):
    cluster = Cluster(nodes=2)
    cluster.apply(OBJECTS)
    cluster.run_until_converged()
    always = {"pods", "nodes", "services", "replicasets.apps", "deployments.apps", "endpointslices.discovery.k8s.io"}

    def lister(kept, resource):
        if resource in kept:
            return cluster.list(resource)
        if isinstance(missing, Exception):
            raise missing
        return missing

    for further in ("pods", *RESOURCES.values()):
        assert invariants.broken(partial(lister, {*always, further})) == [], further


def test_the_limit_of_pods_is_read_as_a_quantity():
    node = {"status": {"allocatable": {"pods": "1k"}}}
    empty_pod = {"metadata": {}, "spec": {"containers": []}}
    assert overcommitted(node, [empty_pod] * 1000) == ""
    assert overcommitted(node, [empty_pod] * 1001) == "1001 Pods of at most 1k"


@pytest.mark.parametrize("arguments", [{"ignoredResources": ["example.com/licence"]}, {"ignoredResourceGroups": ["example.com"]}])
def test_a_resource_that_the_scheduler_ignores_overcommits_only_a_node_that_lists_it(arguments):
    profile = {"pluginConfig": [{"name": "NodeResourcesFit", "args": arguments}]}
    config = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration", "profiles": [profile]}
    cluster = Cluster(nodes=1, scheduler_config=config)
    ignored = ignored_resources(cluster.config.scheduler)
    cluster.apiserver.audit.append(Watchdog(cluster.apiserver, ignored))
    deployment = builders.deployment("web", 2)
    deployment["spec"]["template"]["spec"]["containers"][0]["resources"] = {"limits": {"example.com/licence": "1"}}
    cluster.apply(deployment)
    cluster.run_until_converged()
    assert invariants.broken(cluster.objects) == []

    (node,) = cluster.objects("nodes")
    pods = list(cluster.objects("pods"))
    assert overcommitted(node, pods, {"other.com"}) == "example.com/licence: 2.0 of 0.0"
    listing_node = {"status": {"allocatable": {**node["status"]["allocatable"], "example.com/licence": "1"}}}
    assert overcommitted(listing_node, pods, ignored) == "example.com/licence: 2.0 of 1.0"


def cluster_with_gpu_pod(is_replica, **fields):
    made = builders.deployment("web", 1, pod=fields) if is_replica else builders.pod("web", **fields)
    template = made["spec"].get("template", made)
    template["spec"]["containers"][0]["resources"] = {"limits": {"nvidia.com/gpu": "1"}}
    cluster = Cluster(nodes=1)
    cluster.apply(made)
    return cluster.run_for("30s")


def bind_only_pod(cluster):
    (pod,) = cluster.objects("pods")
    cluster.apiserver.call(bind("default", pod["metadata"]["name"], pod["metadata"]["uid"], "node-1"))


@pytest.mark.parametrize("is_replica", [False, True])
def test_a_pod_that_names_its_node_may_run_with_an_unlisted_resource(is_replica):
    cluster = cluster_with_gpu_pod(is_replica, nodeName="node-1")
    cluster.apiserver.audit.append(Watchdog(cluster.apiserver))
    cluster.apply(builders.pod("later"))
    assert invariants.broken(cluster.run_for("30s").objects) == []


@pytest.mark.parametrize("is_replica", [False, True])
def test_the_watchdog_notices_a_binding_to_a_node_without_the_resource(is_replica):
    cluster = cluster_with_gpu_pod(is_replica)
    cluster.apiserver.audit.append(Watchdog(cluster.apiserver))
    with pytest.raises(AssertionError, match="gpu: 1.0 of 0.0"):
        bind_only_pod(cluster)


def test_a_replica_that_is_bound_to_a_node_without_the_resource_overcommits_it():
    cluster = cluster_with_gpu_pod(is_replica=True)
    bind_only_pod(cluster)
    (problem,) = invariants.broken(cluster.run_for("30s").objects)
    assert "gpu: 1.0 of 0.0" in problem
