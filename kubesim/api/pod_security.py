"""The Pod Security Standards: check a Pod or template against "baseline" or "restricted", with upstream's messages.

Upstream: k8s.io/pod-security-admission/policy. The checks are those of the newest version.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from kubesim.api.field import quote
from kubesim.types import Object

PRIVILEGED, BASELINE, RESTRICTED = "privileged", "baseline", "restricted"
LEVELS = (PRIVILEGED, BASELINE, RESTRICTED)
_DEFAULT_CAPABILITIES = frozenset((
    "AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE", "SETFCAP", "SETGID", "SETPCAP",
    "SETUID", "SYS_CHROOT",
))  # fmt: skip
_ALLOWED_VOLUMES = frozenset((
    "configMap", "csi", "downwardAPI", "emptyDir", "ephemeral", "image", "persistentVolumeClaim", "projected", "secret",
))  # fmt: skip
_ALLOWED_SYSCTLS = frozenset((
    "kernel.shm_rmid_forced", "net.ipv4.ip_local_port_range", "net.ipv4.ip_unprivileged_port_start", "net.ipv4.tcp_syncookies",
    "net.ipv4.ping_group_range", "net.ipv4.ip_local_reserved_ports", "net.ipv4.tcp_keepalive_time", "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl", "net.ipv4.tcp_keepalive_probes", "net.ipv4.tcp_rmem", "net.ipv4.tcp_wmem",
))  # fmt: skip
_ALLOWED_PROFILES = (None, "Localhost", "RuntimeDefault")
_APP_ARMOR = "container.apparmor.security.beta.kubernetes.io/"
_ALLOWED_SELINUX_TYPES = ("", "container_t", "container_init_t", "container_kvm_t", "container_engine_t")


class Violation(NamedTuple):
    """A failed check: a short reason, and details such as the offending containers."""

    reason: str
    detail: str = ""

    def __str__(self) -> str:
        return f"{self.reason} ({self.detail})" if self.detail else self.reason


Check = Callable[[Object, Object], Violation | None]  # (metadata, spec)


def _containers(spec: Object) -> Iterator[Object]:
    for field in ("initContainers", "containers", "ephemeralContainers"):
        yield from spec.get(field) or ()


def _security_context(container: Object) -> Object:
    """Return the ``securityContext`` of a container or of a Pod spec."""
    return container.get("securityContext") or {}


def _format_names(names: Iterable[str], noun: str = "container") -> str:
    """Format names after their noun: ``container "a"`` or ``containers "a", "b"``."""
    listed = list(names)
    return f"{noun}{'s' if len(listed) > 1 else ''} {_quoted(listed)}"


def _quoted(names: Iterable[str]) -> str:
    return ", ".join(f'"{name}"' for name in names)


def _containers_where(spec: Object, is_bad: Callable[[Object], bool]) -> list[str]:
    """Return the names of the containers whose security context satisfies ``is_bad``."""
    return [container["name"] for container in _containers(spec) if is_bad(_security_context(container))]


def _is_windows(spec: Object) -> bool:
    return (spec.get("os") or {}).get("name") == "windows"


def _privilege_escalation(metadata: Object, spec: Object) -> Violation | None:
    offenders = [] if _is_windows(spec) else _containers_where(spec, lambda context: context.get("allowPrivilegeEscalation") is not False)
    detail = f"{_format_names(offenders)} must set securityContext.allowPrivilegeEscalation=false"
    return Violation("allowPrivilegeEscalation != false", detail) if offenders else None


def _added_capabilities(context: Object) -> list[str]:
    return (context.get("capabilities") or {}).get("add") or []


def _capabilities(metadata: Object, spec: Object) -> Violation | None:
    offenders, forbidden = [], set()
    for container in _containers(spec):
        extra = [name for name in _added_capabilities(_security_context(container)) if name not in _DEFAULT_CAPABILITIES]
        if extra:
            offenders.append(container["name"])
            forbidden.update(extra)
    if not offenders:
        return None
    detail = f"{_format_names(offenders)} must not include {_quoted(sorted(forbidden))} in securityContext.capabilities.add"
    return Violation("non-default capabilities", detail)


def _capabilities_restricted(metadata: Object, spec: Object) -> Violation | None:
    if _is_windows(spec):
        return None
    not_dropping_all = _containers_where(spec, lambda context: "ALL" not in ((context.get("capabilities") or {}).get("drop") or ()))
    adding_forbidden = _containers_where(spec, lambda context: any(name != "NET_BIND_SERVICE" for name in _added_capabilities(context)))
    added = {name for container in _containers(spec) for name in _added_capabilities(_security_context(container))}
    forbidden = sorted(added - {"NET_BIND_SERVICE"})
    details = []
    if not_dropping_all:
        details.append(f'{_format_names(not_dropping_all)} must set securityContext.capabilities.drop=["ALL"]')
    if adding_forbidden:
        details.append(f"{_format_names(adding_forbidden)} must not include {_quoted(forbidden)} in securityContext.capabilities.add")
    return Violation("unrestricted capabilities", "; ".join(details)) if details else None


def _host_namespaces(metadata: Object, spec: Object) -> Violation | None:
    found = [f"{name}=true" for name in ("hostNetwork", "hostPID", "hostIPC") if spec.get(name)]
    return Violation("host namespaces", ", ".join(found)) if found else None


def _host_paths(metadata: Object, spec: Object) -> Violation | None:
    names = [volume["name"] for volume in spec.get("volumes") or () if volume.get("hostPath") is not None]
    return Violation("hostPath volumes", _format_names(names, "volume")) if names else None


def _host_ports(metadata: Object, spec: Object) -> Violation | None:
    offenders, ports = [], set()
    for container in _containers(spec):
        found = [str(port["hostPort"]) for port in container.get("ports") or () if port.get("hostPort")]
        if found:
            offenders.append(container["name"])
            ports.update(found)
    uses = "use" if len(offenders) > 1 else "uses"
    plural = "s" if len(ports) > 1 else ""
    detail = f"{_format_names(offenders)} {uses} hostPort{plural} {', '.join(sorted(ports))}" if offenders else ""
    return Violation("hostPort", detail) if offenders else None


def _probed_hosts(metadata: Object, spec: Object) -> Violation | None:
    """Probes and lifecycle hooks may not set ``host``."""
    offenders, hosts = set(), set()
    for container in _containers(spec):
        hooks = container.get("lifecycle") or {}
        handlers = [container.get(name) for name in ("livenessProbe", "readinessProbe", "startupProbe")]
        handlers += [hooks.get("postStart"), hooks.get("preStop")]
        actions = [each.get(action) or {} for each in handlers if each for action in ("httpGet", "tcpSocket")]
        if found := {action["host"] for action in actions if action.get("host")}:
            offenders.add(container["name"])
            hosts |= found
    what = f"{'use' if len(offenders) > 1 else 'uses'} probe or lifecycle host{'s' if len(hosts) > 1 else ''} {_quoted(sorted(hosts))}"
    return Violation("probe or lifecycle host", f"{_format_names(sorted(offenders))} {what}") if offenders else None


def _privileged(metadata: Object, spec: Object) -> Violation | None:
    offenders = _containers_where(spec, lambda context: bool(context.get("privileged")))
    return Violation("privileged", f"{_format_names(offenders)} must not set securityContext.privileged=true") if offenders else None


def _proc_mount(metadata: Object, spec: Object) -> Violation | None:
    offenders = _containers_where(spec, lambda context: context.get("procMount") not in (None, "Default"))
    mounts = (_security_context(each).get("procMount") for each in _containers(spec))
    forbidden = sorted({mount for mount in mounts if mount is not None and mount != "Default"})
    if not offenders:
        return None
    return Violation("procMount", f"{_format_names(offenders)} must not set securityContext.procMount to {_quoted(forbidden)}")


def _volume_types(metadata: Object, spec: Object) -> Violation | None:
    offenders, types = [], []
    for volume in spec.get("volumes") or ():
        forbidden = [name for name, source in volume.items() if name != "name" and source is not None and name not in _ALLOWED_VOLUMES]
        if forbidden:
            offenders.append(volume["name"])
            types += [name for name in forbidden if name not in types]
    if not offenders:
        return None
    uses, plural = ("use", "s") if len(offenders) > 1 else ("uses", "")
    what = f"{uses} restricted volume type{plural if len(types) > 1 else ''} {_quoted(sorted(types))}"
    return Violation("restricted volume types", f"{_format_names(offenders, 'volume')} {what}")


def _offending_locations(spec: Object, is_bad: Callable[[Object], bool]) -> str:
    """Describe where the forbidden setting is: the Pod, some of its containers, or both."""
    offenders = _containers_where(spec, is_bad)
    locations = ["pod"] if is_bad(_security_context(spec)) else []
    if offenders:
        locations.append(_format_names(offenders))
    return " and ".join(locations)


def _forbidden_values(spec: Object, value: Callable[[Object], str | None], allowed: Iterable[str | None]) -> list[str]:
    """Return the sorted values of one setting, in the Pod's and its containers' security contexts, that are not in ``allowed``."""
    settings = (value(_security_context(each)) for each in (spec, *_containers(spec)))
    return sorted({setting for setting in settings if setting not in allowed and setting is not None})


def _uses_user_namespace(spec: Object) -> bool:
    """Whether the Pod runs in a user namespace (``hostUsers: false``)."""
    return spec.get("hostUsers") is False


def _proc_mount_baseline(metadata: Object, spec: Object) -> Violation | None:
    return None if _uses_user_namespace(spec) else _proc_mount(metadata, spec)


def _non_root(metadata: Object, spec: Object) -> Violation | None:
    if _uses_user_namespace(spec):
        return None
    reason = "runAsNonRoot != true"
    if where := _offending_locations(spec, lambda context: context.get("runAsNonRoot") is False):
        return Violation(reason, f"{where} must not set securityContext.runAsNonRoot=false")
    if _security_context(spec).get("runAsNonRoot"):
        return None
    offenders = _containers_where(spec, lambda context: context.get("runAsNonRoot") is None)
    return Violation(reason, f"pod or {_format_names(offenders)} must set securityContext.runAsNonRoot=true") if offenders else None


def _run_as_user(metadata: Object, spec: Object) -> Violation | None:
    where = "" if _uses_user_namespace(spec) else _offending_locations(spec, lambda context: context.get("runAsUser") == 0)
    return Violation("runAsUser=0", f"{where} must not set runAsUser=0") if where else None


def _seccomp_profile(context: Object) -> str | None:
    found: str | None = (context.get("seccompProfile") or {}).get("type")
    return found


def _seccomp(metadata: Object, spec: Object) -> Violation | None:
    where = _offending_locations(spec, lambda context: _seccomp_profile(context) not in _ALLOWED_PROFILES)
    forbidden = _forbidden_values(spec, _seccomp_profile, _ALLOWED_PROFILES)
    detail = f"{where} must not set securityContext.seccompProfile.type to {_quoted(forbidden)}"
    return Violation("seccompProfile", detail) if where else None


def _seccomp_restricted(metadata: Object, spec: Object) -> Violation | None:
    if _is_windows(spec):
        return None
    if baseline_violation := _seccomp(metadata, spec):
        return baseline_violation
    if _seccomp_profile(_security_context(spec)):
        return None
    offenders = _containers_where(spec, lambda context: _seccomp_profile(context) is None)
    detail = f'pod or {_format_names(offenders)} must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost"'
    return Violation("seccompProfile", detail) if offenders else None


def _app_armor_profile(context: Object) -> str | None:
    found: str | None = (context.get("appArmorProfile") or {}).get("type")
    return found


def _app_armor(metadata: Object, spec: Object) -> Violation | None:
    """Check AppArmor profiles, both in fields and in the legacy annotations."""
    where = _offending_locations(spec, lambda context: _app_armor_profile(context) not in _ALLOWED_PROFILES)
    forbidden = [
        f"{key}={quote(value)}"
        for key, value in sorted((metadata.get("annotations") or {}).items())
        if key.startswith(_APP_ARMOR) and value not in ("", "runtime/default") and not value.startswith("localhost/")
    ]
    if forbidden:
        noun = "annotations" if len(forbidden) > 1 else "annotation"
        where = f"{where} and {noun}" if where else noun
    values = _forbidden_values(spec, _app_armor_profile, _ALLOWED_PROFILES) + forbidden
    reason = f"forbidden AppArmor profile{'s' if len(values) > 1 else ''}"
    return Violation(reason, f"{where} must not set AppArmor profile type to {_quoted(values)}") if where else None


def _selinux_type(context: Object) -> str:
    return (context.get("seLinuxOptions") or {}).get("type") or ""


def _selinux(metadata: Object, spec: Object) -> Violation | None:
    types = _forbidden_values(spec, _selinux_type, _ALLOWED_SELINUX_TYPES)
    forbidden = [f"type{'s' if len(types) > 1 else ''} {_quoted(types)}"] if types else []
    for part in ("user", "role"):
        if any((_security_context(each).get("seLinuxOptions") or {}).get(part) for each in (spec, *_containers(spec))):
            forbidden.append(f"{part} may not be set")

    def is_bad(context: Object) -> bool:
        options = context.get("seLinuxOptions") or {}
        return _selinux_type(context) not in _ALLOWED_SELINUX_TYPES or bool(options.get("user") or options.get("role"))

    detail = f"{_offending_locations(spec, is_bad)} set forbidden securityContext.seLinuxOptions: {'; '.join(forbidden)}"
    return Violation("seLinuxOptions", detail) if forbidden else None


def _sysctls(metadata: Object, spec: Object) -> Violation | None:
    forbidden = [each["name"] for each in (spec.get("securityContext") or {}).get("sysctls") or () if each["name"] not in _ALLOWED_SYSCTLS]
    return Violation("forbidden sysctls", ", ".join(forbidden)) if forbidden else None


def _host_process(metadata: Object, spec: Object) -> Violation | None:
    where = _offending_locations(spec, lambda context: bool((context.get("windowsOptions") or {}).get("hostProcess")))
    return Violation("hostProcess", f"{where} must not set securityContext.windowsOptions.hostProcess=true") if where else None


# The tables are keyed by upstream's check IDs. The level "baseline" runs _ONLY_BASELINE and _BASELINE. The level "restricted" runs
# _BASELINE and _RESTRICTED, which has stricter versions of the checks in _ONLY_BASELINE.
_ONLY_BASELINE: dict[str, Check] = {
    "capabilities_baseline": _capabilities,
    "hostPathVolumes": _host_paths,
    "procMount": _proc_mount_baseline,
    "seccompProfile_baseline": _seccomp,
}
_BASELINE: dict[str, Check] = {
    "appArmorProfile": _app_armor,
    "hostNamespaces": _host_namespaces,
    "hostPorts": _host_ports,
    "hostProbesAndHostLifecycle": _probed_hosts,
    "privileged": _privileged,
    "seLinuxOptions": _selinux,
    "sysctls": _sysctls,
    "windowsHostProcess": _host_process,
}
_RESTRICTED: dict[str, Check] = {
    "allowPrivilegeEscalation": _privilege_escalation,
    "capabilities_restricted": _capabilities_restricted,
    "procMount_restricted": _proc_mount,
    "restrictedVolumes": _volume_types,
    "runAsNonRoot": _non_root,
    "runAsUser": _run_as_user,
    "seccompProfile_restricted": _seccomp_restricted,
}


def violations(pod: Object, level: str) -> list[Violation]:
    """Return the checks of ``level`` that a Pod or Pod template fails: baseline checks first, each group sorted by check ID."""
    if level not in (BASELINE, RESTRICTED):
        return []
    baseline = {**_BASELINE, **(_ONLY_BASELINE if level == BASELINE else {})}
    checks = [baseline[name] for name in sorted(baseline)]
    if level == RESTRICTED:
        checks += [_RESTRICTED[name] for name in sorted(_RESTRICTED)]
    metadata, spec = pod.get("metadata") or {}, pod.get("spec") or {}
    return [found for check in checks if (found := check(metadata, spec)) is not None]
