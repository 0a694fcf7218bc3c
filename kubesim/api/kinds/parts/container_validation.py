"""Validation of containers, init containers and ephemeral containers. Upstream: validateContainers and its helpers."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.go_dump import as_struct
from kubesim.api.kinds.parts.checks import choice_errors, id_errors, local_path_errors, required_text_errors
from kubesim.api.kinds.parts.env_validation import env_errors
from kubesim.api.kinds.parts.mount_validation import mounts_errors
from kubesim.api.kinds.parts.probe_validation import probes_errors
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
_LIFE = ("lifecycle", "livenessProbe", "readinessProbe", "startupProbe")
_SERVING = ("ports", "resources", "resizePolicy", "restartPolicy", "restartPolicyRules", *_LIFE[1:], "lifecycle")
_NO_CLAIMS: frozenset[str] = frozenset()
_NOT_FOR_EPHEMERAL = "cannot be set for an Ephemeral Container"
_NOT_FOR_INIT = "may not be set for init containers without restartPolicy=Always"


class _Pod(NamedTuple):
    """The Pod context that container validation needs."""

    volumes: Volumes
    claims: frozenset[str]  # the names of its resource claims
    grace: int | None
    restart_policy: str
    has_host_users: bool


# The Pod context in which a list of containers was last found valid: a template and its Pods share the list.
_valid_in: IdentityMemo[list[_Pod]] = IdentityMemo(lambda containers: [])


def containers_errors(spec: Object, path: str, volumes: Volumes) -> list[FieldError]:
    """Errors of all containers of a Pod spec at ``path``."""
    claims = frozenset(claim.get("name", "") for claim in spec["resourceClaims"]) if spec.get("resourceClaims") else _NO_CLAIMS
    grace, policy = spec.get("terminationGracePeriodSeconds"), spec.get("restartPolicy", "Always")
    pod = _Pod(volumes, claims, grace, policy, spec.get("hostUsers") is not False)
    containers = spec.get("containers") or []
    wrong = [] if containers else [field.required(f"{path}.containers")]
    if pod not in (contexts := _valid_in(containers)):
        wrong += _regular_errors(containers, f"{path}.containers", pod)
        contexts[:] = () if wrong else (pod,)
    if "initContainers" not in spec and "ephemeralContainers" not in spec:
        return wrong
    used = {container.get("name", "") for container in containers}
    wrong += _init_errors(spec.get("initContainers") or (), f"{path}.initContainers", pod, used)
    return wrong + _ephemeral_errors(spec.get("ephemeralContainers") or (), f"{path}.ephemeralContainers", pod, used)


def _regular_errors(containers: Sequence[Object], path: str, pod: _Pod) -> list[FieldError]:
    wrong: list[FieldError] = []
    seen: set[str] = set()
    for index, container in enumerate(containers):
        at = f"{path}[{index}]"
        wrong += _common_errors(container, at, pod)
        if container.get("name", "") in seen:
            wrong.append(field.duplicate(f"{at}.name", container.get("name", "")))
        seen.add(container.get("name", ""))
        if not container.keys().isdisjoint(_LIFE):
            wrong += probes_errors(container, at, pod.grace)
        if "restartPolicy" in container or "restartPolicyRules" in container:
            wrong += _restart_errors(container, at)
    return wrong + _host_port_conflicts(containers, path)


def _init_errors(containers: Sequence[Object], path: str, pod: _Pod, used: set[str]) -> list[FieldError]:
    wrong: list[FieldError] = []
    for index, container in enumerate(containers):
        at = f"{path}[{index}]"
        is_sidecar = container.get("restartPolicy") == "Always"
        wrong += _common_errors(container, at, pod) + _restart_errors(container, at)
        name = container.get("name", "")
        if name in used:
            wrong.append(field.duplicate(f"{at}.name", name))
        elif name:
            used.add(name)
        wrong += _host_port_conflicts([container], path)
        if is_sidecar:
            wrong += probes_errors(container, at, pod.grace)
        else:
            wrong += [field.forbidden(f"{at}.{each}", _NOT_FOR_INIT) for each in _LIFE if container.get(each) is not None]
            wrong += _init_resize_errors(container, at)
    return wrong


def _ephemeral_errors(containers: Sequence[Object], path: str, pod: _Pod, used: set[str]) -> list[FieldError]:
    """Validate an ephemeral container, which may not have ports, probes or resources."""
    wrong: list[FieldError] = []
    targets = frozenset(used)
    for index, container in enumerate(containers):
        at, name = f"{path}[{index}]", container.get("name", "")
        wrong += _common_errors(container, at, pod) + padded_image_errors(container, at)
        if name in used:
            wrong.append(field.duplicate(f"{at}.name", name))
        used.add(name)
        target = container.get("targetContainerName")
        if target and target not in targets:
            wrong.append(field.not_found(f"{at}.targetContainerName", target))
        wrong += [field.forbidden(f"{at}.{each}", _NOT_FOR_EPHEMERAL) for each in _SERVING if container.get(each)]
        for number, mount in enumerate(container.get("volumeMounts") or ()):
            parts = [each for each in ("subPath", "subPathExpr") if mount.get(each)]
            wrong += [field.forbidden(f"{at}.volumeMounts[{number}].{each}", _NOT_FOR_EPHEMERAL) for each in parts]
    return wrong


def _restart_errors(container: Object, path: str) -> list[FieldError]:
    """Validate a container's ``restartPolicy`` and ``restartPolicyRules``."""
    policy, rules = container.get("restartPolicy"), container.get("restartPolicyRules") or ()
    wrong: list[FieldError] = []
    if policy is not None and policy not in _RESTART_POLICIES:
        wrong.append(field.not_supported(f"{path}.restartPolicy", policy, _RESTART_POLICIES))
    if policy is None and rules:
        wrong.append(field.required(f"{path}.restartPolicy", "must specify restartPolicy when restart rules are used"))
    if len(rules) > RESTART_RULES_MAX:
        wrong.append(field.too_many(f"{path}.restartPolicyRules", len(rules), RESTART_RULES_MAX))
    for index, rule in enumerate(rules):
        at, codes = f"{path}.restartPolicyRules[{index}]", rule.get("exitCodes")
        if rule.get("action") not in _RESTART_ACTIONS:
            wrong.append(field.not_supported(f"{at}.action", rule.get("action") or "", _RESTART_ACTIONS))
        if codes is None:
            wrong.append(field.required(f"{at}.exitCodes", "must be specified"))
            continue
        if codes.get("operator") not in ("In", "NotIn"):
            wrong.append(field.not_supported(f"{at}.exitCodes.operator", codes.get("operator") or "", ("In", "NotIn")))
        if len(codes.get("values") or ()) > EXIT_CODES_MAX:
            wrong.append(field.too_many(f"{at}.exitCodes.values", len(codes["values"]), EXIT_CODES_MAX))
    return wrong


def _resize_errors(container: Object, path: str, pod: _Pod) -> list[FieldError]:
    """Validate ``resizePolicy``: one entry per resource. Upstream includes the index only in duplicate errors."""
    wrong: list[FieldError] = []
    seen: set[str] = set()
    for index, policy in enumerate(container.get("resizePolicy") or ()):
        resource, restart = policy.get("resourceName") or "", policy.get("restartPolicy") or ""
        if resource in seen:
            wrong.append(field.duplicate(f"{path}[{index}]", resource))
        seen.add(resource)
        wrong += choice_errors(resource, path, ("cpu", "memory"), is_required=True)
        wrong += choice_errors(restart, path, ("NotRequired", "RestartContainer"), is_required=True)
        if pod.restart_policy == "Never" and restart != "NotRequired":
            wrong.append(field.invalid(path, restart, "must be 'NotRequired' when pod `restartPolicy` is 'Never'"))
    return wrong


def _init_resize_errors(container: Object, path: str) -> list[FieldError]:
    detail = "must not be set to 'RestartContainer' for non-sidecar initContainers"
    return [
        field.invalid(f"{path}.resizePolicy[{index}].restartPolicy", "RestartContainer", detail)
        for index, policy in enumerate(container.get("resizePolicy") or ())
        if policy.get("restartPolicy") == "RestartContainer"
    ]


def padded_image_errors(container: Object, path: str) -> list[FieldError]:
    """An image with leading or trailing whitespace is invalid in a Pod, but allowed in a template."""
    image = container.get("image", "")
    return [] if image == image.strip() else [field.invalid(f"{path}.image", image, "must not have leading or trailing whitespace")]


def _common_errors(container: Object, path: str, pod: _Pod) -> list[FieldError]:
    """Validation common to regular, init and ephemeral containers."""
    wrong = required_text_errors(container.get("name"), f"{path}.name", names.check_dns_label)
    if not container.get("image"):
        wrong.append(field.required(f"{path}.image"))
    policy = container.get("terminationMessagePolicy", "File")
    wrong += choice_errors(policy, f"{path}.terminationMessagePolicy", ("File", "FallbackToLogsOnError"), is_required=True)
    if container.get("ports"):
        wrong += _ports_errors(container["ports"], f"{path}.ports")
    if "env" in container or "envFrom" in container:
        wrong += env_errors(container, path)
    if "volumeMounts" in container or "volumeDevices" in container:
        wrong += mounts_errors(container, path, pod.volumes)
    wrong += choice_errors(container.get("imagePullPolicy", "Always"), f"{path}.imagePullPolicy", _PULL_POLICIES, is_required=True)
    wrong += requirements_errors(container.get("resources") or {}, f"{path}.resources", pod.claims)
    if "resizePolicy" in container:
        wrong += _resize_errors(container, f"{path}.resizePolicy", pod)
    context = container.get("securityContext")
    return wrong + _security_errors(context, f"{path}.securityContext", pod) if context else wrong


def _ports_errors(ports: Sequence[Object], path: str) -> list[FieldError]:
    wrong: list[FieldError] = []
    seen: set[str] = set()
    for index, port in enumerate(ports):
        at, name, number = f"{path}[{index}]", port.get("name") or "", port.get("containerPort", 0)
        if name:
            messages = names.check_port_name(name)
            wrong += [field.invalid(f"{at}.name", name, message) for message in messages]
            if not messages and name in seen:
                wrong.append(field.duplicate(f"{at}.name", name))
            seen.add(name)
        if not number:
            wrong.append(field.required(f"{at}.containerPort"))
        else:
            wrong += [field.invalid(f"{at}.containerPort", number, message) for message in names.check_port_number(number)]
        if host := port.get("hostPort"):
            wrong += [field.invalid(f"{at}.hostPort", host, message) for message in names.check_port_number(host)]
        wrong += choice_errors(port.get("protocol", "TCP"), f"{at}.protocol", _PROTOCOLS, is_required=True)
    return wrong


def _host_port_conflicts(containers: Sequence[Object], path: str) -> list[FieldError]:
    """Errors for a repeated host IP, port and protocol. Each init container is checked alone and reported at index 0."""
    wrong: list[FieldError] = []
    seen: set[str] = set()
    for index, container in enumerate(containers):
        for number, port in enumerate(container.get("ports") or ()):
            if not port.get("hostPort"):
                continue
            key = f"{port.get('protocol', 'TCP')}/{port.get('hostIP') or ''}/{port['hostPort']}"
            if key in seen:
                wrong.append(field.duplicate(f"{path}[{index}].ports[{number}].hostPort", key))
            seen.add(key)
    return wrong


def seccomp_errors(profile: Object | None, path: str) -> list[FieldError]:
    """Validate a seccomp profile's type and localhost path (validateSeccompProfileField)."""
    if profile is None:
        return []
    type_, file = profile.get("type"), profile.get("localhostProfile")
    if not type_:
        wrong = [field.required(f"{path}.type", "type is required when seccompProfile is set")]
    else:
        wrong = choice_errors(type_, f"{path}.type", _PROFILE_TYPES)
    at = f"{path}.localhostProfile"
    if type_ == "Localhost":
        missing = [field.required(at, "must be set when seccomp type is Localhost")]
        return wrong + (missing if file is None else local_path_errors(file, at))
    if file is None:
        return wrong
    shown = as_struct(profile, "io.k8s.api.core.v1.SeccompProfile")
    return [*wrong, field.invalid(at, shown, "can only be set when seccomp type is Localhost")]


def armor_errors(profile: Object | None, path: str) -> list[FieldError]:
    """An AppArmor profile: its type, and its name where it has one (ValidateAppArmorProfileField)."""
    if profile is None:
        return []
    type_, name, at = profile.get("type"), profile.get("localhostProfile"), f"{path}.localhostProfile"
    if not type_:
        return [field.required(f"{path}.type", "type is required when appArmorProfile is set")]
    if type_ != "Localhost":
        if type_ not in _PROFILE_TYPES:
            return [field.not_supported(f"{path}.type", type_, _PROFILE_TYPES)]
        return [] if name is None else [field.invalid(at, name, "can only be set when AppArmor type is Localhost")]
    if not name:
        return [field.required(at, "must be set when AppArmor type is Localhost")]
    return [] if name == name.strip() else [field.invalid(at, name, "must not be padded with whitespace")]


def _security_errors(context: Object, path: str, pod: _Pod) -> list[FieldError]:
    wrong = id_errors(context.get("runAsUser"), f"{path}.runAsUser") + id_errors(context.get("runAsGroup"), f"{path}.runAsGroup")
    wrong += choice_errors(context.get("procMount"), f"{path}.procMount", ("Default", "Unmasked"))
    if context.get("procMount") == "Unmasked" and pod.has_host_users:
        wrong.append(field.invalid(f"{path}.procMount", "Unmasked", "`hostUsers` must be false to use `Unmasked`"))
    wrong += seccomp_errors(context.get("seccompProfile"), f"{path}.seccompProfile")
    if context.get("allowPrivilegeEscalation") is False:
        shown = as_struct(context, "io.k8s.api.core.v1.SecurityContext")
        if context.get("privileged"):
            wrong.append(field.invalid(path, shown, "cannot set `allowPrivilegeEscalation` to false and `privileged` to true"))
        if "CAP_SYS_ADMIN" in ((context.get("capabilities") or {}).get("add") or ()):
            detail = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN"
            wrong.append(field.invalid(path, shown, detail))
    return wrong + armor_errors(context.get("appArmorProfile"), f"{path}.appArmorProfile")
