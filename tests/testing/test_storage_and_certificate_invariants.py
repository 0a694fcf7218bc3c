"""The invariants of the controllers whose objects no strategy draws: the correct controller passes, and a planted bug fails."""

from base64 import b64encode

import pytest

from kubesim.apiserver.requests import update, update_status
from kubesim.controllers.common.certificate_requests import CLIENT, KUBELET_CLIENT, REQUESTS, set_authority
from kubesim.controllers.manager.contract import Result
from kubesim.controllers.persistentvolume_expander import PersistentVolumeExpander
from kubesim.testing import builders
from tests.cluster.test_storage import SNAPSHOT_CLASS, claim, driver, snapshot, user
from tests.controllers.test_certificates import FOR_CLIENTS, FOR_SERVERS, FakeAuthority
from tests.property.controllers.test_planted_bugs import plant
from tests.property.controllers.write_checks import CheckedMachine

ZONE = "topology.kubernetes.io/zone"
CERTIFICATE_CONTROLLERS = ",".join(f"certificatesigningrequest-{each}-controller" for each in ("approving", "signing", "cleaner"))


def pem(type_):
    return b64encode(f"-----BEGIN {type_}-----\nAAAA\n-----END {type_}-----\n".encode()).decode()


class Authority(FakeAuthority):
    def sign(self, *arguments):
        return pem("CERTIFICATE")

    def expires_ns(self, certificate):
        return 2**62


def check(machine):
    machine.heal()
    machine.check_converged()


def request_certificates(has_authority=True):
    machine = CheckedMachine()
    machine.cluster_options = {"nodes": 1, "controllers": f"*,{CERTIFICATE_CONTROLLERS}"}
    cluster = machine.cluster
    if has_authority:
        set_authority([each.controller for each in cluster.parts.controllers.workers], Authority(may=["nodeclient"]))
    for name, signer, usages in (("node", KUBELET_CLIENT, FOR_CLIENTS), ("pending", CLIENT, FOR_CLIENTS), ("wrong", CLIENT, FOR_SERVERS)):
        spec = {"request": pem("CERTIFICATE REQUEST"), "signerName": signer, "usages": usages}
        cluster.apply(
            {"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": name}, "spec": spec}
        )
    approved = {**cluster.get(REQUESTS, "wrong"), "status": {"conditions": [{"type": "Approved", "status": "True"}]}}
    cluster.apiserver.call(update(REQUESTS, approved, "approval"))
    counts = []
    for pause in ("1m", "2h", "23h"):
        machine.pass_time(pause)
        check(machine)
        counts.append(len(cluster.list(REQUESTS)))
    return counts


def use_storage():
    machine = CheckedMachine()
    machine.cluster_options = {"nodes": 2, "zones": 2}
    cluster = machine.cluster
    cluster.apply(driver(capacity="10Gi", topology_key=ZONE, volumes_per_node="4"), SNAPSHOT_CLASS, claim(), user(), snapshot())
    check(machine)
    cluster.patch("PersistentVolumeClaim", "data", {"spec": {"resources": {"requests": {"storage": "3Gi"}}}})
    cluster.delete("VolumeSnapshot", "snap")
    check(machine)
    return machine


@pytest.mark.parametrize(("has_authority", "counts"), [(True, [3, 1, 0]), (False, [3, 3, 0])])
def test_the_certificate_controllers_pass(has_authority, counts):
    assert request_certificates(has_authority) == counts


def test_the_storage_controllers_pass():
    assert use_storage().cluster.get("PersistentVolumeClaim", "data")["status"]["capacity"] == {"storage": "3Gi"}


# A phrase of the violation: a function under kubesim.controllers, some of its text, and what replaces that.
BUGS = {
    "approved automatically": ("certificate_approver:CertificateApprover.reconcile", "!= KUBELET_CLIENT", "is None"),
    "without an approval": ("certificate_signer:CertificateSigner.reconcile", 'not has_condition(request, "Approved")', "False"),
    "does not permit": ("certificate_signer:CertificateSigner.reconcile", "if problem:", "if False:"),
    "neither signed": ("certificate_signer:CertificateSigner.reconcile", "not in SIGNERS", "!= CLIENT"),
    "for over 1 h": ("certificate_cleaner:CertificateCleaner._expiry_ns", "DECIDED_TTL_NS", "PENDING_TTL_NS"),
    "pending for over": ("certificate_cleaner:CertificateCleaner._expiry_ns", "if not conditions", "if False"),
    "reports no error": ("volume_snapshot:_sync_snapshot_status", 'bool(content_status.get("readyToUse"))', "False"),
    "still protected": ("volume_snapshot:_finalize", "is_terminating(content)", "True"),
    "bytes free": ("csi_capacity:volume_to_driver", "tracks_capacity(driver)", "False"),
    "classes and segments": ("csi_capacity:_desired_capacities", ".of(driver)", ".of(driver)[:1]"),
    "not registered": ("csi_node_registrar:_drivers_to_register", "storage_driver(driver).affects_nodes", "False"),
    "another limit": ("csi_node_registrar:_registration", "is not None", "== 0"),
}


@pytest.mark.slow
@pytest.mark.parametrize("phrase", BUGS)
def test_a_planted_bug_fails(monkeypatch, phrase):
    place, right, wrong = BUGS[phrase]
    plant(monkeypatch, place, right, wrong)
    scenario = request_certificates if place.startswith("certificate") else use_storage
    with pytest.raises(AssertionError, match=phrase):
        scenario()


def test_an_expander_that_resizes_a_claim_fails(monkeypatch):
    def reconcile(self, key, view, now_ns):
        found = view.get(self.resource, key)
        return Result([update_status(self.resource, found, {**found["status"], "capacity": {"storage": "2Gi"}})])

    monkeypatch.setattr(PersistentVolumeExpander, "reconcile", reconcile)
    with pytest.raises(AssertionError, match="only its driver may resize"):
        use_storage()


def test_a_supplied_content_binds_only_its_own_snapshot_and_goes_with_it():
    machine = CheckedMachine()
    cluster = machine.cluster
    spec = {"deletionPolicy": "Delete", "driver": "own.example.com", "source": {"snapshotHandle": "1"}}
    spec["volumeSnapshotRef"] = {"name": "own", "namespace": "default"}
    cluster.apply({**snapshot(name="content"), "kind": "VolumeSnapshotContent", "spec": spec})
    for name in ("own", "other"):
        cluster.apply({**snapshot(name=name), "spec": {"source": {"volumeSnapshotContentName": "content"}}})
    check(machine)
    assert cluster.get("VolumeSnapshot", "own")["status"]["readyToUse"]
    assert "bound to a different snapshot" in cluster.get("VolumeSnapshot", "other")["status"]["error"]["message"]
    cluster.delete("VolumeSnapshot", "own")
    assert cluster.run_until_converged().list("VolumeSnapshotContent") == []


def test_a_deleted_capacity_is_published_again():
    machine = use_storage()
    first = machine.cluster.list("CSIStorageCapacity")[0]["metadata"]
    machine.cluster.delete("CSIStorageCapacity", first["name"], first["namespace"])
    check(machine)


def test_a_node_that_is_replaced_at_once_is_registered_again():
    machine = use_storage()
    machine.cluster.delete("Pod", "user")
    machine.cluster.run_until_converged().remove_node("node-2")
    machine.cluster.add_nodes([builders.node("node-2")])
    check(machine)


def test_a_driver_may_change_its_topology_key():
    machine = use_storage()
    machine.cluster.apply(driver(capacity="5Gi", topology_key="kubernetes.io/hostname", volumes_per_node="2"))
    check(machine)
