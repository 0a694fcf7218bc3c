"""NamespaceLifecycle: denies creates in a missing or terminating namespace, and the deletion of system namespaces.

Upstream: apiserver/pkg/admission/plugin/namespace/lifecycle/admission.go.
"""

from kubesim.api.errors import not_found
from kubesim.apiserver.admission.contract import CREATE, DELETE, Attributes, ClusterReader, Plugin, refuse
from kubesim.types import Object

SYSTEM_NAMESPACES = ("default", "kube-system", "kube-public")


def is_terminating(namespace: Object) -> bool:
    """Whether a Namespace is in the phase Terminating."""
    return (namespace.get("status") or {}).get("phase") == "Terminating"


def mutate(attributes: Attributes, cluster: ClusterReader) -> Object:
    """Deny a create unless its namespace exists and is not terminating. The object is not changed."""
    obj: Object = attributes.obj
    name = attributes.namespace
    if not name or not attributes.resource.namespaced:
        return obj
    namespace = cluster.peek("namespaces", "", name)
    if namespace is None:
        raise not_found("namespaces", name)
    if is_terminating(namespace):
        error = refuse(attributes, f"unable to create new content in namespace {name} because it is being terminated")
        cause = {"reason": "NamespaceTerminating", "message": f"namespace {name} is being terminated", "field": "metadata.namespace"}
        error.details["causes"] = [cause]
        raise error
    return obj


def validate(attributes: Attributes, cluster: ClusterReader) -> None:
    """Deny the deletion of a system namespace."""
    if attributes.operation == DELETE and attributes.resource.name == "namespaces" and attributes.name in SYSTEM_NAMESPACES:
        raise refuse(attributes, "this namespace may not be deleted")


# The ``cache_by_*`` flags let the apiserver reuse a result for the same spec and namespace. ``validates`` limits when ``validate`` runs.
PLUGIN = Plugin(
    "NamespaceLifecycle", (CREATE, DELETE), mutate=mutate, validate=validate, cache_by_spec=True, cache_by_namespace=True,
    validates=((DELETE, "namespaces"),),
)  # fmt: skip
