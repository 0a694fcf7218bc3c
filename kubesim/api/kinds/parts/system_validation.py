"""Validation of the fields that a Pod's ``spec.os`` forbids.

Upstream: validateOS, validateLinux and validateWindows.
"""

from collections.abc import Iterator, Mapping, Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import enum_errors
from kubesim.types import Object

_NOT_ON_WINDOWS = (  # Pod fields in upstream's order; dotted names are in the security context
    "securityContext.appArmorProfile", "securityContext.seLinuxOptions", "hostUsers", "hostPID", "hostIPC",
    "securityContext.seccompProfile", "securityContext.fsGroup", "securityContext.fsGroupChangePolicy", "securityContext.sysctls",
    "shareProcessNamespace", "securityContext.runAsUser", "securityContext.runAsGroup", "securityContext.supplementalGroups",
    "securityContext.supplementalGroupsPolicy", "securityContext.seLinuxChangePolicy",
)  # fmt: skip
_CONTAINERS_NOT_ON_WINDOWS = (
    "appArmorProfile", "seLinuxOptions", "seccompProfile", "capabilities", "readOnlyRootFilesystem", "privileged",
    "allowPrivilegeEscalation", "procMount", "runAsUser", "runAsGroup",
)  # fmt: skip
# OS name -> (forbidden Pod fields, forbidden fields of a container's security context, error message)
_FORBIDDEN_BY_OS: Mapping[str, tuple[Sequence[str], Sequence[str], str]] = {
    "linux": (("securityContext.windowsOptions",), ("windowsOptions",), "windows options cannot be set for a linux pod"),
    "windows": (_NOT_ON_WINDOWS, _CONTAINERS_NOT_ON_WINDOWS, "cannot be set for a windows pod"),
}
_MAY_BE_EMPTY = ("hostPID", "hostIPC", "securityContext.sysctls")  # not pointers in Go, so false or an empty list means unset


def each_container(spec: Object, path: str) -> Iterator[tuple[Object, str]]:
    """Yield each container of a spec with its field path, in upstream's order (VisitContainersWithPath)."""
    for kind in ("initContainers", "containers", "ephemeralContainers"):
        for index, container in enumerate(spec.get(kind) or ()):
            yield container, f"{path}.{kind}[{index}]"


def os_errors(spec: Object, path: str) -> list[FieldError]:
    """Validate a Pod spec that sets ``os``."""
    name = spec["os"].get("name")
    os_path = f"{path}.os"
    if not name:
        return [field.required(f"{os_path}.name", "cannot be empty")]
    if name not in _FORBIDDEN_BY_OS:
        return enum_errors(name, os_path, ("linux", "windows"))
    pod_fields, container_fields, detail = _FORBIDDEN_BY_OS[name]
    context = spec.get("securityContext") or {}
    errs: list[FieldError] = []
    for field_name in pod_fields:
        value = context.get(field_name.partition(".")[2]) if "." in field_name else spec.get(field_name)
        is_set = bool(value) if field_name in _MAY_BE_EMPTY else value is not None
        if is_set:
            errs.append(field.forbidden(f"{path}.{field_name}", detail))
    for container, container_path in each_container(spec, path):
        container_context = container.get("securityContext") or {}
        errs += [
            field.forbidden(f"{container_path}.securityContext.{field_name}", detail)
            for field_name in container_fields
            if container_context.get(field_name) is not None
        ]
    return errs
