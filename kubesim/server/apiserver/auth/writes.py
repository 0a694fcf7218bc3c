"""Check the permissions that some writes need in addition to their own verb.

These are ``create`` for an update that creates its object, the permissions that a role or binding would grant, and ``approve`` or ``sign``
for the signer of a CertificateSigningRequest (CSR).

Upstream: endpoints/handlers/update.go (withAuthorization), plugin/pkg/admission/certificates, pkg/registry/rbac.
"""

from base64 import b64decode
from collections.abc import Callable, Collection

from cryptography import x509

from kubesim.api.errors import forbidden
from kubesim.api.kinds.parts.copy_on_write import get_in
from kubesim.server.apiserver.auth import escalation
from kubesim.server.apiserver.auth.rbac import RESOURCES, AlwaysAllow, Attributes, Rbac, forbidden_message
from kubesim.server.apiserver.auth.users import MASTERS
from kubesim.server.apiserver.call import Call
from kubesim.types import Object

CERTIFICATES_GROUP = "certificates.k8s.io"
CSR_RESOURCE = f"certificatesigningrequests.{CERTIFICATES_GROUP}"
CLIENT_SIGNER = "kubernetes.io/kube-apiserver-client"
SIGNER_CHECKS = {"approval": ("CertificateApproval", "approve"), "status": ("CertificateSigning", "sign")}  # subresource -> plugin, verb


class WriteAuthorizer:
    """Checks writes before they are executed. Every method raises ApiError 403."""

    def __init__(self, authorizer: Rbac | AlwaysAllow) -> None:
        self.disabled_plugins: Collection[str] = ()  # upstream implements the CSR checks as admission plugins, which can be disabled
        self._authorizer = authorizer

    def check_create(self, call: Call, resource: str) -> None:
        """Require the verb ``create``, for an update or a server-side apply that creates the object."""
        target = call.target
        attributes = Attributes("create", group=target.group, resource=target.resource, namespace=target.namespace, name=target.name)
        decision = self._authorizer.decide(call.user, attributes)
        if not decision.allowed:
            raise forbidden(resource, target.name, forbidden_message(call.user, attributes, decision.reason))

    def check_content(self, call: Call, resource: str, new: Callable[[], Object], old: Object | None) -> None:
        """Check a write to a role, a binding or a CSR. Other resources pass.

        ``old`` is the stored object. ``new`` returns the object after the write; it can be costly, so it is called only when needed.
        """
        if resource == CSR_RESOURCE and call.method == "POST" and "CertificateSubjectRestriction" not in self.disabled_plugins:
            _check_subject(new())
        if MASTERS in call.user.groups or not isinstance(self._authorizer, Rbac):
            return
        if resource in RESOURCES:  # roles and bindings
            escalation.check(self._authorizer, call, resource, new(), old)
        elif resource == CSR_RESOURCE and old is not None and call.target.subresource in SIGNER_CHECKS:
            plugin, verb = SIGNER_CHECKS[call.target.subresource]
            if plugin in self.disabled_plugins:
                return
            if verb == "approve" or (new().get("status") or {}) != (old.get("status") or {}):
                self._check_signer(call, verb, old["spec"]["signerName"])

    def _check_signer(self, call: Call, verb: str, signer: str) -> None:
        names = (signer, f"{signer.partition('/')[0]}/*")
        requests = (Attributes(verb, group=CERTIFICATES_GROUP, resource="signers", name=name) for name in names)
        if not any(self._authorizer.decide(call.user, attributes).allowed for attributes in requests):
            raise forbidden(CSR_RESOURCE, call.target.name, f'user not permitted to {verb} requests with signerName "{signer}"')


def _check_subject(request: Object) -> None:
    """Raise 403 if a CSR requests an API client certificate for the group system:masters."""
    if get_in(request, "spec", "signerName") != CLIENT_SIGNER:
        return
    try:
        subject = x509.load_pem_x509_csr(b64decode(request["spec"].get("request", ""))).subject
    except ValueError:
        return  # validation reports it
    if any(each.value == MASTERS for each in subject.get_attributes_for_oid(x509.NameOID.ORGANIZATION_NAME)):
        why = f"use of {CLIENT_SIGNER} signer with {MASTERS} group is not allowed"
        raise forbidden(CSR_RESOURCE, get_in(request, "metadata", "name") or "", why)
