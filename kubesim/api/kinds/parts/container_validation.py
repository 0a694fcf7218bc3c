"""Validation of containers, init containers and ephemeral containers. Upstream: validateContainers and its helpers."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.go.go_dump import as_struct
from kubesim.api.kinds.parts.checks import (
    duplicate_errors,
    enum_errors,
    enum_field_errors,
    items_with_paths,
    local_path_errors,
    required_field_errors,
    syntax_errors,
    too_many_errors,
    user_or_group_id_errors,
)
from kubesim.api.kinds.parts.env_validation import env_errors
from kubesim.api.kinds.parts.mount_validation import mounts_errors
from kubesim.api.kinds.parts.probe_validation import probes_errors, stop_signal_errors
from kubesim.api.kinds.parts.resource_validation import requirements_errors
from kubesim.api.memo import IdentityMemo
from kubesim.types import Object

Volumes = Mapping[str, Object]  # the valid volumes of the Pod, by name
_PROTOCOLS = ("SCTP", "TCP", "UDP")
_PULL_POLICIES = ("Always", "IfNotPresent", "Never")
_PROFILE_TYPES = ("Localhost", "RuntimeDefault", "Unconfined")
_RESTART_POLICIES = ("Always", "Never", "OnFailure")
_RESTART_ACTIONS = ("Restart", "RestartAllContainers")
RESTART_RULES_MAX = 20
EXIT_CODES_MAX = 255
_HOOK_AND_PROBE_FIELDS = ("lifecycle", "livenessProbe", "readinessProbe", "startupProbe")
_EPHEMERAL_FORBIDDEN_FIELDS = (
    "ports",
    "resources",
    "resizePolicy",
    "restartPolicy",
    "restartPolicyRules",
    "livenessProbe",
    "readinessProbe",
    "startupProbe",
    "lifecycle",
)
_NO_CLAIMS: frozenset[str] = frozenset()
_NOT_FOR_EPHEMERAL = "cannot be set for an Ephemeral Container"
_NOT_FOR_INIT = "may not be set for init containers without restartPolicy=Always"


class _PodContext(NamedTuple):
    """The fields of the enclosing Pod that the validation of a container depends on."""

    volumes: Volumes
    claims: frozenset[str]  # the names of its resource claims
    grace_seconds: int | None
    restart_policy: str
    has_host_users: bool
    os: Object | None


# For each list of containers (by identity), the Pod context in which it last passed validation, as a list of zero or one items.
# A template and its Pods share one list of containers, so it is validated only once.
_last_valid_context: IdentityMemo[list[_PodContext]] = IdentityMemo(lambda containers: [])


def containers_errors(spec: Object, path: str, volumes: Volumes) -> list[FieldError]:
    """Validate all containers of a Pod spec at ``path``."""
    claims = frozenset(claim.get("name", "") for claim in spec["resourceClaims"]) if spec.get("resourceClaims") else _NO_CLAIMS
    grace_seconds, policy = spec.get("terminationGracePeriodSeconds"), spec.get("restartPolicy", "Always")
    pod = _PodContext(volumes, claims, grace_seconds, policy, spec.get("hostUsers") is not False, spec.get("os"))
    containers = spec.get("containers") or []
    errs = [] if containers else [field.required(f"{path}.containers")]
    cache_slot = _last_valid_context(containers)
    if pod not in cache_slot:
        errs += _regular_container_errors(containers, f"{path}.containers", pod)
        cache_slot[:] = () if errs else (pod,)  # update the cached list in place: remember this context only if it passed
    if "initContainers" not in spec and "ephemeralContainers" not in spec:
        return errs
    used_names = {container.get("name", "") for container in containers}
    errs += _init_container_errors(spec.get("initContainers") or (), f"{path}.initContainers", pod, used_names)
    return errs + _ephemeral_container_errors(spec.get("ephemeralContainers") or (), f"{path}.ephemeralContainers", pod, used_names)


def _regular_container_errors(containers: Sequence[Object], path: str, pod: _PodContext) -> list[FieldError]:
    errs: list[FieldError] = []
    seen: set[str] = set()
    for index, container in enumerate(containers):
        at = f"{path}[{index}]"
        errs += _common_errors(container, at, pod)
        errs += duplicate_errors(container.get("name", ""), f"{at}.name", seen)
        if not container.keys().isdisjoint(_HOOK_AND_PROBE_FIELDS):
            errs += probes_errors(container, at, pod.grace_seconds) + stop_signal_errors(container, at, pod.os)
        if "restartPolicy" in container or "restartPolicyRules" in container:
            errs += _restart_errors(container, at)
    return errs + _host_port_conflicts(containers, path)


def _init_container_errors(containers: Sequence[Object], path: str, pod: _PodContext, used_names: set[str]) -> list[FieldError]:
    """Validate the init containers, and add their names to ``used_names``, which has those of the regular containers."""
    errs: list[FieldError] = []
    for container, at in items_with_paths(containers, path):
        is_sidecar = container.get("restartPolicy") == "Always"
        errs += _common_errors(container, at, pod) + _restart_errors(container, at)
        name = container.get("name", "")
        if name in used_names:
            errs.append(field.duplicate(f"{at}.name", name))
        elif name:
            used_names.add(name)
        errs += _host_port_conflicts([container], path)
        if is_sidecar:
            errs += probes_errors(container, at, pod.grace_seconds) + stop_signal_errors(container, at, pod.os)
        else:
            errs += [
                field.forbidden(f"{at}.{field_name}", _NOT_FOR_INIT)
                for field_name in _HOOK_AND_PROBE_FIELDS
                if container.get(field_name) is not None
            ]
            errs += _init_resize_errors(container, at)
    return errs


def _ephemeral_container_errors(containers: Sequence[Object], path: str, pod: _PodContext, used_names: set[str]) -> list[FieldError]:
    """Validate the ephemeral containers, which may not have ports, probes or resources."""
    errs: list[FieldError] = []
    targets = frozenset(used_names)
    for container, at in items_with_paths(containers, path):
        name = container.get("name", "")
        errs += _common_errors(container, at, pod) + padded_image_errors(container, at)
        errs += duplicate_errors(name, f"{at}.name", used_names)
        target = container.get("targetContainerName")
        if target and target not in targets:
            errs.append(field.not_found(f"{at}.targetContainerName", target))
        errs += [
            field.forbidden(f"{at}.{field_name}", _NOT_FOR_EPHEMERAL)
            for field_name in _EPHEMERAL_FORBIDDEN_FIELDS
            if container.get(field_name)
        ]
        for number, mount in enumerate(container.get("volumeMounts") or ()):
            sub_path_fields = [field_name for field_name in ("subPath", "subPathExpr") if mount.get(field_name)]
            errs += [field.forbidden(f"{at}.volumeMounts[{number}].{field_name}", _NOT_FOR_EPHEMERAL) for field_name in sub_path_fields]
    return errs


def _restart_errors(container: Object, path: str) -> list[FieldError]:
    """Validate a container's ``restartPolicy`` and ``restartPolicyRules``."""
    policy, rules = container.get("restartPolicy"), container.get("restartPolicyRules") or ()
    errs = enum_errors(policy, f"{path}.restartPolicy", _RESTART_POLICIES)
    if policy is None and rules:
        errs.append(field.required(f"{path}.restartPolicy", "must specify restartPolicy when restart rules are used"))
    errs += too_many_errors(rules, f"{path}.restartPolicyRules", RESTART_RULES_MAX)
    for rule, at in items_with_paths(rules, f"{path}.restartPolicyRules"):
        codes = rule.get("exitCodes")
        errs += enum_errors(rule.get("action") or "", f"{at}.action", _RESTART_ACTIONS)
        if codes is None:
            errs.append(field.required(f"{at}.exitCodes", "must be specified"))
            continue
        errs += enum_errors(codes.get("operator") or "", f"{at}.exitCodes.operator", ("In", "NotIn"))
        errs += too_many_errors(codes.get("values") or (), f"{at}.exitCodes.values", EXIT_CODES_MAX)
    return errs


def _resize_errors(container: Object, path: str, pod: _PodContext) -> list[FieldError]:
    """Validate ``resizePolicy``: one entry per resource. Upstream includes the index only in duplicate errors."""
    errs: list[FieldError] = []
    seen: set[str] = set()
    for index, policy in enumerate(container.get("resizePolicy") or ()):
        resource, restart = policy.get("resourceName") or "", policy.get("restartPolicy") or ""
        errs += duplicate_errors(resource, f"{path}[{index}]", seen)
        errs += enum_errors(resource, path, ("cpu", "memory"), is_required=True)
        errs += enum_errors(restart, path, ("NotRequired", "RestartContainer"), is_required=True)
        if pod.restart_policy == "Never" and restart != "NotRequired":
            errs.append(field.invalid(path, restart, "must be 'NotRequired' when pod `restartPolicy` is 'Never'"))
    return errs


def _init_resize_errors(container: Object, path: str) -> list[FieldError]:
    detail = "must not be set to 'RestartContainer' for non-sidecar initContainers"
    return [
        field.invalid(f"{path}.resizePolicy[{index}].restartPolicy", "RestartContainer", detail)
        for index, policy in enumerate(container.get("resizePolicy") or ())
        if policy.get("restartPolicy") == "RestartContainer"
    ]


def padded_image_errors(container: Object, path: str) -> list[FieldError]:
    """Reject an image name with leading or trailing whitespace. This applies to Pods; templates may have one."""
    image = container.get("image", "")
    return [] if image == image.strip() else [field.invalid(f"{path}.image", image, "must not have leading or trailing whitespace")]


def _common_errors(container: Object, path: str, pod: _PodContext) -> list[FieldError]:
    """Validate the fields that regular, init and ephemeral containers have in common."""
    errs = required_field_errors(container, path, "name", names.check_dns_label)
    if not container.get("image"):
        errs.append(field.required(f"{path}.image"))
    policy = container.get("terminationMessagePolicy", "File")
    errs += enum_errors(policy, f"{path}.terminationMessagePolicy", ("File", "FallbackToLogsOnError"), is_required=True)
    if container.get("ports"):
        errs += _ports_errors(container["ports"], f"{path}.ports")
    if "env" in container or "envFrom" in container:
        errs += env_errors(container, path)
    if "volumeMounts" in container or "volumeDevices" in container:
        errs += mounts_errors(container, path, pod.volumes)
    errs += enum_errors(container.get("imagePullPolicy", "Always"), f"{path}.imagePullPolicy", _PULL_POLICIES, is_required=True)
    errs += requirements_errors(container.get("resources") or {}, f"{path}.resources", pod.claims)
    if "resizePolicy" in container:
        errs += _resize_errors(container, f"{path}.resizePolicy", pod)
    context = container.get("securityContext")
    if context:
        errs += _security_errors(context, f"{path}.securityContext", pod)
    return errs


def _ports_errors(ports: Sequence[Object], path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    seen: set[str] = set()
    for index, port in enumerate(ports):
        at = f"{path}[{index}]"
        name = port.get("name") or ""
        number = port.get("containerPort", 0)
        if name:
            messages = names.check_port_name(name)
            errs += [field.invalid(f"{at}.name", name, message) for message in messages]
            if not messages and name in seen:
                errs.append(field.duplicate(f"{at}.name", name))
            seen.add(name)
        if not number:
            errs.append(field.required(f"{at}.containerPort"))
        else:
            errs += syntax_errors(number, f"{at}.containerPort", names.check_port_number)
        if host_port := port.get("hostPort"):
            errs += syntax_errors(host_port, f"{at}.hostPort", names.check_port_number)
        errs += enum_errors(port.get("protocol", "TCP"), f"{at}.protocol", _PROTOCOLS, is_required=True)
    return errs


def _host_port_conflicts(containers: Sequence[Object], path: str) -> list[FieldError]:
    """Return errors for a repeated host IP, port and protocol. Each init container is checked alone and reported at index 0."""
    errs: list[FieldError] = []
    seen: set[str] = set()
    for index, container in enumerate(containers):
        for number, port in enumerate(container.get("ports") or ()):
            if not port.get("hostPort"):
                continue
            key = f"{port.get('protocol', 'TCP')}/{port.get('hostIP') or ''}/{port['hostPort']}"
            errs += duplicate_errors(key, f"{path}[{index}].ports[{number}].hostPort", seen)
    return errs


def seccomp_errors(profile: Object | None, path: str) -> list[FieldError]:
    """Validate a seccomp profile's type and localhost path (validateSeccompProfileField)."""
    if profile is None:
        return []
    type_, file = profile.get("type"), profile.get("localhostProfile")
    if not type_:
        errs = [field.required(f"{path}.type", "type is required when seccompProfile is set")]
    else:
        errs = enum_errors(type_, f"{path}.type", _PROFILE_TYPES)
    at = f"{path}.localhostProfile"
    if type_ == "Localhost":
        missing = [field.required(at, "must be set when seccomp type is Localhost")]
        return errs + (missing if file is None else local_path_errors(file, at))
    if file is None:
        return errs
    error_value = as_struct(profile, "io.k8s.api.core.v1.SeccompProfile")
    return [*errs, field.invalid(at, error_value, "can only be set when seccomp type is Localhost")]


def app_armor_errors(profile: Object | None, path: str) -> list[FieldError]:
    """Validate an AppArmor profile's type and localhost profile name (ValidateAppArmorProfileField)."""
    if profile is None:
        return []
    type_ = profile.get("type")
    name = profile.get("localhostProfile")
    at = f"{path}.localhostProfile"
    if not type_:
        return [field.required(f"{path}.type", "type is required when appArmorProfile is set")]
    if type_ != "Localhost":
        if type_ not in _PROFILE_TYPES:
            return [field.not_supported(f"{path}.type", type_, _PROFILE_TYPES)]
        return [] if name is None else [field.invalid(at, name, "can only be set when AppArmor type is Localhost")]
    if not name:
        return [field.required(at, "must be set when AppArmor type is Localhost")]
    return [] if name == name.strip() else [field.invalid(at, name, "must not be padded with whitespace")]


def _security_errors(context: Object, path: str, pod: _PodContext) -> list[FieldError]:
    errs = user_or_group_id_errors(context.get("runAsUser"), f"{path}.runAsUser")
    errs = errs + user_or_group_id_errors(context.get("runAsGroup"), f"{path}.runAsGroup")
    errs += enum_field_errors(context, path, "procMount", ("Default", "Unmasked"))
    if context.get("procMount") == "Unmasked" and pod.has_host_users:
        errs.append(field.invalid(f"{path}.procMount", "Unmasked", "`hostUsers` must be false to use `Unmasked`"))
    errs += seccomp_errors(context.get("seccompProfile"), f"{path}.seccompProfile")
    if context.get("allowPrivilegeEscalation") is False:
        error_value = as_struct(context, "io.k8s.api.core.v1.SecurityContext")
        if context.get("privileged"):
            errs.append(field.invalid(path, error_value, "cannot set `allowPrivilegeEscalation` to false and `privileged` to true"))
        if "CAP_SYS_ADMIN" in ((context.get("capabilities") or {}).get("add") or ()):
            detail = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN"
            errs.append(field.invalid(path, error_value, detail))
    return errs + app_armor_errors(context.get("appArmorProfile"), f"{path}.appArmorProfile")
