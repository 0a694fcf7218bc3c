"""Validation of how a container uses the volumes of its Pod: mounts, and raw devices.

Upstream: ValidateVolumeMounts and ValidateVolumeDevices in pkg/apis/core/validation/validation.go.
"""

from collections.abc import Mapping

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import choice_errors, local_path_errors
from kubesim.types import Object

Volumes = Mapping[str, Object]  # the valid volumes of the Pod, by name
_PROPAGATIONS = ("Bidirectional", "HostToContainer", "None")


def mounts_errors(container: Object, path: str, volumes: Volumes) -> list[FieldError]:
    """Errors of the mounts and devices of a container; neither may use a name or a path of the other."""
    mounts = {mount.get("name", ""): mount.get("mountPath", "") for mount in container.get("volumeMounts") or ()}
    devices = {device.get("name", ""): device.get("devicePath", "") for device in container.get("volumeDevices") or ()}
    context = container.get("securityContext") or {}
    wrong = _all_mounts_errors(container, f"{path}.volumeMounts", volumes, devices, bool(context.get("privileged")))
    return wrong + _devices_errors(container, f"{path}.volumeDevices", volumes, mounts)


def _all_mounts_errors(container: Object, path: str, volumes: Volumes, devices: Mapping[str, str], privileged: bool) -> list[FieldError]:
    wrong: list[FieldError] = []
    seen: set[str] = set()
    for index, mount in enumerate(container.get("volumeMounts") or ()):
        at, name, mount_path = f"{path}[{index}]", mount.get("name", ""), mount.get("mountPath", "")
        wrong += [] if name else [field.required(f"{at}.name")]
        wrong += [] if name in volumes else [field.not_found(f"{at}.name", name)]
        wrong += [] if mount_path else [field.required(f"{at}.mountPath")]
        if mount_path in seen:
            wrong.append(field.invalid(f"{at}.mountPath", mount_path, "must be unique"))
        seen.add(mount_path)
        if name in devices:
            wrong.append(field.invalid(f"{at}.name", name, "must not already exist in volumeDevices"))
        if mount_path in devices.values():
            wrong.append(field.invalid(f"{at}.mountPath", mount_path, "must not already exist as a path in volumeDevices"))
        wrong += _one_mount_errors(mount, at, path, privileged)
    return wrong


def _one_mount_errors(mount: Object, at: str, path: str, privileged: bool) -> list[FieldError]:
    """Upstream puts most of these at the list (``path``) and not at the mount."""
    wrong = local_path_errors(mount["subPath"], f"{path}.subPath") if mount.get("subPath") else []
    if expression := mount.get("subPathExpr"):
        if mount.get("subPath"):
            wrong.append(field.invalid(f"{at}.subPathExpr", expression, "subPathExpr and subPath are mutually exclusive"))
        wrong += local_path_errors(expression, f"{path}.subPathExpr")
    propagation, recursive = mount.get("mountPropagation"), mount.get("recursiveReadOnly")
    wrong += choice_errors(propagation, f"{path}.mountPropagation", _PROPAGATIONS)
    if propagation == "Bidirectional" and not privileged:
        detail = "Bidirectional mount propagation is available only to privileged containers"
        wrong.append(field.forbidden(f"{path}.mountPropagation", detail))
    if recursive in ("Enabled", "IfPossible"):
        if not mount.get("readOnly"):
            wrong.append(field.forbidden(f"{path}.recursiveReadOnly", "may only be specified when readOnly is true"))
        if propagation not in (None, "None"):
            detail = "may only be specified when mountPropagation is None or not specified"
            wrong.append(field.forbidden(f"{path}.recursiveReadOnly", detail))
    return wrong + choice_errors(recursive, f"{path}.recursiveReadOnly", ("Disabled", "Enabled", "IfPossible"))


def _devices_errors(container: Object, path: str, volumes: Volumes, mounts: Mapping[str, str]) -> list[FieldError]:
    """Validate ``volumeDevices``. Only a volume backed by a claim can be a block device."""
    wrong: list[FieldError] = []
    seen_names: set[str] = set()
    seen_paths: set[str] = set()
    for index, device in enumerate(container.get("volumeDevices") or ()):
        at, name, device_path = f"{path}[{index}]", device.get("name", ""), device.get("devicePath", "")
        volume = volumes.get(name)
        wrong += [] if name else [field.required(f"{at}.name")]
        if name in seen_names:
            wrong.append(field.invalid(f"{at}.name", name, "must be unique"))
        if volume is None:
            wrong.append(field.not_found(f"{at}.name", name))
        elif volume.get("persistentVolumeClaim") is None and volume.get("ephemeral") is None:
            detail = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode"
            wrong.append(field.invalid(f"{at}.name", name, detail))
        wrong += [] if device_path else [field.required(f"{at}.devicePath")]
        if device_path in seen_paths:
            wrong.append(field.invalid(f"{at}.devicePath", device_path, "must be unique"))
        if ".." in device_path.split("/"):
            wrong.append(field.invalid(f"{at}.devicePath", device_path, "can not contain backsteps ('..')"))
        else:
            seen_paths.add(device_path)
        if name in mounts:
            wrong.append(field.invalid(f"{at}.name", name, "must not already exist in volumeMounts"))
        if device_path in mounts.values():
            wrong.append(field.invalid(f"{at}.devicePath", device_path, "must not already exist as a path in volumeMounts"))
        if name:
            seen_names.add(name)
    return wrong
