"""A user gets a certificate as kubectl's manual says it: request, approval, and it opens the server."""

import base64
import json
import ssl
import urllib.request
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from kubesim.apiserver.requests import Request
from kubesim.kernel.time import DAY, EPOCH_NS
from kubesim.server.apiserver.auth import signing
from kubesim.server.apiserver.auth.certificates import make_authority
from kubesim.server.apiserver.auth.rbac import AlwaysAllow

if TYPE_CHECKING:
    from kubesim.server.embedded import Embedded

REQUESTS = "certificatesigningrequests.certificates.k8s.io"


def make_request(common_name: str, organization: str) -> tuple[str, bytes]:
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name), x509.NameAttribute(NameOID.ORGANIZATION_NAME, organization)])
    signed = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return base64.b64encode(signed.public_bytes(serialization.Encoding.PEM)).decode(), pem


def submit(kubesim: "Embedded", name: str, request: str, signer: str, usages: list[str]) -> None:
    spec = {"request": request, "signerName": signer, "usages": usages}
    kubesim.cluster.apply(
        {"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": name}, "spec": spec}
    )


def test_a_user_gets_a_certificate(kubesim: "Embedded", tmp_path: Path) -> None:
    request, key = make_request("jane", "developers")
    submit(kubesim, "jane", request, "kubernetes.io/kube-apiserver-client", ["client auth"])
    kubesim.cluster.advance("1m")
    pending = kubesim.cluster.get("CertificateSigningRequest", "jane")
    assert not pending.get("status", {}).get("certificate"), "nobody has approved it"
    condition = {"type": "Approved", "status": "True", "reason": "KubectlApprove", "message": "approved by the test"}
    approval = Request("update", REQUESTS, "", "jane", {**pending, "status": {"conditions": [condition]}}, "approval", user="kubectl")
    kubesim.call(kubesim.cluster.apiserver.call, approval)
    kubesim.cluster.advance("1s")
    certificate = base64.b64decode(kubesim.cluster.get("CertificateSigningRequest", "jane")["status"]["certificate"])
    (tmp_path / "jane.pem").write_bytes(certificate + key)

    (served,) = yaml.safe_load(kubesim.kubeconfig.read_text())["clusters"]
    context = ssl.create_default_context(cadata=base64.b64decode(served["cluster"]["certificate-authority-data"]).decode())
    context.load_cert_chain(tmp_path / "jane.pem")
    review = json.dumps({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}).encode()
    url = f"{kubesim.url}/apis/authentication.k8s.io/v1/selfsubjectreviews"
    call = urllib.request.Request(url, review, {"Content-Type": "application/json"})
    with urllib.request.urlopen(call, context=context, timeout=30) as answer:
        user: dict[str, Any] = json.load(answer)["status"]["userInfo"]
    assert (user["username"], "developers" in user["groups"]) == ("jane", True)


@pytest.mark.parametrize(("real_days", "valid_days"), [(-500, 365), (10, 365), (366, 730), (600, 730), (800, 1095)])
def test_the_real_clock_extends_a_default_lifetime_only_by_whole_years(
    real_days: int, valid_days: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = signing.CertificateAuthority(make_authority(is_always_valid=True), AlwaysAllow())
    request, _ = make_request("jane", "developers")
    monkeypatch.setattr(signing, "time", SimpleNamespace(time_ns=lambda: EPOCH_NS + real_days * DAY))
    certificate = authority.sign(request, ["client auth"], 365 * DAY, EPOCH_NS)
    assert authority.expires_ns(certificate) == EPOCH_NS - signing.BACKDATE_NS + valid_days * DAY
