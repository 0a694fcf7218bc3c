"""The finalize subresource of a Namespace, which replaces ``spec.finalizers``. A terminating Namespace is removed with the last one.

Upstream: pkg/registry/core/namespace/{strategy.go,storage/storage.go}.
"""


from kubesim.api.kinds.namespace import finalizer_errors
from kubesim.apiserver.pipeline import Pipeline
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.verbs.update import raise_if_invalid
from kubesim.types import Object


def finalize_update(api: Pipeline, resource: Resource, request: Request, new: Object, old: Object) -> Object:
    """The stored Namespace with the ``spec.finalizers`` of the new one."""
    finalizers = (new.get("spec") or {}).get("finalizers") or []
    spec = {**(old.get("spec") or {}), "finalizers": finalizers}
    if not finalizers:
        del spec["finalizers"]
    metadata = {**old["metadata"], "resourceVersion": ""}
    obj = {**old, "metadata": metadata, "spec": spec}
    raise_if_invalid(resource, obj, [*resource.kind.validate(obj), *finalizer_errors(obj, "spec.finalizers[{}]")])
    return obj
