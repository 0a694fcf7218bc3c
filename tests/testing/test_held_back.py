"""An obstacle that holds one object back passes, and exempts no other object."""

from functools import partial

import pytest

from kubesim import Cluster, NotConverged
from kubesim.api.meta import with_metadata
from kubesim.selftest.lab import job, workload
from kubesim.testing import builders
from tests.cluster.test_storage import CLAIM, driver
from tests.property.controllers.test_planted_bugs import plant
from tests.property.controllers.write_checks import CheckedMachine
from tests.testing.test_invariants import CLAIMS, add_webhook

pytestmark = pytest.mark.slow

HOLD = ["example.com/hold"]
NAMESPACE = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "other"}}


def harmless_webhook(cluster):
    add_webhook(cluster, "pods", "CREATE", {"allowed": True})


def refused_volume(cluster):
    add_webhook(cluster, "persistentvolumes", "CREATE", {"allowed": False})
    cluster.apply(CLAIM)


def full_quota(cluster):
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "few"}, "spec": {"hard": {"pods": "1"}}}
    cluster.apply(NAMESPACE, [with_metadata(each, namespace="other") for each in (quota, builders.deployment("held", 2))])


def denying_policy(cluster):
    head = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": "deny"}}
    rule = {"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["replicasets"], "operations": ["CREATE"]}
    spec = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "!object.metadata.name.startsWith('held')"}]}
    cluster.apply({**head, "kind": "ValidatingAdmissionPolicy", "spec": spec})
    cluster.apply({**head, "kind": "ValidatingAdmissionPolicyBinding", "spec": {"policyName": "deny", "validationActions": ["Deny"]}})
    cluster.apply(builders.deployment("held", 1))


def kept_claim(cluster):
    cluster.apply(with_metadata(CLAIM, name="data-db-0", finalizers=HOLD))
    cluster.delete("PersistentVolumeClaim", "data-db-0")
    cluster.apply(workload("StatefulSet", "db", volumeClaimTemplates=CLAIMS))


def taken_name(cluster):
    cluster.apply(builders.pod("db-0"), workload("StatefulSet", "db"))


def gated_pod(cluster):
    cluster.apply(builders.deployment("held", 1, pod={"schedulingGates": [{"name": "example.com/queue"}]}))


def unschedulable_pod(cluster):
    cluster.apply(builders.deployment("held", 1, cpu="1000"))


def deleted_namespace_with_a_job(cluster, **spec):
    work = job("work", completions=3, parallelism=2, completionMode="Indexed", **spec)
    work["spec"]["template"]["metadata"]["annotations"] = {"kubesim.dev/run-for": "10m"}
    cluster.apply(NAMESPACE, [with_metadata(each, namespace="other") for each in (work, builders.deployment("held", 1))])
    cluster.run_for("20s").delete("Namespace", "other")


def pod_kept_for_its_index(cluster):
    deleted_namespace_with_a_job(cluster, backoffLimitPerIndex=1)
    assert cluster.run_for("5m").list("Pod", "other")


OBSTACLES = [
    harmless_webhook, refused_volume, full_quota, denying_policy, kept_claim, taken_name, gated_pod, unschedulable_pod,
    pod_kept_for_its_index,
]  # fmt: skip


def run_beside(obstacle, control_planes=1, **pod):
    machine = CheckedMachine()
    machine.cluster_options = {"nodes": 1, "control_planes": control_planes}
    obstacle(machine.cluster)
    machine.cluster.apply(builders.deployment("web", 1, pod=pod))
    machine.teardown()


@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_an_obstacle_passes(obstacle):
    run_beside(obstacle)


@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_an_obstacle_exempts_no_other_retry(obstacle):
    with pytest.raises(NotConverged) as caught:
        run_beside(obstacle, serviceAccountName="absent")
    [note] = caught.value.__notes__
    assert note.startswith("replicaset-controller retries default/web-")


@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_an_obstacle_exempts_no_other_unavailable_workload(obstacle):
    container = {"name": "main", "image": "nginx", "envFrom": [{"secretRef": {"name": "absent"}}]}
    with pytest.raises(AssertionError, match="Deployment default/web wants 1 Pods") as caught:
        run_beside(obstacle, containers=[container])
    assert "/held" not in str(caught.value)


def test_a_full_quota_does_not_hide_a_controller_whose_requests_are_invalid(monkeypatch):
    def prepare(cluster):
        full_quota(cluster)
        cluster.apply(driver(capacity="1Gi"))

    plant(monkeypatch, "csi_capacity:_desired_capacities", "csisc-", "csisc/")
    with pytest.raises(NotConverged, match="csi-storage-capacity retries own.example.com"):
        run_beside(prepare)


def test_the_provisioner_backs_off_from_a_refused_volume():
    cluster = Cluster(nodes=1)
    refused_volume(cluster)
    assert cluster.run_for("10m").parts.controllers.worker("csi-provisioner").reconcile_count < 30


def test_errors_that_arrive_over_the_network_are_traced_too():
    run_beside(full_quota, control_planes=3)


def test_a_finalizer_of_any_kind_may_keep_its_namespace():
    def kept_namespace(cluster):
        metadata = {"name": "kept", "namespace": "other", "finalizers": HOLD}
        cluster.apply(NAMESPACE, {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata})
        cluster.delete("Namespace", "other")

    run_beside(kept_namespace)


def test_a_namespace_may_wait_for_another_controller_that_is_refused():
    def kept_job_pod(cluster):
        add_webhook(cluster, "pods", "UPDATE", {"allowed": False})
        cluster.apply(NAMESPACE, with_metadata(job("work"), namespace="other"))
        cluster.run_for("1m").delete("Namespace", "other")

    run_beside(kept_job_pod)


@pytest.mark.parametrize("spec", [{}, {"backoffLimitPerIndex": 0}], ids=["no limit for each index", "a failed index"])
def test_a_job_may_not_keep_a_pod_that_will_have_no_successor(monkeypatch, spec):
    plant(
        monkeypatch,
        "job.accounting:Accounting.may_remove_finalizer",
        'if self.job["metadata"]',
        'return False\n    if self.job["metadata"]',
    )
    with pytest.raises(NotConverged, match="namespace-controller retries other"):
        run_beside(partial(deleted_namespace_with_a_job, **spec))


def test_a_refused_binding_passes():
    run_beside(lambda cluster: add_webhook(cluster, "pods/binding", "CREATE", {"allowed": False}))
