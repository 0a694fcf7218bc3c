"""Validation of how a container uses the volumes of its Pod: mounts, and raw devices.

Upstream: ValidateVolumeMounts and ValidateVolumeDevices in pkg/apis/core/validation/validation.go.
"""

from collections.abc import Mapping

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import enum_errors, items_with_paths, local_path_errors
from kubesim.types import Object

Volumes = Mapping[str, Object]  # the valid volumes of the Pod, by name
_PROPAGATIONS = ("Bidirectional", "HostToContainer", "None")


def mounts_errors(container: Object, path: str, volumes: Volumes) -> list[FieldError]:
    """Validate a container's volume mounts and volume devices. A mount and a device may not share a name or a path."""
    mounts = {mount.get("name", ""): mount.get("mountPath", "") for mount in container.get("volumeMounts") or ()}
    devices = {device.get("name", ""): device.get("devicePath", "") for device in container.get("volumeDevices") or ()}
    context = container.get("securityContext") or {}
    errs = _all_mounts_errors(container, f"{path}.volumeMounts", volumes, devices, bool(context.get("privileged")))
    return errs + _devices_errors(container, f"{path}.volumeDevices", volumes, mounts)


def _all_mounts_errors(container: Object, path: str, volumes: Volumes, devices: Mapping[str, str], privileged: bool) -> list[FieldError]:
    errs: list[FieldError] = []
    seen: set[str] = set()
    for index, mount in enumerate(container.get("volumeMounts") or ()):
        at = f"{path}[{index}]"
        name = mount.get("name", "")
        mount_path = mount.get("mountPath", "")
        if not name:
            errs.append(field.required(f"{at}.name"))
        if name not in volumes:
            errs.append(field.not_found(f"{at}.name", name))
        if not mount_path:
            errs.append(field.required(f"{at}.mountPath"))
        if mount_path in seen:
            errs.append(field.invalid(f"{at}.mountPath", mount_path, "must be unique"))
        seen.add(mount_path)
        if name in devices:
            errs.append(field.invalid(f"{at}.name", name, "must not already exist in volumeDevices"))
        if mount_path in devices.values():
            errs.append(field.invalid(f"{at}.mountPath", mount_path, "must not already exist as a path in volumeDevices"))
        errs += _one_mount_errors(mount, at, path, privileged)
    return errs


def _one_mount_errors(mount: Object, mount_field_path: str, list_path: str, privileged: bool) -> list[FieldError]:
    """Validate one mount. As upstream does, report most errors at the path of the list instead of the mount's path."""
    errs = local_path_errors(mount["subPath"], f"{list_path}.subPath") if mount.get("subPath") else []
    if expression := mount.get("subPathExpr"):
        if mount.get("subPath"):
            errs.append(field.invalid(f"{mount_field_path}.subPathExpr", expression, "subPathExpr and subPath are mutually exclusive"))
        errs += local_path_errors(expression, f"{list_path}.subPathExpr")
    propagation, recursive = mount.get("mountPropagation"), mount.get("recursiveReadOnly")
    errs += enum_errors(propagation, f"{list_path}.mountPropagation", _PROPAGATIONS)
    if propagation == "Bidirectional" and not privileged:
        detail = "Bidirectional mount propagation is available only to privileged containers"
        errs.append(field.forbidden(f"{list_path}.mountPropagation", detail))
    if recursive in ("Enabled", "IfPossible"):
        if not mount.get("readOnly"):
            errs.append(field.forbidden(f"{list_path}.recursiveReadOnly", "may only be specified when readOnly is true"))
        if propagation not in (None, "None"):
            detail = "may only be specified when mountPropagation is None or not specified"
            errs.append(field.forbidden(f"{list_path}.recursiveReadOnly", detail))
    return errs + enum_errors(recursive, f"{list_path}.recursiveReadOnly", ("Disabled", "Enabled", "IfPossible"))


def _devices_errors(container: Object, path: str, volumes: Volumes, mounts: Mapping[str, str]) -> list[FieldError]:
    """Validate ``volumeDevices``. Only a volume backed by a claim can be a block device."""
    errs: list[FieldError] = []
    seen_names: set[str] = set()
    seen_paths: set[str] = set()
    for device, at in items_with_paths(container.get("volumeDevices"), path):
        name = device.get("name", "")
        device_path = device.get("devicePath", "")
        volume = volumes.get(name)
        if not name:
            errs.append(field.required(f"{at}.name"))
        if name in seen_names:
            errs.append(field.invalid(f"{at}.name", name, "must be unique"))
        if volume is None:
            errs.append(field.not_found(f"{at}.name", name))
        elif volume.get("persistentVolumeClaim") is None and volume.get("ephemeral") is None:
            detail = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode"
            errs.append(field.invalid(f"{at}.name", name, detail))
        if not device_path:
            errs.append(field.required(f"{at}.devicePath"))
        if device_path in seen_paths:
            errs.append(field.invalid(f"{at}.devicePath", device_path, "must be unique"))
        if ".." in device_path.split("/"):
            errs.append(field.invalid(f"{at}.devicePath", device_path, "can not contain backsteps ('..')"))
        else:
            seen_paths.add(device_path)
        if name in mounts:
            errs.append(field.invalid(f"{at}.name", name, "must not already exist in volumeMounts"))
        if device_path in mounts.values():
            errs.append(field.invalid(f"{at}.devicePath", device_path, "must not already exist as a path in volumeMounts"))
        if name:
            seen_names.add(name)
    return errs
