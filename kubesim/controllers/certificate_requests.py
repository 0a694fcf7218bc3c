"""What the three controllers of CertificateSigningRequests share: whom they ask, and what a kubelet's request has to look like.

X.509 is not read here: an ``Authority`` does that, which whoever has one gives to the controllers (``give_authority``). Without it they do
nothing.

Upstream: pkg/apis/certificates/helpers.go, pkg/controller/certificates/certificate_controller_utils.go.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from kubesim.controllers.contract import ControllerBase, Mapper, own_key
from kubesim.types import Object

REQUESTS = "certificatesigningrequests.certificates.k8s.io"
KUBELET_CLIENT, KUBELET_SERVING = "kubernetes.io/kube-apiserver-client-kubelet", "kubernetes.io/kubelet-serving"
CLIENT, LEGACY = "kubernetes.io/kube-apiserver-client", "kubernetes.io/legacy-unknown"
SIGNERS = (KUBELET_CLIENT, KUBELET_SERVING, CLIENT, LEGACY)


class Requested(NamedTuple):
    """What a request for a certificate says of its subject."""

    common_name: str
    organizations: Sequence[str]
    dns_names: Sequence[str] = ()
    addresses: Sequence[str] = ()
    emails: Sequence[str] = ()
    uris: Sequence[str] = ()


class Authority(Protocol):
    """Who can read requests, sign certificates and say what a user may do."""

    def read(self, request: str) -> Requested:
        """The subject of a request in base64. Raises ValueError for one that is none."""

    def sign(self, request: str, usages: Sequence[str], duration_ns: int, now_ns: int) -> str:
        """A certificate in base64."""

    def expires_ns(self, certificate: str) -> int:
        """When a certificate ends."""

    def allows(self, spec: Object, subresource: str) -> bool:
        """Whether the author of a request may create this subresource of requests."""


class CertificateController(ControllerBase):
    """Reconciles CertificateSigningRequests by name."""

    is_for_clients = True
    resource = REQUESTS
    watches: Mapping[str, Mapper] = {REQUESTS: own_key}
    authority: Authority | None = None


def give_authority(controllers: Iterable[Any], authority: Authority) -> None:
    """Let the controllers of certificates among these do their work."""
    for controller in controllers:
        if isinstance(controller, CertificateController):
            controller.authority = authority


def has_condition(request: Object, type_: str) -> bool:
    """Whether a request is Approved, Denied or Failed."""
    conditions = (request.get("status") or {}).get("conditions") or ()
    return any(each["type"] == type_ and each.get("status", "True") != "False" for each in conditions)


def kubelet_problem(requested: Requested, usages: Collection[str], purpose: str) -> str:
    """Why a request is none of a kubelet's, for ``client auth`` or ``server auth``; empty if it is one."""
    is_client = purpose == "client auth"
    if list(requested.organizations) != ["system:nodes"]:
        return "subject organization is not system:nodes"
    if not is_client and not (requested.dns_names or requested.addresses):
        return "DNS or IP subjectAltName is required"
    names = [("Email", requested.emails), ("URI", requested.uris)]
    if is_client:
        names = [("DNS", requested.dns_names), ("Email", requested.emails), ("IP", requested.addresses), ("URI", requested.uris)]
    for kind, found in names:
        if found:
            return f"{kind} subjectAltNames are not allowed"
    if not requested.common_name.startswith("system:node:"):
        return "subject common name does not begin with system:node:"
    if {*usages} - {"key encipherment"} != {"digital signature", purpose}:
        return f"usages did not match {' '.join(sorted(('digital signature', 'key encipherment', purpose))).join('[]')}"
    return ""
