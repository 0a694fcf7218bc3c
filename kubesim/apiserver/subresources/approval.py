"""The approval subresource of CertificateSigningRequests: writes the conditions Approved, Denied and Failed, and nothing else.

Upstream: pkg/registry/certificates/certificates/strategy.go (csrApprovalStrategy).
"""

from kubesim.apiserver.pipeline import Pipeline
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.verbs.update import raise_if_invalid
from kubesim.types import Object


def approval_update(api: Pipeline, resource: Resource, request: Request, new: Object, old: Object) -> Object:
    """The stored CertificateSigningRequest with the new conditions, whose timestamps are filled in."""
    from kubesim.api.kinds.certificatesigningrequest import approval_errors, prepare_approval, with_condition_timestamps

    obj = with_condition_timestamps(prepare_approval(new, old), old, api.storage.now_text())
    raise_if_invalid(resource, obj, approval_errors(obj, old))
    return obj
