"""The status subresource: writes ``status`` and, as upstream does for most kinds, labels, annotations, finalizers and owners.

Everything else comes from the stored object (the kind's ``prepare_status``), so a status write can never change a spec.
Upstream: the status strategies under pkg/registry/*/*/strategy.go.
"""

from kubesim.api.kinds.parts.validation import status_errors
from kubesim.apiserver.pipeline import Pipeline, is_from_client
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.verbs.update import raise_if_invalid
from kubesim.types import Object


def _with_phase_time(api: Pipeline, volume: Object, old: Object) -> Object:
    """Set a PersistentVolume's ``lastPhaseTransitionTime`` if it is missing, or if the phase has changed and the time has not."""
    status, before = volume.get("status") or {}, old.get("status") or {}
    since = status.get("lastPhaseTransitionTime")
    if since is not None and (status.get("phase") == before.get("phase") or since != before.get("lastPhaseTransitionTime")):
        return volume
    return {**volume, "status": {**status, "lastPhaseTransitionTime": api.storage.now_text()}}


def _with_condition_times(api: Pipeline, request: Object, old: Object) -> Object:
    """Fill in the timestamps of a CertificateSigningRequest's conditions."""
    from kubesim.api.kinds.certificatesigningrequest import with_condition_timestamps

    return with_condition_timestamps(request, old, api.storage.now_text())


# The timestamps that the apiserver sets in a status.
TIMESTAMP_SETTERS = {"persistentvolumes": _with_phase_time, "certificatesigningrequests.certificates.k8s.io": _with_condition_times}


def status_update(api: Pipeline, resource: Resource, request: Request, new: Object, old: Object) -> Object:
    """Return the stored object ``old`` with the status and metadata of ``new``. Raises ApiError if the result is invalid."""
    kind = resource.kind
    obj = kind.prepare_status(new, old)
    if resource.name in TIMESTAMP_SETTERS:
        obj = TIMESTAMP_SETTERS[resource.name](api, obj, old)
    if errors := status_errors(kind, obj, old, is_from_client(request, new, old)):
        raise_if_invalid(resource, obj, errors)
    return obj
