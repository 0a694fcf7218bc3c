"""The scale subresource: replicas of a Deployment, ReplicaSet, StatefulSet or ReplicationController as an autoscaling/v1 Scale.

Custom resources can have it too. For them, ``resource.kind.scale`` has the JSON paths that the CRD declares; for built-in kinds it is None.
Like all request handlers, the functions here are generators that yield their etcd and webhook calls to the apiserver.
``api`` has the apiserver's request-handling services, of which ``api.fields`` maintains ``managedFields``. ``SCALE`` describes the
Scale kind as a resource.

Upstream: pkg/registry/apps/*/storage and pkg/registry/core/replicationcontroller/storage.
"""

from collections.abc import Callable, Generator, Mapping
from typing import Any

from kubesim.api import field, selectors
from kubesim.api.crd import paths
from kubesim.api.errors import ApiError, bad_request, conflict, invalid
from kubesim.apiserver.managed_fields import SCALE
from kubesim.apiserver.pipeline import Pipeline, Strategy, View
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.verbs.patch import patched
from kubesim.apiserver.verbs.read import get
from kubesim.apiserver.verbs.update import MODIFIED, check_request, main_resource_update, transform, uid_mismatch_message
from kubesim.types import Object

API_VERSION = "autoscaling/v1"


def get_scale(api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Object]:
    """Read the Scale of an object. Raises ApiError 404."""
    return scale_of((yield from get(api, resource, request)), resource.kind.scale)


def update_scale(api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Object]:
    """Set the replicas to those of the Scale sent. Raises ApiError 400, 404, 409 or 422."""
    body = request.obj
    api_version, kind = body.get("apiVersion") or API_VERSION, body.get("kind") or "Scale"
    if (api_version, kind) != (API_VERSION, "Scale"):
        version = api_version.rpartition("/")[2]
        head = f'{kind} in version "{version}" cannot be handled as a Scale: '
        raise bad_request(f"{head}converting ({version}.{kind}) to (autoscaling.Scale): unknown conversion")
    check_request(request, body)
    return (yield from _write_scale(api, resource, request, lambda _: request.obj))


def patch_scale(api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Object]:
    """Patch the Scale. Raises ApiError 400, 404, 409 or 422."""
    return (yield from _write_scale(api, resource, request, patch_of(api, resource, request)))


def patch_of(api: Pipeline, resource: Resource, request: Request) -> Callable[[Object], Object]:
    """The function that applies the request's patch to a Scale."""
    if request.options.get("patchType") == "apply":
        return lambda scale: api.fields.apply(SCALE, request, scale)
    return lambda scale: patched(SCALE, request, scale)


def _write_scale(api: Pipeline, resource: Resource, request: Request, change: Callable[[Object], Object]) -> Generator[Any, Any, Object]:
    """Apply ``change`` to the object's Scale, write the resulting replica count to the object, and return the new Scale."""

    def apply_change(old: Object) -> Object:
        # ``scale`` is the changed Scale, and ``managers`` the new ``managedFields`` of the object.
        scale, managers = api.fields.track_scale(request, old, _scale_to_change(old, resource.kind.scale), change)
        _check_preconditions(resource, request, scale, old)
        metadata = {**old["metadata"], "resourceVersion": scale["metadata"].get("resourceVersion", "")}
        if managers:
            metadata["managedFields"] = managers
        return with_replicas({**old, "metadata": metadata}, scale)

    def with_replicas(obj: Object, scale: Object) -> Object:
        replicas = _replicas(request, scale)
        if resource.kind.scale is not None:
            return paths.put(obj, resource.kind.scale["specReplicasPath"], replicas)
        return {**obj, "spec": {**obj["spec"], "replicas": replicas}}

    def to_scale(obj: Object) -> Object:
        return scale_of(obj, resource.kind.scale)

    # The write updates the object itself, but admission webhooks see its Scale. The ``View`` converts between the two.
    strategy = Strategy(main_resource_update, is_main_resource=True, view=View(to_scale, with_replicas))
    # Even an update of the Scale is a patch of the object: a conflict is retried unless the client sent a resourceVersion.
    stored = yield from transform(api, resource, request, apply_change, strategy, is_patch=True)
    return to_scale(stored)


def _check_preconditions(resource: Resource, request: Request, scale: Object, old: Object) -> None:
    """Raise 409 if the Scale names another uid or resourceVersion than the stored object has."""
    metadata = scale["metadata"]
    uid, version = metadata.get("uid"), metadata.get("resourceVersion")
    if uid and uid != old["metadata"]["uid"]:
        why = uid_mismatch_message(resource.key(request.namespace, request.name), uid, old["metadata"]["uid"])
        raise conflict(resource.name, request.name, why)
    if version and version != old["metadata"]["resourceVersion"]:
        raise conflict(resource.name, request.name, MODIFIED)


def _replicas(request: Request, scale: Object) -> int:
    """The replicas that a Scale asks for. Raises ApiError 422."""
    replicas: int = (scale.get("spec") or {}).get("replicas", 0)
    if replicas < 0:
        error = field.invalid("spec.replicas", replicas, "must be greater than or equal to 0")
        raise invalid("Scale", request.name, [error], "autoscaling")
    return replicas


def scale_of(obj: Object, custom: Mapping[str, str] | None = None) -> Object:
    """Return the Scale of an object. A replica count of 0 is left out of its spec, as in upstream's JSON.

    For a custom resource, ``custom`` holds the field paths from its CRD's scale subresource. Raises ApiError 500 if the object lacks the
    field at ``specReplicasPath``.
    """
    if custom is not None:
        return _custom_scale(obj, custom)
    metadata, spec, status = obj["metadata"], obj.get("spec") or {}, obj.get("status") or {}
    kept = ("name", "namespace", "uid", "resourceVersion", "creationTimestamp")
    scale: Object = {
        "kind": "Scale",
        "apiVersion": API_VERSION,
        "metadata": {key: metadata[key] for key in kept if key in metadata},
        "spec": {"replicas": spec["replicas"]} if spec.get("replicas") else {},
        "status": {"replicas": status.get("replicas", 0)},
    }
    selector = _selector_text(spec.get("selector"))
    if selector:
        scale["status"]["selector"] = selector
    return scale


def _custom_scale(obj: Object, crd_paths: Mapping[str, str]) -> Object:
    spec_path = crd_paths.get("specReplicasPath", "")
    status_path = crd_paths.get("statusReplicasPath", "")
    selector_path = crd_paths.get("labelSelectorPath", "")
    replicas, reported = paths.find(obj, spec_path), paths.find(obj, status_path)  # each is a list of the matching values
    if not replicas:
        why = f'the spec replicas field "{spec_path}" does not exist'
        raise ApiError(500, "InternalError", f"Internal error occurred: {why}", {"causes": [{"message": why}]})
    status = {"replicas": reported[0] if reported else 0}
    scale = scale_of({"metadata": obj["metadata"], "spec": {"replicas": replicas[0]}, "status": status})
    selector = paths.find(obj, selector_path) if selector_path else ()
    if selector and selector[0]:
        scale["status"]["selector"] = selector[0]
    return scale


def _scale_to_change(obj: Object, crd_paths: Mapping[str, str] | None) -> Object:
    """The Scale that a write starts from. A custom resource without a replicas field counts as having 0."""
    if crd_paths is not None and not paths.find(obj, crd_paths["specReplicasPath"]):
        obj = paths.put(obj, crd_paths["specReplicasPath"], 0)
    return scale_of(obj, crd_paths)


def _selector_text(selector: Mapping[str, Any] | None) -> str:
    if not selector:
        return ""
    is_object = "matchLabels" in selector or "matchExpressions" in selector
    return str(selectors.from_object(selector) if is_object else selectors.from_labels(selector))
