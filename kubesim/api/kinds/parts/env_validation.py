"""Validation of environment variables and field references. Upstream: ValidateEnv, validateEnvVarValueFrom."""

import re

from kubesim.api import field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import no_way_up_errors, required_text_errors, text_errors
from kubesim.types import Object

_SOURCES = ("fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef")
_ONE_OF = "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`"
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
_BYTES = ("1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei")
_DIVISORS = {"cpu": ("1m", "1"), "memory": _BYTES, "ephemeral-storage": _BYTES, "hugepages": _BYTES}
_RESOURCES = frozenset(f"{which}.{name}" for which in ("limits", "requests") for name in ("cpu", "memory", "ephemeral-storage"))


def field_ref_errors(reference: Object, path: str, allowed: tuple[str, ...]) -> list[FieldError]:
    """A reference to a field of the Pod itself."""
    at, text = f"{path}.fieldPath", reference.get("fieldPath", "")
    if not reference.get("apiVersion"):
        return [field.required(f"{path}.apiVersion")]
    if not text:
        return [field.required(at)]
    if reference["apiVersion"] != "v1":
        return [field.invalid(at, text, f"error converting fieldPath: unsupported pod version: {reference['apiVersion']}")]
    match = _SUBSCRIPT.match(text)
    if match:
        if match[1] not in ("metadata.labels", "metadata.annotations"):
            return [field.invalid(at, text, f"error converting fieldPath: field label does not support subscript: {text}")]
        key = match[2].lower() if match[1] == "metadata.annotations" else match[2]
        return text_errors(key, path, names.check_qualified_name)
    if text not in _KNOWN_PATHS:
        return [field.invalid(at, text, f"error converting fieldPath: field label not supported: {text}")]
    return [] if text in allowed else [field.not_supported(at, text, sorted(allowed))]


def resource_ref_errors(reference: Object, path: str, needs_container: bool) -> list[FieldError]:
    """A reference to a limit or request of a container, in units of a divisor."""
    name = reference.get("resource") or ""
    wrong: list[FieldError] = []
    if needs_container and not reference.get("containerName"):
        wrong.append(field.required(f"{path}.containerName"))
    elif not name:
        wrong.append(field.required(f"{path}.resource"))
    elif name not in _RESOURCES and not name.startswith(("limits.hugepages-", "requests.hugepages-")):
        wrong.append(field.not_supported(f"{path}.resource", name, sorted(_RESOURCES)))
    return wrong + _divisor_errors(name, str(reference.get("divisor") or "0"), f"{path}.divisor")


def _divisor_errors(name: str, divisor: str, path: str) -> list[FieldError]:
    kind = name.partition(".")[2]
    kind = "hugepages" if kind.startswith("hugepages-") else kind
    if quantity.canonical(divisor) in ("0", *_DIVISORS.get(kind, (divisor,))):
        return []
    shown = " and ".join(_DIVISORS[kind]) if kind == "cpu" else ", ".join(_DIVISORS[kind])
    called = "local ephemeral storage" if kind == "ephemeral-storage" else kind
    return [field.invalid(path, name, f"only divisor's values {shown} are supported with the {called} resource")]


def _key_ref_errors(reference: Object, path: str) -> list[FieldError]:
    wrong = text_errors(reference.get("name") or "", f"{path}.name", names.check_dns_subdomain)
    return wrong + required_text_errors(reference.get("key"), f"{path}.key", names.check_config_key)


def _file_ref_errors(reference: Object, path: str) -> list[FieldError]:
    """Validate a ``fileKeyRef``, which reads a variable from a file in an emptyDir volume."""
    wrong = required_text_errors(reference.get("key"), f"{path}.key", names.check_env_name)
    wrong += required_text_errors(reference.get("volumeName"), f"{path}.volumeName", names.check_dns_label)
    file = reference.get("path")
    return wrong + (no_way_up_errors(file, f"{path}.path") if file else [field.required(f"{path}.path")])


def _value_from_errors(variable: Object, path: str) -> list[FieldError]:
    source = variable.get("valueFrom")
    if source is None:
        return []
    found = [name for name in _SOURCES if source.get(name) is not None]
    wrong: list[FieldError] = []
    for name in found:
        at = f"{path}.{name}"
        if name == "fieldRef":
            wrong += field_ref_errors(source[name], at, ENV_PATHS)
        elif name == "resourceFieldRef":
            wrong += resource_ref_errors(source[name], at, needs_container=False)
        else:
            wrong += (_file_ref_errors if name == "fileKeyRef" else _key_ref_errors)(source[name], at)
    if not found:
        wrong.append(field.invalid(path, "", _ONE_OF))
    elif variable.get("value"):
        wrong.append(field.invalid(path, "", "may not be specified when `value` is not empty"))
    elif len(found) > 1:
        wrong.append(field.invalid(path, "", "may not have more than one field specified at a time"))
    return wrong


def env_errors(container: Object, path: str) -> list[FieldError]:
    """Errors of ``env`` and ``envFrom`` of a container."""
    wrong: list[FieldError] = []
    for index, variable in enumerate(container.get("env") or ()):
        at = f"{path}.env[{index}]"
        wrong += required_text_errors(variable.get("name"), f"{at}.name", names.check_env_name)
        wrong += _value_from_errors(variable, f"{at}.valueFrom")
    for index, source in enumerate(container.get("envFrom") or ()):
        wrong += _env_from_errors(source, f"{path}.envFrom[{index}]", f"{path}.envFrom")
    return wrong


def _env_from_errors(source: Object, path: str, whole: str) -> list[FieldError]:
    """Validate an ``envFrom`` entry. Upstream reports a wrong number of sources at the list's path, ``whole``."""
    wrong = text_errors(source["prefix"], f"{path}.prefix", names.check_env_name) if source.get("prefix") else []
    found = [name for name in ("configMapRef", "secretRef") if source.get(name) is not None]
    for name in found:
        wrong += required_text_errors(source[name].get("name"), f"{path}.{name}.name", names.check_dns_subdomain)
    if not found:
        wrong.append(field.invalid(whole, "", "must specify one of: `configMapRef` or `secretRef`"))
    elif len(found) > 1:
        wrong.append(field.invalid(whole, "", "may not have more than one field specified at a time"))
    return wrong
