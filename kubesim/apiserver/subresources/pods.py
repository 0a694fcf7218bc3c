"""The subresources of Pods that change a part of their spec: ephemeralcontainers and resize.

Each public function takes the Pod that the client sent (``new``) and the stored Pod (``old``). It returns the Pod to store, or raises an
ApiError if the change is invalid.

Upstream: pkg/registry/core/pod/strategy.go (podEphemeralContainersStrategy, podResizeStrategy) and ValidatePodEphemeralContainersUpdate,
ValidatePodResize.
"""

from kubesim.api import field, quantity
from kubesim.api.errors import FieldError
from kubesim.api.go.go_dump import EPHEMERAL_CONTAINER, diff
from kubesim.api.meta import without_field, without_keys
from kubesim.api.reading.documents import value_at
from kubesim.api.resources import qos_class, quantities_of
from kubesim.apiserver.admission.contract import UPDATE, Attributes
from kubesim.apiserver.pipeline import Pipeline
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.verbs.update import raise_if_invalid, with_next_generation
from kubesim.types import Object

_RESIZABLE = ("cpu", "memory")
_CONTAINER_LISTS = ("containers", "initContainers")
_KEPT_METADATA = ("labels", "annotations", "finalizers", "ownerReferences")
_MIRROR_ANNOTATION = "kubernetes.io/config.mirror"


def with_ephemeral_containers(api: Pipeline, resource: Resource, request: Request, new: Object, old: Object) -> Object:
    """The stored Pod with the ephemeral containers of ``new``. Existing ones may be neither changed nor removed."""
    containers, old_containers = new["spec"].get("ephemeralContainers") or [], old["spec"].get("ephemeralContainers") or []
    spec = without_keys(old["spec"], "ephemeralContainers")
    pod = _with_spec(new, old, {**spec, "ephemeralContainers": containers} if containers else spec)
    if containers != old_containers:
        pod = with_next_generation(pod, old)
    field_path = "spec.ephemeralContainers"
    errors: list[FieldError] = [error for error in resource.kind.validate(pod) if error.field.startswith(field_path)]
    if _MIRROR_ANNOTATION in (old["metadata"].get("annotations") or ()):
        raise_if_invalid(resource, pod, [field.forbidden("", "static pods do not support ephemeral containers")])
    by_name = {container.get("name"): container for container in containers}
    for container in old_containers:
        updated, name = by_name.get(container["name"]), field.quote(container["name"])
        if updated is None:
            errors.append(field.forbidden(field_path, f"existing ephemeral containers {name} may not be removed\n"))
        elif updated != container:
            change = diff(container, updated, EPHEMERAL_CONTAINER)
            errors.append(field.forbidden(field_path, f"existing ephemeral containers {name} may not be changed\n{change}"))
    raise_if_invalid(resource, pod, errors)
    return pod


def _with_spec(new: Object, old: Object, spec: Object) -> Object:
    """The stored Pod with another spec. These subresources ignore changes of labels and the like (ResetObjectMetaForStatus)."""
    kept = {name: old["metadata"][name] for name in _KEPT_METADATA if name in old["metadata"]}
    metadata = {name: value for name, value in new["metadata"].items() if name in kept or name not in _KEPT_METADATA}
    return {**old, "metadata": metadata | kept, "spec": spec}


def resize_update(api: Pipeline, resource: Resource, request: Request, new: Object, old: Object) -> Object:
    """The stored Pod with the resources of ``new``: those of its containers, and its Pod-level ones."""
    if _MIRROR_ANNOTATION in (old["metadata"].get("annotations") or ()):
        raise_if_invalid(resource, old, [field.forbidden("", "static pods cannot be resized")])
    if (old["spec"].get("os") or {}).get("name") == "windows":
        raise_if_invalid(resource, old, [field.forbidden("", "windows pods cannot be resized")])
    raise_if_invalid(resource, old, [error for name in _CONTAINER_LISTS for error in _order_errors(new["spec"], old["spec"], name)])
    spec = _resized_spec(old["spec"], new["spec"])
    if api.release.has("InPlacePodVerticalScalingMemoryBackedVolumes") and new["spec"].get("volumes") != spec.get("volumes"):
        raise_if_invalid(resource, old, _volume_errors(new["spec"].get("volumes") or [], spec.get("volumes") or []))
        spec["volumes"] = new["spec"].get("volumes") or []
    pod = _with_spec(new, old, spec)
    if spec != old["spec"]:
        pod = with_next_generation(pod, old)
    errors: list[FieldError] = []
    qos = qos_class(old["spec"])
    if qos_class(spec) != qos:
        errors.append(field.invalid("spec", qos, "Pod QOS Class may not change as a result of resizing"))
    if spec.get("resources") or old["spec"].get("resources"):
        if not api.release.allows("InPlacePodLevelResourcesVerticalScaling"):
            raise_if_invalid(resource, pod, [field.forbidden("", "pods with pod-level resources cannot be resized")])
        errors += _pod_level_errors(spec, old["spec"])
    errors += _container_errors(spec, old["spec"], api.release.allows("InPlacePodVerticalScalingInitContainers"))
    errors += [error for error in resource.kind.validate(pod) if ".resources" in error.field]
    raise_if_invalid(resource, pod, errors)
    api.admission.validate_subresource(Attributes(UPDATE, resource, request, request.name, pod, old))
    return pod


def _order_errors(spec: Object, old_spec: Object, list_name: str) -> list[FieldError]:
    """A resize must list the Pod's containers, in their order (validatePodResizeContainerOrdering)."""
    containers, old_containers = spec.get(list_name) or (), old_spec.get(list_name) or ()
    if len(containers) != len(old_containers):
        return [field.forbidden(f"spec.{list_name}", f"{list_name} may not be added or removed on resize")]
    return [
        field.forbidden(f"spec.{list_name}[{index}].name", f"{list_name} may not be renamed or reordered on resize")
        for index, (container, before) in enumerate(zip(containers, old_containers))
        if container.get("name") != before["name"]
    ]


def _volume_errors(volumes: list[Object], old_volumes: list[Object]) -> list[FieldError]:
    """A resize may change only the ``sizeLimit`` of an emptyDir in memory."""
    if len(volumes) != len(old_volumes):
        return [field.forbidden("spec.volumes", "volumes may not be added or removed on resize")]
    errors = []
    for index, (volume, before) in enumerate(zip(volumes, old_volumes)):
        path = f"spec.volumes[{index}]"
        limit, old_limit = (quantity.value(value_at(each, "emptyDir.sizeLimit") or "0") for each in (volume, before))
        if volume.get("name") != before["name"]:
            errors.append(field.forbidden(f"{path}.name", "volumes may not be renamed or reordered on resize"))
        elif without_field(volume, ("emptyDir", "sizeLimit")) != without_field(before, ("emptyDir", "sizeLimit")):
            errors.append(field.forbidden(path, "only sizeLimit of memory-backed emptyDir volumes is mutable on resize"))
        elif bool(limit) != bool(old_limit):
            errors.append(
                field.forbidden(f"{path}.emptyDir.sizeLimit", "adding or removing sizeLimit on an existing volume is not allowed")
            )
        elif limit != old_limit and volume["emptyDir"].get("medium") != "Memory":
            errors.append(field.forbidden(f"{path}.emptyDir.sizeLimit", "sizeLimit is only mutable for memory-backed emptyDir volumes"))
    return errors


def _resized_spec(old_spec: Object, requested: Object) -> Object:
    spec = without_keys(old_spec, "resources")
    if "resources" in requested:
        spec["resources"] = requested["resources"]
    for list_name in _CONTAINER_LISTS:
        if spec.get(list_name):
            spec[list_name] = list(map(_resized_container, spec[list_name], requested[list_name]))
    return spec


def _resized_container(container: Object, requested: Object) -> Object:
    updated = {**container, "resources": requested.get("resources") or {}}
    if "resizePolicy" in requested:
        updated["resizePolicy"] = requested["resizePolicy"]
    return updated


def _pod_level_errors(spec: Object, old_spec: Object) -> list[FieldError]:
    """As for a container, only cpu and memory can be resized, and nothing can be removed (validatePodLevelResourcesResize)."""
    if "resources" not in spec:
        return [field.forbidden("spec.resources", "pod-level resources cannot be removed")]
    errors = _removal_errors(spec, old_spec, "spec.resources", "pod-level resource")
    if _without_resizable(spec)["resources"] != _without_resizable(old_spec)["resources"]:
        errors.append(field.forbidden("spec", "only cpu and memory resources are mutable at pod-level"))
    return errors


def _container_errors(spec: Object, old_spec: Object, resizes_init_containers: bool) -> list[FieldError]:
    """Only cpu and memory can be resized, and nothing can be removed."""
    removals, changes = [], []
    for list_name in _CONTAINER_LISTS:
        for index, (container, before) in enumerate(zip(spec.get(list_name) or (), old_spec.get(list_name) or ())):
            path = f"spec.{list_name}[{index}]"
            removals += _removal_errors(container, before, f"{path}.resources")
            if list_name == "initContainers":
                changes += _init_container_errors(container, before, path, resizes_init_containers)
            elif _without_resizable(container) != _without_resizable(before):
                changes.append(field.forbidden("spec", "only cpu and memory resources are mutable"))
    return removals + changes


def _init_container_errors(container: Object, before: Object, path: str, resizes_init_containers: bool) -> list[FieldError]:
    """Without the feature gate, only a sidecar can be resized. With it, so can an init container that needs no restart for that."""
    if container == before:
        return []
    is_sidecar = container.get("restartPolicy") == "Always"
    changes_more = _without_resizable(container) != _without_resizable(before)
    if not resizes_init_containers:
        if not is_sidecar:
            return [field.forbidden("spec", "resources for non-sidecar init containers are immutable")]
        return [field.forbidden("spec", "only cpu and memory resources for sidecar containers are mutable")] if changes_more else []
    if changes_more:
        return [field.forbidden(path, "only cpu and memory resources for init or sidecar containers are mutable")]
    needs_restart = any(each.get("restartPolicy") == "RestartContainer" for each in container.get("resizePolicy") or ())
    if needs_restart and not is_sidecar:
        return [field.forbidden(path, "non-sidecar init containers with a resize policy of RestartContainer cannot be resized")]
    return []


def _without_resizable(container: Object) -> Object:
    """Return a container, or a Pod's spec, without its cpu and memory requests and limits."""
    resources = container.get("resources") or {}
    kept = {section: without_keys(resources.get(section) or {}, *_RESIZABLE) for section in ("limits", "requests")}
    return {**container, "resources": kept}


def _removal_errors(container: Object, before: Object, path: str, noun: str = "resource") -> list[FieldError]:
    """A resize may change a request or a limit, but not remove it."""
    errors = []
    for section in ("requests", "limits"):
        old_amounts = quantities_of(before, section)
        new_amounts = quantities_of(container, section)
        if any(name not in new_amounts for name in old_amounts):
            errors.append(field.forbidden(f"{path}.{section}", f"{noun} {section} cannot be removed"))
    return errors
