"""The finalize subresource of a Namespace, through which ``spec.finalizers`` is replaced.

A terminating Namespace is deleted once its last finalizer has been removed.

Upstream: pkg/registry/core/namespace/{strategy.go,storage/storage.go}.
"""

from kubesim.api.kinds.namespace import finalizer_errors
from kubesim.apiserver.pipeline import Pipeline
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.verbs.update import raise_if_invalid
from kubesim.types import Object


def finalize_update(api: Pipeline, resource: Resource, request: Request, new: Object, old: Object) -> Object:
    """Return the stored Namespace ``old`` with the ``spec.finalizers`` of ``new``. Raises ApiError 422 if the result is invalid."""
    finalizers = (new.get("spec") or {}).get("finalizers") or []
    spec = {**(old.get("spec") or {}), "finalizers": finalizers}
    if not finalizers:
        del spec["finalizers"]
    metadata = {**old["metadata"], "resourceVersion": ""}  # the write assigns the new resourceVersion
    obj = {**old, "metadata": metadata, "spec": spec}
    error_path = "spec.finalizers[{}]"  # "{}" is replaced by the index of the invalid finalizer
    raise_if_invalid(resource, obj, [*resource.kind.validate(obj), *finalizer_errors(obj, error_path)])
    return obj
