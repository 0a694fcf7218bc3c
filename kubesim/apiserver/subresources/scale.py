"""The scale subresource: replicas of a Deployment, ReplicaSet, StatefulSet or ReplicationController as an autoscaling/v1 Scale.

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
from kubesim.apiserver.verbs.update import MODIFIED, check_request, other_uid, transform, whole_update
from kubesim.types import Object

API_VERSION = "autoscaling/v1"


def get_scale(api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Object]:
    """Read the Scale of an object. Raises ApiError 404."""
    return scale_of((yield from get(api, resource, request)), resource.kind.scale)


def update_scale(api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Object]:
    """Set the replicas to those of the Scale sent. Raises ApiError 400, 404, 409 or 422."""
    given = request.obj
    type_ = (given.get("apiVersion") or API_VERSION, given.get("kind") or "Scale")
    if type_ != (API_VERSION, "Scale"):
        version = type_[0].rpartition("/")[2]
        head = f'{type_[1]} in version "{version}" cannot be handled as a Scale: '
        raise bad_request(f"{head}converting ({version}.{type_[1]}) to (autoscaling.Scale): unknown conversion")
    check_request(resource, request, given)
    return (yield from _scale(api, resource, request, lambda _: request.obj))


def patch_scale(api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Object]:
    """Patch the Scale. Raises ApiError 400, 404, 409 or 422."""
    return (yield from _scale(api, resource, request, patch_of(api, resource, request)))


def patch_of(api: Pipeline, resource: Resource, request: Request) -> Callable[[Object], Object]:
    """The function that applies the request's patch to a Scale."""
    if request.options.get("patchType") == "apply":
        return lambda scale: api.fields.apply(SCALE, request, scale)
    return lambda scale: patched(SCALE, request, scale)


def _scale(
    api: Pipeline, resource: Resource, request: Request, change: Callable[[Object], Object]
) -> Generator[Any, Any, Object]:
    def changed(old: Object) -> Object:
        scale, managers = api.fields.scaled(request, old, _scale_to_change(old, resource.kind.scale), change)
        _check(resource, request, scale, old)
        metadata = {**old["metadata"], "resourceVersion": scale["metadata"].get("resourceVersion", "")}
        if managers:
            metadata["managedFields"] = managers
        return scaled({**old, "metadata": metadata}, scale)

    def scaled(obj: Object, scale: Object) -> Object:
        replicas = _replicas(request, scale)
        if resource.kind.scale is not None:
            return paths.put(obj, resource.kind.scale["specReplicasPath"], replicas)
        return {**obj, "spec": {**obj["spec"], "replicas": replicas}}

    def shown(obj: Object) -> Object:
        return scale_of(obj, resource.kind.scale)

    strategy = Strategy(whole_update, is_whole=True, view=View(shown, scaled))
    return shown((yield from transform(api, resource, request, changed, strategy, is_patch=True)))


def _check(resource: Resource, request: Request, scale: Object, old: Object) -> None:
    metadata = scale["metadata"]
    uid, version = metadata.get("uid"), metadata.get("resourceVersion")
    if uid and uid != old["metadata"]["uid"]:
        why = other_uid(resource.key(request.namespace, request.name), uid, old["metadata"]["uid"])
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
    """The Scale of an object; replicas 0 are left out, as upstream's JSON does. ``custom``: the paths of a custom resource.

    Raises ApiError 500 for a custom resource without the field of its replicas.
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


def _custom_scale(obj: Object, custom: Mapping[str, str]) -> Object:
    spec_path, status_path, selector_path = (custom.get(f"{name}Path", "") for name in ("specReplicas", "statusReplicas", "labelSelector"))
    replicas, reported = paths.find(obj, spec_path), paths.find(obj, status_path)
    if not replicas:
        why = f'the spec replicas field "{spec_path}" does not exist'
        raise ApiError(500, "InternalError", f"Internal error occurred: {why}", {"causes": [{"message": why}]})
    status = {"replicas": reported[0] if reported else 0}
    scale = scale_of({"metadata": obj["metadata"], "spec": {"replicas": replicas[0]}, "status": status})
    selector = paths.find(obj, selector_path) if selector_path else ()
    if selector and selector[0]:
        scale["status"]["selector"] = selector[0]
    return scale


def _scale_to_change(obj: Object, custom: Mapping[str, str] | None) -> Object:
    """The Scale that a write starts from. A custom resource without a replicas field counts as having 0."""
    if custom is not None and not paths.find(obj, custom["specReplicasPath"]):
        obj = paths.put(obj, custom["specReplicasPath"], 0)
    return scale_of(obj, custom)


def _selector_text(selector: Mapping[str, Any] | None) -> str:
    if not selector:
        return ""
    is_object = "matchLabels" in selector or "matchExpressions" in selector
    return str(selectors.from_object(selector) if is_object else selectors.from_labels(selector))
