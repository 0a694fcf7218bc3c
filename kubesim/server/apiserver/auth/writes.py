"""Permissions that a write needs beyond the verb of its request.

Upstream: endpoints/handlers/update.go (withAuthorization), plugin/pkg/admission/certificates, pkg/registry/rbac.
"""

from base64 import b64decode
from collections.abc import Callable, Collection

from cryptography import x509

from kubesim.api.errors import forbidden
from kubesim.api.kinds.parts.shape import get_in
from kubesim.server.apiserver.auth import escalation
from kubesim.server.apiserver.auth.rbac import RESOURCES, AlwaysAllow, Attributes, Rbac, forbidden_message
from kubesim.server.apiserver.auth.users import MASTERS
from kubesim.server.apiserver.call import Call
from kubesim.types import Object

CERTIFICATES = "certificates.k8s.io"
REQUESTS = f"certificatesigningrequests.{CERTIFICATES}"
CLIENT_SIGNER = "kubernetes.io/kube-apiserver-client"
SIGNER_CHECKS = {"approval": ("CertificateApproval", "approve"), "status": ("CertificateSigning", "sign")}  # subresource -> plugin, verb


class WriteAuthorizer:
    """Checks writes before they are executed. Every method raises ApiError 403."""

    def __init__(self, authorizer: Rbac | AlwaysAllow) -> None:
        self.disabled_plugins: Collection[str] = ()
        self._authorizer = authorizer

    def check_create(self, call: Call, resource: str) -> None:
        """An update or a server-side apply that creates the object needs the verb ``create`` too."""
        target = call.target
        asked = Attributes("create", True, target.group, target.resource, "", target.namespace, target.name)
        decision = self._authorizer.decide(call.user, asked)
        if not decision.allowed:
            raise forbidden(resource, target.name, forbidden_message(call.user, asked, decision.reason))

    def check_content(self, call: Call, resource: str, new: Callable[[], Object], old: Object | None) -> None:
        """Check what depends on the written object; ``new`` is called only if that is needed."""
        if resource == REQUESTS and call.method == "POST" and "CertificateSubjectRestriction" not in self.disabled_plugins:
            _check_subject(new())
        if MASTERS in call.user.groups or not isinstance(self._authorizer, Rbac):
            return
        if resource in RESOURCES:
            escalation.check(self._authorizer, call, resource, new(), old)
        elif resource == REQUESTS and old is not None and call.target.subresource in SIGNER_CHECKS:
            plugin, verb = SIGNER_CHECKS[call.target.subresource]
            if plugin not in self.disabled_plugins and (verb == "approve" or (new().get("status") or {}) != (old.get("status") or {})):
                self._check_signer(call, verb, old["spec"]["signerName"])

    def _check_signer(self, call: Call, verb: str, signer: str) -> None:
        names = (signer, f"{signer.partition('/')[0]}/*")
        if not any(self._authorizer.decide(call.user, Attributes(verb, True, CERTIFICATES, "signers", name=n)).allowed for n in names):
            raise forbidden(REQUESTS, call.target.name, f'user not permitted to {verb} requests with signerName "{signer}"')


def _check_subject(request: Object) -> None:
    if get_in(request, "spec", "signerName") != CLIENT_SIGNER:
        return
    try:
        subject = x509.load_pem_x509_csr(b64decode(request["spec"].get("request", ""))).subject
    except ValueError:
        return  # validation reports it
    if any(each.value == MASTERS for each in subject.get_attributes_for_oid(x509.NameOID.ORGANIZATION_NAME)):
        why = f"use of {CLIENT_SIGNER} signer with {MASTERS} group is not allowed"
        raise forbidden(REQUESTS, get_in(request, "metadata", "name") or "", why)
