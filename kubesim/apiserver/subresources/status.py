"""The status subresource: writes ``status`` and, as upstream does for most kinds, labels, annotations, finalizers and owners.

Everything else comes from the stored object (the kind's ``prepare_status``), so a status write can never change a spec.
Upstream: the status strategies under pkg/registry/*/*/strategy.go.
"""


from kubesim.api.kinds.certificatesigningrequest import with_times
from kubesim.api.kinds.parts.judgement import status_errors
from kubesim.apiserver.pipeline import Pipeline, is_from_client
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.verbs.update import refuse
from kubesim.types import Object


def _phase_time(api: Pipeline, volume: Object, old: Object) -> Object:
    """A PersistentVolume records when it entered its phase."""
    status, before = volume.get("status") or {}, old.get("status") or {}
    since = status.get("lastPhaseTransitionTime")
    if since is not None and (status.get("phase") == before.get("phase") or since != before.get("lastPhaseTransitionTime")):
        return volume
    return {**volume, "status": {**status, "lastPhaseTransitionTime": api.storage.now_text()}}


def _condition_times(api: Pipeline, request: Object, old: Object) -> Object:
    """A CertificateSigningRequest records when each condition changed."""
    return with_times(request, old, api.storage.now_text())


# The timestamps that the apiserver sets in a status.
STAMPS = {"persistentvolumes": _phase_time, "certificatesigningrequests.certificates.k8s.io": _condition_times}


def status_update(api: Pipeline, resource: Resource, request: Request, new: Object, old: Object) -> Object:
    """The stored object with the status (and the metadata) of the new one."""
    kind = resource.kind
    obj = kind.prepare_status(new, old)
    obj = STAMPS[resource.name](api, obj, old) if resource.name in STAMPS else obj
    if errors := status_errors(kind, obj, old, is_from_client(request, new, old)):
        refuse(resource, obj, errors)
    return obj
