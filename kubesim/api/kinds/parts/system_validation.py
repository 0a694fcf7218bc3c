"""Validation of the fields that a Pod's ``spec.os`` forbids.

Upstream: validateOS, validateLinux and validateWindows.
"""

from collections.abc import Iterator, Mapping, Sequence

from kubesim.api import field
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import choice_errors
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
_FORBIDDEN: Mapping[str, tuple[Sequence[str], Sequence[str], str]] = {  # Pod fields, container security context fields, and the message
    "linux": (("securityContext.windowsOptions",), ("windowsOptions",), "windows options cannot be set for a linux pod"),
    "windows": (_NOT_ON_WINDOWS, _CONTAINERS_NOT_ON_WINDOWS, "cannot be set for a windows pod"),
}
_MAY_BE_EMPTY = ("hostPID", "hostIPC", "securityContext.sysctls")  # not pointers in Go, so false or an empty list means unset


def each_container(spec: Object, path: str) -> Iterator[tuple[Object, str]]:
    """All containers of a spec with their paths, in upstream's order (VisitContainersWithPath)."""
    for kind in ("initContainers", "containers", "ephemeralContainers"):
        for index, container in enumerate(spec.get(kind) or ()):
            yield container, f"{path}.{kind}[{index}]"


def system_errors(spec: Object, path: str) -> list[FieldError]:
    """Errors of a Pod spec that names its operating system."""
    name, at = spec["os"].get("name"), f"{path}.os"
    if not name:
        return [field.required(f"{at}.name", "cannot be empty")]
    if name not in _FORBIDDEN:
        return choice_errors(name, at, ("linux", "windows"))
    (own, of_container, detail), context = _FORBIDDEN[name], spec.get("securityContext") or {}
    wrong: list[FieldError] = []
    for each in own:
        value = context.get(each.partition(".")[2]) if "." in each else spec.get(each)
        if value if each in _MAY_BE_EMPTY else value is not None:
            wrong.append(field.forbidden(f"{path}.{each}", detail))
    for container, place in each_container(spec, path):
        given = container.get("securityContext") or {}
        wrong += [field.forbidden(f"{place}.securityContext.{each}", detail) for each in of_container if given.get(each) is not None]
    return wrong
