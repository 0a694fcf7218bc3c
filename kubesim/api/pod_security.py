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
_SYSCTLS = frozenset((
    "kernel.shm_rmid_forced", "net.ipv4.ip_local_port_range", "net.ipv4.ip_unprivileged_port_start", "net.ipv4.tcp_syncookies",
    "net.ipv4.ping_group_range", "net.ipv4.ip_local_reserved_ports", "net.ipv4.tcp_keepalive_time", "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl", "net.ipv4.tcp_keepalive_probes", "net.ipv4.tcp_rmem", "net.ipv4.tcp_wmem",
))  # fmt: skip
_PROFILES = (None, "Localhost", "RuntimeDefault")
_APP_ARMOR = "container.apparmor.security.beta.kubernetes.io/"
_SELINUX_TYPES = ("", "container_t", "container_init_t", "container_kvm_t", "container_engine_t")


class Violation(NamedTuple):
    """A rule that is broken, and how."""

    reason: str
    detail: str = ""

    def __str__(self) -> str:
        return f"{self.reason} ({self.detail})" if self.detail else self.reason


Check = Callable[[Object, Object], Violation | None]  # (metadata, spec)


def _containers(spec: Object) -> Iterator[Object]:
    for field in ("initContainers", "containers", "ephemeralContainers"):
        yield from spec.get(field) or ()


def _context(container: Object) -> Object:
    return container.get("securityContext") or {}


def _named(names: Iterable[str], noun: str = "container") -> str:
    listed = list(names)
    return f"{noun}{'s' if len(listed) > 1 else ''} {_quoted(listed)}"


def _quoted(names: Iterable[str]) -> str:
    return ", ".join(f'"{name}"' for name in names)


def _bad(spec: Object, is_bad: Callable[[Object], bool]) -> list[str]:
    return [container["name"] for container in _containers(spec) if is_bad(_context(container))]


def _is_windows(spec: Object) -> bool:
    return (spec.get("os") or {}).get("name") == "windows"


def _escalation(metadata: Object, spec: Object) -> Violation | None:
    bad = [] if _is_windows(spec) else _bad(spec, lambda context: context.get("allowPrivilegeEscalation") is not False)
    detail = f"{_named(bad)} must set securityContext.allowPrivilegeEscalation=false"
    return Violation("allowPrivilegeEscalation != false", detail) if bad else None


def _added(context: Object) -> list[str]:
    return (context.get("capabilities") or {}).get("add") or []


def _capabilities(metadata: Object, spec: Object) -> Violation | None:
    bad, wrong = [], set()
    for container in _containers(spec):
        extra = [name for name in _added(_context(container)) if name not in _DEFAULT_CAPABILITIES]
        if extra:
            bad.append(container["name"])
            wrong.update(extra)
    detail = f"{_named(bad)} must not include {_quoted(sorted(wrong))} in securityContext.capabilities.add" if bad else ""
    return Violation("non-default capabilities", detail) if bad else None


def _capabilities_restricted(metadata: Object, spec: Object) -> Violation | None:
    if _is_windows(spec):
        return None
    keeps = _bad(spec, lambda context: "ALL" not in ((context.get("capabilities") or {}).get("drop") or ()))
    adds = _bad(spec, lambda context: any(name != "NET_BIND_SERVICE" for name in _added(context)))
    wrong = sorted({name for each in _containers(spec) for name in _added(_context(each)) if name != "NET_BIND_SERVICE"})
    details = []
    if keeps:
        details.append(f'{_named(keeps)} must set securityContext.capabilities.drop=["ALL"]')
    if adds:
        details.append(f"{_named(adds)} must not include {_quoted(wrong)} in securityContext.capabilities.add")
    return Violation("unrestricted capabilities", "; ".join(details)) if details else None


def _host_namespaces(metadata: Object, spec: Object) -> Violation | None:
    found = [f"{name}=true" for name in ("hostNetwork", "hostPID", "hostIPC") if spec.get(name)]
    return Violation("host namespaces", ", ".join(found)) if found else None


def _host_paths(metadata: Object, spec: Object) -> Violation | None:
    names = [volume["name"] for volume in spec.get("volumes") or () if volume.get("hostPath") is not None]
    return Violation("hostPath volumes", _named(names, "volume")) if names else None


def _host_ports(metadata: Object, spec: Object) -> Violation | None:
    bad, ports = [], set()
    for container in _containers(spec):
        found = [str(port["hostPort"]) for port in container.get("ports") or () if port.get("hostPort")]
        if found:
            bad.append(container["name"])
            ports.update(found)
    uses = "use" if len(bad) > 1 else "uses"
    plural = "s" if len(ports) > 1 else ""
    detail = f"{_named(bad)} {uses} hostPort{plural} {', '.join(sorted(ports))}" if bad else ""
    return Violation("hostPort", detail) if bad else None


def _probed_hosts(metadata: Object, spec: Object) -> Violation | None:
    """Probes and lifecycle hooks may not set ``host``."""
    bad, hosts = set(), set()
    for container in _containers(spec):
        hooks = container.get("lifecycle") or {}
        asked = [container.get(name) for name in ("livenessProbe", "readinessProbe", "startupProbe")]
        asked += [hooks.get("postStart"), hooks.get("preStop")]
        ways = [each.get(way) or {} for each in asked if each for way in ("httpGet", "tcpSocket")]
        if found := {way["host"] for way in ways if way.get("host")}:
            bad.add(container["name"])
            hosts |= found
    what = f"{'use' if len(bad) > 1 else 'uses'} probe or lifecycle host{'s' if len(hosts) > 1 else ''} {_quoted(sorted(hosts))}"
    return Violation("probe or lifecycle host", f"{_named(sorted(bad))} {what}") if bad else None


def _privileged(metadata: Object, spec: Object) -> Violation | None:
    bad = _bad(spec, lambda context: bool(context.get("privileged")))
    return Violation("privileged", f"{_named(bad)} must not set securityContext.privileged=true") if bad else None


def _proc_mount(metadata: Object, spec: Object) -> Violation | None:
    bad = _bad(spec, lambda context: context.get("procMount") not in (None, "Default"))
    wrong = sorted({_context(each)["procMount"] for each in _containers(spec) if _context(each).get("procMount") not in (None, "Default")})
    return Violation("procMount", f"{_named(bad)} must not set securityContext.procMount to {_quoted(wrong)}") if bad else None


def _volume_types(metadata: Object, spec: Object) -> Violation | None:
    bad, types = [], []
    for volume in spec.get("volumes") or ():
        wrong = [name for name, source in volume.items() if name != "name" and source is not None and name not in _ALLOWED_VOLUMES]
        if wrong:
            bad.append(volume["name"])
            types += [name for name in wrong if name not in types]
    if not bad:
        return None
    uses, plural = ("use", "s") if len(bad) > 1 else ("uses", "")
    what = f"{uses} restricted volume type{plural if len(types) > 1 else ''} {_quoted(sorted(types))}"
    return Violation("restricted volume types", f"{_named(bad, 'volume')} {what}")


def _setters(spec: Object, is_bad: Callable[[Object], bool]) -> str:
    """Describe where the forbidden setting is: the Pod, some of its containers, or both."""
    bad = _bad(spec, is_bad)
    return " and ".join([*(["pod"] if is_bad(_context(spec)) else []), *([_named(bad)] if bad else [])])


def _values(spec: Object, value: Callable[[Object], str | None], allowed: Iterable[str | None]) -> list[str]:
    """What the security contexts of a Pod have that is not allowed."""
    return sorted({found for each in (spec, *_containers(spec)) if (found := value(_context(each))) not in allowed and found is not None})


def _has_own_users(spec: Object) -> bool:
    """Whether the Pod runs in a user namespace (``hostUsers: false``)."""
    return spec.get("hostUsers") is False


def _procs_with_users(metadata: Object, spec: Object) -> Violation | None:
    return None if _has_own_users(spec) else _proc_mount(metadata, spec)


def _non_root(metadata: Object, spec: Object) -> Violation | None:
    if _has_own_users(spec):
        return None
    reason = "runAsNonRoot != true"
    if who := _setters(spec, lambda context: context.get("runAsNonRoot") is False):
        return Violation(reason, f"{who} must not set securityContext.runAsNonRoot=false")
    implicit = [] if _context(spec).get("runAsNonRoot") else _bad(spec, lambda context: context.get("runAsNonRoot") is None)
    return Violation(reason, f"pod or {_named(implicit)} must set securityContext.runAsNonRoot=true") if implicit else None


def _run_as_user(metadata: Object, spec: Object) -> Violation | None:
    who = "" if _has_own_users(spec) else _setters(spec, lambda context: context.get("runAsUser") == 0)
    return Violation("runAsUser=0", f"{who} must not set runAsUser=0") if who else None


def _profile(context: Object) -> str | None:
    found: str | None = (context.get("seccompProfile") or {}).get("type")
    return found


def _seccomp(metadata: Object, spec: Object) -> Violation | None:
    who = _setters(spec, lambda context: _profile(context) not in _PROFILES)
    detail = f"{who} must not set securityContext.seccompProfile.type to {_quoted(_values(spec, _profile, _PROFILES))}"
    return Violation("seccompProfile", detail) if who else None


def _seccomp_restricted(metadata: Object, spec: Object) -> Violation | None:
    if _is_windows(spec):
        return None
    if explicit := _seccomp(metadata, spec):
        return explicit
    bad = [] if _profile(_context(spec)) else _bad(spec, lambda context: _profile(context) is None)
    detail = f'pod or {_named(bad)} must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost"'
    return Violation("seccompProfile", detail) if bad else None


def _app_armor_profile(context: Object) -> str | None:
    found: str | None = (context.get("appArmorProfile") or {}).get("type")
    return found


def _app_armor(metadata: Object, spec: Object) -> Violation | None:
    """Check AppArmor profiles, both in fields and in the legacy annotations."""
    who = _setters(spec, lambda context: _app_armor_profile(context) not in _PROFILES)
    wrong = [
        f"{key}={quote(value)}"
        for key, value in sorted((metadata.get("annotations") or {}).items())
        if key.startswith(_APP_ARMOR) and value not in ("", "runtime/default") and not value.startswith("localhost/")
    ]
    if wrong:
        who = f"{who} and " * bool(who) + f"annotation{'s' if len(wrong) > 1 else ''}"
    values = _values(spec, _app_armor_profile, _PROFILES) + wrong
    reason = f"forbidden AppArmor profile{'s' if len(values) > 1 else ''}"
    return Violation(reason, f"{who} must not set AppArmor profile type to {_quoted(values)}") if who else None


def _selinux_type(context: Object) -> str:
    return (context.get("seLinuxOptions") or {}).get("type") or ""


def _selinux(metadata: Object, spec: Object) -> Violation | None:
    types = _values(spec, _selinux_type, _SELINUX_TYPES)
    wrong = [f"type{'s' if len(types) > 1 else ''} {_quoted(types)}"] if types else []
    for part in ("user", "role"):
        if any((_context(each).get("seLinuxOptions") or {}).get(part) for each in (spec, *_containers(spec))):
            wrong.append(f"{part} may not be set")

    def is_bad(context: Object) -> bool:
        options = context.get("seLinuxOptions") or {}
        return _selinux_type(context) not in _SELINUX_TYPES or bool(options.get("user") or options.get("role"))

    detail = f"{_setters(spec, is_bad)} set forbidden securityContext.seLinuxOptions: {'; '.join(wrong)}"
    return Violation("seLinuxOptions", detail) if wrong else None


def _sysctls(metadata: Object, spec: Object) -> Violation | None:
    wrong = [each["name"] for each in (spec.get("securityContext") or {}).get("sysctls") or () if each["name"] not in _SYSCTLS]
    return Violation("forbidden sysctls", ", ".join(wrong)) if wrong else None


def _host_process(metadata: Object, spec: Object) -> Violation | None:
    who = _setters(spec, lambda context: bool((context.get("windowsOptions") or {}).get("hostProcess")))
    return Violation("hostProcess", f"{who} must not set securityContext.windowsOptions.hostProcess=true") if who else None


_ONLY_BASELINE: dict[str, Check] = {
    "capabilities_baseline": _capabilities,
    "hostPathVolumes": _host_paths,
    "procMount": _procs_with_users,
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
    "allowPrivilegeEscalation": _escalation,
    "capabilities_restricted": _capabilities_restricted,
    "procMount_restricted": _proc_mount,
    "restrictedVolumes": _volume_types,
    "runAsNonRoot": _non_root,
    "runAsUser": _run_as_user,
    "seccompProfile_restricted": _seccomp_restricted,
}


def violations(pod: Object, level: str) -> list[Violation]:
    """The rules of a level that a Pod or template breaks: those of baseline first, each in the order of their ids."""
    if level not in (BASELINE, RESTRICTED):
        return []
    first = {**_BASELINE, **(_ONLY_BASELINE if level == BASELINE else {})}
    checks = [first[name] for name in sorted(first)]
    if level == RESTRICTED:
        checks += [_RESTRICTED[name] for name in sorted(_RESTRICTED)]
    metadata, spec = pod.get("metadata") or {}, pod.get("spec") or {}
    return [found for check in checks if (found := check(metadata, spec)) is not None]
