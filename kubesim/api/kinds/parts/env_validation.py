"""Validation of environment variables and field references. Upstream: ValidateEnv, validateEnvVarValueFrom."""

import re

from kubesim.api import field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import (
    each_item_errors,
    optional_field_errors,
    path_backstep_errors,
    required_field_errors,
    syntax_errors,
)
from kubesim.types import Object

_SOURCES = ("fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef")
_ONE_OF = "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`"
# The Pod fields that an environment variable (ENV_PATHS) and a file of a downward API volume (FILE_PATHS) may refer to.
ENV_PATHS = (
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
)
FILE_PATHS = ("metadata.name", "metadata.namespace", "metadata.labels", "metadata.annotations", "metadata.uid")
_KNOWN_PATHS = frozenset((*ENV_PATHS, *FILE_PATHS, "spec.restartPolicy", "spec.schedulerName", "status.phase"))
_SUBSCRIPT = re.compile(r"(.*)\['(.*)'\]\Z")
_BYTE_DIVISORS = ("1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei")
_DIVISORS = {"cpu": ("1m", "1"), "memory": _BYTE_DIVISORS, "ephemeral-storage": _BYTE_DIVISORS, "hugepages": _BYTE_DIVISORS}
_RESOURCES = frozenset(f"{which}.{name}" for which in ("limits", "requests") for name in ("cpu", "memory", "ephemeral-storage"))


def field_ref_errors(reference: Object, path: str, allowed: tuple[str, ...]) -> list[FieldError]:
    """Validate a ``fieldRef``, which refers to a field of the Pod. ``allowed`` lists the field paths that it may use."""
    at = f"{path}.fieldPath"
    text = reference.get("fieldPath", "")
    if not reference.get("apiVersion"):
        return [field.required(f"{path}.apiVersion")]
    if not text:
        return [field.required(at)]
    if reference["apiVersion"] != "v1":
        return [field.invalid(at, text, f"error converting fieldPath: unsupported pod version: {reference['apiVersion']}")]
    match = _SUBSCRIPT.match(text)
    if match:
        map_path, subscript = match.groups()
        if map_path not in ("metadata.labels", "metadata.annotations"):
            return [field.invalid(at, text, f"error converting fieldPath: field label does not support subscript: {text}")]
        key = subscript.lower() if map_path == "metadata.annotations" else subscript
        return syntax_errors(key, path, names.check_qualified_name)
    if text not in _KNOWN_PATHS:
        return [field.invalid(at, text, f"error converting fieldPath: field label not supported: {text}")]
    return [] if text in allowed else [field.not_supported(at, text, sorted(allowed))]


def resource_ref_errors(reference: Object, path: str, needs_container: bool) -> list[FieldError]:
    """Validate a ``resourceFieldRef``, which refers to a limit or request of a container, and its divisor."""
    name = reference.get("resource") or ""
    errs: list[FieldError] = []
    if needs_container and not reference.get("containerName"):
        errs.append(field.required(f"{path}.containerName"))
    elif not name:
        errs.append(field.required(f"{path}.resource"))
    elif name not in _RESOURCES and not name.startswith(("limits.hugepages-", "requests.hugepages-")):
        errs.append(field.not_supported(f"{path}.resource", name, sorted(_RESOURCES)))
    return errs + _divisor_errors(name, str(reference.get("divisor") or "0"), f"{path}.divisor")


def _divisor_errors(name: str, divisor: str, path: str) -> list[FieldError]:
    resource = name.partition(".")[2]
    resource = "hugepages" if resource.startswith("hugepages-") else resource
    valid_divisors = _DIVISORS.get(resource, (divisor,))  # an unknown resource has no list to check against
    if quantity.canonical(divisor) in ("0", *valid_divisors):  # "0" means unset
        return []
    allowed = " and ".join(_DIVISORS[resource]) if resource == "cpu" else ", ".join(_DIVISORS[resource])
    display_name = "local ephemeral storage" if resource == "ephemeral-storage" else resource
    return [field.invalid(path, name, f"only divisor's values {allowed} are supported with the {display_name} resource")]


def _key_ref_errors(reference: Object, path: str) -> list[FieldError]:
    errs = syntax_errors(reference.get("name") or "", f"{path}.name", names.check_dns_subdomain)
    return errs + required_field_errors(reference, path, "key", names.check_config_key)


def _file_ref_errors(reference: Object, path: str) -> list[FieldError]:
    """Validate a ``fileKeyRef``, which reads a variable from a file in an emptyDir volume."""
    errs = required_field_errors(reference, path, "key", names.check_env_name)
    errs += required_field_errors(reference, path, "volumeName", names.check_dns_label)
    file = reference.get("path")
    return errs + (path_backstep_errors(file, f"{path}.path") if file else [field.required(f"{path}.path")])


def _value_from_errors(variable: Object, path: str) -> list[FieldError]:
    source = variable.get("valueFrom")
    if source is None:
        return []
    sources_set = [name for name in _SOURCES if source.get(name) is not None]
    errs: list[FieldError] = []
    for name in sources_set:
        at = f"{path}.{name}"
        if name == "fieldRef":
            errs += field_ref_errors(source[name], at, ENV_PATHS)
        elif name == "resourceFieldRef":
            errs += resource_ref_errors(source[name], at, needs_container=False)
        else:
            errs += (_file_ref_errors if name == "fileKeyRef" else _key_ref_errors)(source[name], at)
    if not sources_set:
        errs.append(field.invalid(path, "", _ONE_OF))
    elif variable.get("value"):
        errs.append(field.invalid(path, "", "may not be specified when `value` is not empty"))
    elif len(sources_set) > 1:
        errs.append(field.invalid(path, "", "may not have more than one field specified at a time"))
    return errs


def env_errors(container: Object, path: str) -> list[FieldError]:
    """Validate ``env`` and ``envFrom`` of a container."""
    errs: list[FieldError] = []
    for index, variable in enumerate(container.get("env") or ()):
        at = f"{path}.env[{index}]"
        errs += required_field_errors(variable, at, "name", names.check_env_name)
        errs += _value_from_errors(variable, f"{at}.valueFrom")
    return errs + each_item_errors(container.get("envFrom"), f"{path}.envFrom", _env_from_errors, f"{path}.envFrom")


def _env_from_errors(source: Object, path: str, list_path: str) -> list[FieldError]:
    """Validate an ``envFrom`` entry. Upstream reports a wrong number of sources at the list's path, ``list_path``."""
    errs = optional_field_errors(source, path, "prefix", names.check_env_name)
    sources_set = [name for name in ("configMapRef", "secretRef") if source.get(name) is not None]
    for name in sources_set:
        errs += required_field_errors(source[name], f"{path}.{name}", "name", names.check_dns_subdomain)
    if not sources_set:
        errs.append(field.invalid(list_path, "", "must specify one of: `configMapRef` or `secretRef`"))
    elif len(sources_set) > 1:
        errs.append(field.invalid(list_path, "", "may not have more than one field specified at a time"))
    return errs
