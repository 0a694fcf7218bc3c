"""The warnings that the apiserver returns for a valid Pod or Pod template, such as for deprecated fields and duplicate ports.

Each warning starts with the path of its field. Upstream: pkg/api/pod/warnings.go.
"""

from collections.abc import Iterator
from typing import Any

from kubesim.api.field import quote
from kubesim.apiserver.warnings import common
from kubesim.apiserver.warnings.paths import overlapping_paths
from kubesim.types import Object

BYTE_RESOURCES = ("memory", "ephemeral-storage")
_DEPRECATED_VOLUMES = {  # deprecated volume types: field -> (its name in the warning, the message)
    "photonPersistentDisk": ("photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    "gitRepo": ("gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    "scaleIO": ("scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    "flocker": ("flocker", "deprecated in v1.22, non-functional in v1.25+"),
    "storageos": ("storageOS", "deprecated in v1.22, non-functional in v1.25+"),
    "quobyte": ("quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    "glusterfs": ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    "cephfs": ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    "rbd": ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
}
_DEPRECATED_ANNOTATIONS = {
    "scheduler.alpha.kubernetes.io/critical-pod": 'non-functional in v1.16+; use the "priorityClassName" field instead',
    "security.alpha.kubernetes.io/sysctls": 'non-functional in v1.11+; use the "sysctls" field instead',
    "security.alpha.kubernetes.io/unsafe-sysctls": 'non-functional in v1.11+; use the "sysctls" field instead',
}
_SECCOMP = 'non-functional in v1.27+; use the "seccompProfile" field instead'
_NO_SELECTOR = "a null labelSelector results in matching no pod"
_REQUIRED, _PREFERRED = "requiredDuringSchedulingIgnoredDuringExecution", "preferredDuringSchedulingIgnoredDuringExecution"


def pod_warnings(pod: Object, path: str) -> Iterator[str]:
    """The warnings about a Pod or a template. ``path`` is the prefix of their field paths: empty, or ending in a dot."""
    spec, spec_path = pod.get("spec") or {}, f"{path}spec"
    annotations = (pod.get("metadata") or {}).get("annotations") or {}
    if "nodeSelector" in spec or "affinity" in spec or "topologySpreadConstraints" in spec:
        yield from _scheduling_warnings(spec, spec_path)
    for key, text in _DEPRECATED_ANNOTATIONS.items():
        if key in annotations:
            yield f"{path}metadata.annotations[{key}]: {text}"
    if volumes := spec.get("volumes"):
        yield from _volume_warnings(spec, spec_path)
        yield from overlapping_paths(volumes)
    if aliases := spec.get("hostAliases"):
        yield from _duplicate_warnings(aliases, "ip", f"{spec_path}.hostAliases")
    if secrets := spec.get("imagePullSecrets"):
        yield from _duplicate_warnings(secrets, "name", f"{spec_path}.imagePullSecrets")
        for index, secret in enumerate(secrets):
            if not secret.get("name"):
                yield f'{spec_path}.imagePullSecrets[{index}].name: invalid empty name ""'
    if overhead := spec.get("overhead"):
        yield from common.fractional_byte_warnings(overhead, f"{spec_path}.overhead", BYTE_RESOURCES)
    if annotations:
        yield from _security_annotation_warnings(spec, annotations, f"{path}metadata.annotations")
    yield from _all_container_warnings(spec, spec_path)
    if (spec.get("terminationGracePeriodSeconds") or 0) < 0:
        yield f"{spec_path}.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1"
    if affinity := spec.get("affinity"):
        yield from _pod_affinity_warnings(affinity, f"{spec_path}.affinity")
    for index, server in enumerate((spec.get("dnsConfig") or {}).get("nameservers") or ()):
        yield from common.address(server, f"{spec_path}.dnsConfig.nameservers[{index}]")
    for index, alias in enumerate(spec.get("hostAliases") or ()):
        yield from common.address(alias.get("ip", ""), f"{spec_path}.hostAliases[{index}].ip")


def _scheduling_warnings(spec: Object, spec_path: str) -> Iterator[str]:
    for key in sorted(spec.get("nodeSelector") or ()):
        yield from common.deprecated_label_warnings(key, f"{spec_path}.nodeSelector[{key}]")
    affinity = (spec.get("affinity") or {}).get("nodeAffinity") or {}
    item_path = f"{spec_path}.affinity.nodeAffinity"
    yield from common.node_terms_warnings(
        (affinity.get(_REQUIRED) or {}).get("nodeSelectorTerms"), f"{item_path}.{_REQUIRED}.nodeSelectorTerms"
    )
    for index, term in enumerate(affinity.get(_PREFERRED) or ()):
        yield from common.node_term_warnings(
            term.get("preference") or {}, f"{item_path}.{_PREFERRED}[{index}].preference", with_values=True
        )
    for index, constraint in enumerate(spec.get("topologySpreadConstraints") or ()):
        item_path = f"{spec_path}.topologySpreadConstraints[{index}]"
        yield from common.deprecated_label_key_warnings(constraint.get("topologyKey", ""), f"{item_path}.topologyKey")
        if constraint.get("labelSelector") is None:
            yield f"{item_path}.labelSelector: {_NO_SELECTOR}"


def _volume_warnings(spec: Object, spec_path: str) -> Iterator[str]:
    for index, volume in enumerate(spec.get("volumes") or ()):
        for field, (name, text) in _DEPRECATED_VOLUMES.items():
            if volume.get(field) is not None:
                yield f"{spec_path}.volumes[{index}].{name}: {text}"
        claim = (volume.get("ephemeral") or {}).get("volumeClaimTemplate")
        if claim:
            yield from claim_warnings(claim.get("spec") or {}, f"{spec_path}.volumes[{index}].ephemeral.volumeClaimTemplate.spec")


def claim_warnings(spec: Object, path: str) -> Iterator[str]:
    for part in ("requests", "limits"):
        yield from common.fractional_byte_warnings((spec.get("resources") or {}).get(part), f"{path}.resources.{part}", ("storage",))


def _duplicate_warnings(items: Any, key: str, path: str) -> Iterator[str]:
    seen: set[str] = set()
    for index, item in enumerate(items):
        text = item.get(key, "")
        if text in seen:
            yield f"{path}[{index}].{key}: duplicate {key} {quote(text)}"
        seen.add(text)


def _security_annotation_warnings(spec: Object, annotations: Object, path: str) -> Iterator[str]:
    key = "seccomp.security.alpha.kubernetes.io/pod"
    if key in annotations and (spec.get("securityContext") or {}).get("seccompProfile") is None:
        yield f"{path}[{key}]: {_SECCOMP}"
    for field in ("initContainers", "containers"):
        for container in spec.get(field) or ():
            context = container.get("securityContext") or {}
            key = f"container.seccomp.security.alpha.kubernetes.io/{container['name']}"
            if key in annotations and context.get("seccompProfile") is None:
                yield f"{path}[{key}]: {_SECCOMP}"
            key = f"container.apparmor.security.beta.kubernetes.io/{container['name']}"
            if key in annotations and context.get("appArmorProfile") is None:
                yield f'{path}[{key}]: deprecated since v1.30; use the "appArmorProfile" field instead'


def _all_container_warnings(spec: Object, spec_path: str) -> Iterator[str]:
    ports = []
    for field in ("initContainers", "containers", "ephemeralContainers"):
        if spec.get(field):
            for index, container in enumerate(spec[field]):
                item_path = f"{spec_path}.{field}[{index}]"
                yield from _container_warnings(container, item_path)
                for number, port in enumerate(container.get("ports") or ()):
                    ports.append((port, f"{item_path}.ports[{number}]"))
    if ports:
        yield from _port_warnings(ports)


def _container_warnings(container: Object, path: str) -> Iterator[str]:
    resources = container.get("resources") or {}
    for name in BYTE_RESOURCES:
        for part in ("limits", "requests"):
            if name in (resources.get(part) or ()):
                yield from common.fractional_byte_warnings(resources[part], f"{path}.resources.{part}", (name,))
    seen: set[str] = set()
    for index, variable in enumerate(container.get("env") or ()):
        name = variable["name"]
        value, self_reference = variable.get("value", ""), f"$({name})"  # a value that extends the previous definition is fine
        if name in seen and (variable.get("valueFrom") is not None or self_reference not in value or value == self_reference):
            yield f"{path}.env[{index}]: hides previous definition of {quote(name)}, which may be dropped when using apply"
        seen.add(name)


def _port_warnings(ports: list[tuple[Object, str]]) -> Iterator[str]:
    """Warnings about duplicate ports and port names, across all containers."""
    by_port: dict[tuple[Any, Any], list[tuple[Object, str]]] = {}
    for port, path in ports:
        host_ip, host_port = port.get("hostIP", ""), port.get("hostPort", 0)
        if host_ip and not host_port:
            yield f"{path}: hostIP set without hostPort: {_go_port_text(port)}"
        others = by_port.setdefault((port.get("containerPort"), port.get("protocol")), [])
        for other, other_path in others:
            other_ip, other_port = other.get("hostIP", ""), other.get("hostPort", 0)
            if (host_ip, host_port) == (other_ip, other_port):
                yield f"{path}: duplicate port definition with {other_path}"
            elif not host_port or not other_port:
                yield f"{path}: overlapping port definition with {other_path}"
            elif host_port == other_port and bool(host_ip) is not bool(other_ip):
                yield f"{path}: dangerously ambiguous port definition with {other_path}"
        others.append((port, path))
    first_path_by_name: dict[str, str] = {}
    for port, path in ports:
        name = port.get("name")
        if name and name in first_path_by_name:
            first = first_path_by_name[name]
            yield f"{path}: duplicate port name {quote(name)} with {first}, services and probes that select ports by name will use {first}"
        elif name:
            first_path_by_name[name] = path


def _go_port_text(port: Object) -> str:
    """Format a container port as Go prints the struct."""
    fields = {"Name": "name", "HostPort": "hostPort", "ContainerPort": "containerPort", "Protocol": "protocol", "HostIP": "hostIP"}
    zeros = {"hostPort": 0}
    return "{" + " ".join(f"{shown}:{port.get(name, zeros.get(name, ''))}" for shown, name in fields.items()) + "}"


def _pod_affinity_warnings(affinity: Object, path: str) -> Iterator[str]:
    for kind in ("podAffinity", "podAntiAffinity"):
        terms = affinity.get(kind) or {}
        for index, term in enumerate(terms.get(_REQUIRED) or ()):
            if term.get("labelSelector") is None:
                yield f"{path}.{kind}.{_REQUIRED}[{index}].labelSelector: {_NO_SELECTOR}"
        for index, weighted in enumerate(terms.get(_PREFERRED) or ()):
            if (weighted.get("podAffinityTerm") or {}).get("labelSelector") is None:
                yield f"{path}.{kind}.{_PREFERRED}[{index}].podAffinityTerm.labelSelector: {_NO_SELECTOR}"
