"""Parses a Pod's spec into what the kubelet needs: requests, host ports, QoS class, referenced objects, probes and status templates.

``ParsedPodSpec`` is the result for a Pod, and ``ParsedContainerSpec`` for each of its containers. The result is cached and shared by all
Pods of a template, so it contains nothing that is specific to one Pod. The Pods of a ReplicaSet share one ``containers`` list object, and
binding a Pod does not copy it, so the identity of that list is the cache key.

Upstream: pkg/apis/core/v1/helper/qos, k8s.io/component-helpers/resource (PodRequests), pkg/kubelet/status.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Any, NamedTuple

from kubesim.api.memo import evict_if_full
from kubesim.api.resizes import ResourcesByName, resources_by_name
from kubesim.api.resources import pod_requests, qos_class, quantities_of
from kubesim.kernel.time import SECOND
from kubesim.kubelet.container_config import config_error
from kubesim.kubelet.image_names import image_reference_error
from kubesim.kubelet.shell.programs import CommandRun
from kubesim.types import Object

INIT, SIDECAR, APP, EPHEMERAL = 0, 1, 2, 3  # the kinds of containers; APP is a regular container
SPEC_FIELD_BY_KIND = ("initContainers", "initContainers", "containers", "ephemeralContainers")  # the spec field of each kind
STARTUP, READINESS, LIVENESS = 0, 1, 2  # the kinds of probes
PROBE_FIELDS = ("startupProbe", "readinessProbe", "livenessProbe")
PROBE_NAMES = ("Startup", "Readiness", "Liveness")
RESTART_ALL = "RestartAllContainers"  # an action of a restart rule
CACHE_SIZE_MAX = 8192
# The volume types that the kubelet mounts without a plugin.
BUILT_IN_VOLUMES = frozenset(("emptyDir", "hostPath", "configMap", "secret", "projected", "downwardAPI", "image"))
# The fields of a spec that ``ParsedPodSpec.matches`` compares by value.
_COMPARED_FIELDS = (
    "restartPolicy", "terminationGracePeriodSeconds", "activeDeadlineSeconds", "hostNetwork", "readinessGates", "securityContext",
    "resourceClaims", "overhead", "resources",
)  # fmt: skip
_name_of = attrgetter("name")


class Command(NamedTuple):
    """The words of a command that starts with a program of the shell, and what it does apart from any Pod."""

    words: Sequence[str]
    run: CommandRun


def _command(words: Sequence[str], container: Object, is_main: bool) -> Command | None:
    if not words:
        return None
    from kubesim.kubelet.commands import run_without_pod  # a replay needs no shell

    run = run_without_pod(words, container, is_main)
    return None if run is None else Command(words, run)


def _exec_command(handler: Object | None, container: Object) -> Command | None:
    """Return the command of a probe or a lifecycle hook."""
    action = (handler or {}).get("exec") or {}
    return _command(action.get("command") or (), container, is_main=False)


class ParsedProbe:
    """A probe's timing and thresholds, with upstream's defaults.

    ``handler`` is "httpGet", "tcpSocket", "grpc" or "", and ``action`` is that field. ``port`` is the number of its port, or 0.
    ``unknown_port`` is a port name that its container lacks, or "".
    """

    __slots__ = (
        "action", "command", "failure_threshold", "grace_ns", "handler", "initial_delay_ns", "kind", "period_ns", "port",
        "success_threshold", "timeout_ns", "unknown_port",
    )  # fmt: skip

    def __init__(self, kind: int, probe: Object, container: Object) -> None:
        self.kind = kind
        self.initial_delay_ns = (probe.get("initialDelaySeconds") or 0) * SECOND
        self.period_ns = (probe.get("periodSeconds") or 10) * SECOND
        self.success_threshold: int = probe.get("successThreshold") or 1
        self.failure_threshold: int = probe.get("failureThreshold") or 3
        self.timeout_ns = (probe.get("timeoutSeconds") or 1) * SECOND
        self.command = _exec_command(probe, container)
        self.handler = next((name for name in ("httpGet", "tcpSocket", "grpc") if probe.get(name)), "")
        self.action: Object = probe.get(self.handler) or {}
        port = str(self.action.get("port") or 0)
        named_ports = {each.get("name"): each.get("containerPort", 0) for each in container.get("ports") or ()}
        self.port: int = int(port) if port.isdecimal() else named_ports.get(port, 0)
        self.unknown_port = "" if port.isdecimal() or port in named_ports else port
        grace = probe.get("terminationGracePeriodSeconds")
        self.grace_ns: int | None = None if grace is None else grace * SECOND


@dataclass(slots=True, eq=False)
class ObjectRef:
    """A reference to a ConfigMap or Secret that must exist before a volume can be mounted or a container can start.

    ``key`` is empty if no particular key is required. ``volume`` is empty for a reference from an environment variable.
    """

    resource: str
    name: str
    key: str = ""
    volume: str = ""


_INITIALIZING, _CREATING = {"waiting": {"reason": "PodInitializing"}}, {"waiting": {"reason": "ContainerCreating"}}


class ParsedContainerSpec:
    """The parsed spec of one container.

    ``pod_restart`` is the Pod's restart policy. With ``has_init``, the container's first waiting reason is PodInitializing.

    Attributes:
        index: Its position in the Pod, counting init containers first, then regular containers, then ephemeral containers.
        kind: ``INIT``, ``SIDECAR``, ``APP`` or ``EPHEMERAL``.
        restart: Its effective restart policy.
        probes: Its startup, readiness and liveness probe, each None if it has none.
        env_refs: The ConfigMaps and Secrets that its environment requires.
        command: Its command and arguments, if the shell has that program. ``post_start`` and ``pre_stop`` are those of its hooks.
        predicted_exit: The run of ``command``. Where that depends on the Pod, the model gets a copy of this object with the Pod's run.
        rules: Its ``restartPolicyRules``.
    """

    __slots__ = (
        "command",
        "config_error",
        "creation_can_fail",
        "env_refs",
        "falls_back_to_log",
        "field_path",
        "has_post_start",
        "has_pre_stop",
        "has_probes",
        "has_sub_path_expr",
        "image",
        "image_error",
        "image_present_message",
        "index",
        "initial_status",
        "kind",
        "name",
        "pod_limits",
        "post_start",
        "pre_stop",
        "pre_stop_sleep_ns",
        "predicted_exit",
        "probes",
        "pull_policy",
        "restart",
        "rules",
        "running_status_template",
        "spec",
    )  # fmt: skip

    def __init__(self, index: int, kind: int, spec: Object, pod_restart: str, has_init: bool) -> None:
        self.index = index
        self.kind = kind
        self.spec = spec
        self.name: str = spec["name"]
        self.image: str = spec.get("image", "")
        self.field_path = f"spec.{SPEC_FIELD_BY_KIND[kind]}{{{self.name}}}"
        self.pull_policy: str = spec.get("imagePullPolicy") or default_pull_policy(self.image)
        self.restart = _restart_policy(kind, spec, pod_restart)
        self.rules = tuple(map(_restart_rule, spec["restartPolicyRules"])) if spec.get("restartPolicyRules") else ()
        self.probes: tuple[ParsedProbe | None, ...] = (None, None, None)
        if kind in (SIDECAR, APP) and not spec.keys().isdisjoint(PROBE_FIELDS):
            self.probes = tuple(
                ParsedProbe(probe_kind, spec[field], spec) if spec.get(field) else None for probe_kind, field in enumerate(PROBE_FIELDS)
            )
        self.has_probes = any(self.probes)
        lifecycle = spec.get("lifecycle") or {}
        self.has_post_start = bool(lifecycle.get("postStart"))
        self.has_pre_stop = bool(lifecycle.get("preStop"))
        self.post_start = _exec_command(lifecycle["postStart"], spec) if self.has_post_start else None
        self.pre_stop = _exec_command(lifecycle["preStop"], spec) if self.has_pre_stop else None
        self.pre_stop_sleep_ns = _sleep_ns(lifecycle["preStop"]) if self.has_pre_stop else 0
        self.env_refs = tuple(_env_refs(spec)) if "env" in spec or "envFrom" in spec else ()
        self.command = _command([*(spec.get("command") or ()), *(spec.get("args") or ())], spec, is_main=True)
        self.predicted_exit = self.command.run if self.command else None
        self.falls_back_to_log = spec.get("terminationMessagePolicy") == "FallbackToLogsOnError"
        self.has_sub_path_expr = any("subPathExpr" in mount for mount in spec.get("volumeMounts") or ())
        self.config_error = ""  # set by ``ParsedPodSpec``, because it depends on the Pod's securityContext
        self.pod_limits: Mapping[str, str] = {}  # the Pod-level limits, which ``ParsedPodSpec`` sets too
        self.image_error = image_reference_error(self.image)
        self.creation_can_fail = bool(self.env_refs or self.image_error or self.pull_policy == "Never" or self.has_sub_path_expr)
        self.image_present_message = f'Container image "{self.image}" already present on machine and can be accessed by the pod'
        waiting = _INITIALIZING if has_init else _CREATING
        status = {"name": self.name, "state": {}, "lastState": {}, "ready": False, "restartCount": 0, "image": self.image, "imageID": ""}
        from_spec = _status_from_spec(spec)
        self.initial_status: Object = {**status, "state": waiting, "started": False, **from_spec}
        self.running_status_template: Object = {**status, "ready": True, "containerID": "", "started": True, **from_spec}


class RestartRule(NamedTuple):
    """One of a container's ``restartPolicyRules``. With ``is_in`` it matches the exit codes in ``codes``, and otherwise all others."""

    action: str
    is_in: bool
    codes: frozenset[int]


def _sleep_ns(hook: Object) -> int:
    """Return the time of a lifecycle hook's ``sleep`` action, or 0."""
    seconds: int = (hook.get("sleep") or {}).get("seconds") or 0
    return seconds * SECOND


def _restart_rule(rule: Object) -> RestartRule:
    codes = rule["exitCodes"]
    return RestartRule(rule["action"], codes["operator"] == "In", frozenset(codes.get("values") or ()))


def _restart_policy(kind: int, spec: Object, pod_restart: str) -> str:
    """A container's effective restart policy. Under Always, an init container is restarted only after a failure."""
    if kind == SIDECAR:
        return "Always"
    if kind == EPHEMERAL:
        return "Never"
    policy = spec.get("restartPolicy") or pod_restart
    return "OnFailure" if kind == INIT and policy == "Always" else policy


def _status_from_spec(spec: Object) -> Object:
    """The parts of a container status that repeat the spec: allocated resources and mounts, as kubelets of v1.36 report them."""
    from_spec: Object = {}
    resources = spec.get("resources") or {}
    if resources.get("requests"):
        from_spec["allocatedResources"] = resources["requests"]
    if resources:
        from_spec["resources"] = resources
    if mounts := spec.get("volumeMounts"):
        from_spec["volumeMounts"] = [_mount_status(mount) for mount in mounts]
    return from_spec


def _mount_status(mount: Object) -> Object:
    status = {"name": mount["name"], "mountPath": mount["mountPath"]}
    if mount.get("readOnly"):
        status |= {"readOnly": True, "recursiveReadOnly": mount.get("recursiveReadOnly", "Disabled")}
    return status


def default_pull_policy(image: str) -> str:
    """Return upstream's default imagePullPolicy, for objects that skipped defaulting: Always if the tag is latest or missing."""
    name, _, digest = image.partition("@")
    tag = name.rpartition("/")[2].partition(":")[2]
    return "IfNotPresent" if digest or (tag and tag != "latest") else "Always"


def required_config_refs(spec: Object) -> list[ObjectRef]:
    """The ConfigMaps and Secrets without which a Pod cannot start."""
    refs = [ref for volume in spec.get("volumes") or () for ref in _volume_refs(volume)]
    return refs + [ref for each in (*(spec.get("initContainers") or ()), *spec["containers"]) for ref in _env_refs(each)]


def _env_refs(spec: Object) -> list[ObjectRef]:
    refs = []
    for source in spec.get("envFrom") or ():
        for field, resource in (("configMapRef", "configmaps"), ("secretRef", "secrets")):
            reference = source.get(field)
            if reference and not reference.get("optional"):
                refs.append(ObjectRef(resource, reference["name"]))
    for variable in spec.get("env") or ():
        origin = variable.get("valueFrom") or {}
        for field, resource in (("configMapKeyRef", "configmaps"), ("secretKeyRef", "secrets")):
            reference = origin.get(field)
            if reference and not reference.get("optional"):
                refs.append(ObjectRef(resource, reference["name"], reference.get("key", "")))
    return refs


def _volume_refs(volume: Object) -> list[ObjectRef]:
    """The ConfigMaps and Secrets that a volume requires."""
    volume_name = volume["name"]
    projected_sources = (volume.get("projected") or {}).get("sources") or ()
    refs = []
    for field, resource, direct_name_field in (("configMap", "configmaps", "name"), ("secret", "secrets", "secretName")):
        direct = volume.get(field)
        sources = [(direct, direct_name_field)] if direct else []
        sources += [(source[field], "name") for source in projected_sources if source.get(field)]
        for source, name_field in sources:
            if not source.get("optional"):
                object_name = source.get(name_field, "")
                refs.append(ObjectRef(resource, object_name, volume=volume_name))
                refs += [ObjectRef(resource, object_name, item["key"], volume_name) for item in source.get("items") or ()]
    return refs


def required_bundles(volume: Object) -> list[Object]:
    """The sources of a projected volume that need a ClusterTrustBundle."""
    sources = [source.get("clusterTrustBundle") for source in (volume.get("projected") or {}).get("sources") or ()]
    return [source for source in sources if source and not source.get("optional")]


def _needs_plugin(volume: Object) -> bool:
    return BUILT_IN_VOLUMES.isdisjoint(volume) or bool(required_bundles(volume))


def _host_ports(spec: Object) -> tuple[tuple[str, str, int], ...]:
    """Return the (host IP, protocol, port) of each host port of the regular and sidecar containers."""
    ports = []
    containers = spec["containers"]
    if spec.get("initContainers"):
        containers = containers + [each for each in spec["initContainers"] if each.get("restartPolicy") == "Always"]
    for container in containers:
        for port in container.get("ports") or ():
            if port.get("hostPort"):
                ports.append((port.get("hostIP") or "0.0.0.0", port.get("protocol", "TCP"), port["hostPort"]))
    return tuple(ports)


class ParsedPodSpec:
    """The parsed spec of a Pod, shared by all Pods of one template.

    ``ephemeral_names`` are the names of the Pod's existing ephemeral containers, in order.

    Attributes:
        ephemeral: The request for ephemeral storage, in bytes. (``has_ephemeral`` and ``ephemeral_order`` are about ephemeral containers.)
        scalars: The (name, amount) of the requests other than CPU, memory and ephemeral storage.
        may_restart_all: Whether a container has a restart rule with the action RestartAllContainers.
        volume_refs: The ConfigMaps and Secrets that the volumes require.
        plugin_volumes: The volumes that need a ``VolumePlugin``, such as PersistentVolumeClaims.
        app_order: The indexes of the regular containers, in the order of their statuses.
        initial_statuses: ``containerStatuses`` before any container has started.
        conditions_cache: Rendered Pod conditions, shared by all templates with the same container names.
    """

    __slots__ = (
        "_applied",
        "active_deadline_ns",
        "all_indexes",
        "app_order",
        "conditions_cache",
        "containers",
        "cpu",
        "empty_dirs",
        "ephemeral",
        "ephemeral_order",
        "grace_ns",
        "has_cacheable_conditions",
        "has_ephemeral",
        "has_init",
        "host_network",
        "host_ports",
        "initial_init_statuses",
        "initial_statuses",
        "may_restart_all",
        "memory",
        "plugin_volumes",
        "qos",
        "readiness_gates",
        "requests",
        "restart_policy",
        "scalars",
        "spec",
        "spec_copy",
        "volume_refs",
    )  # fmt: skip

    def __init__(self, spec: Object, ephemeral_names: Sequence[str] = ()) -> None:
        self.spec = spec
        # The cache writes each Pod's nodeName into this copy. A single comparison then shows whether that Pod has the same spec.
        self.spec_copy = dict(spec)
        self.restart_policy: str = spec.get("restartPolicy") or "Always"
        init = spec.get("initContainers") or ()
        self.has_init = bool(init)
        ephemeral = spec.get("ephemeralContainers") or ()
        if ephemeral_names:  # existing ephemeral containers keep their index, wherever a patch inserts new ones
            names = ephemeral_names
            ephemeral = sorted(ephemeral, key=lambda each: names.index(each["name"]) if each["name"] in names else len(names))
        self.has_ephemeral = bool(ephemeral)
        self.containers = _parse_containers(init, spec["containers"], ephemeral, self.restart_policy)
        self.may_restart_all = False
        for container in self.containers:
            for rule in container.rules:
                self.may_restart_all |= rule.action == RESTART_ALL
            container.config_error = config_error(container.spec, spec)
            container.creation_can_fail |= bool(container.config_error)
        if "resources" in spec:
            for container in self.containers:
                container.pod_limits = quantities_of(spec, "limits")
        self._applied: ResourcesByName | None = None
        self.all_indexes = tuple(range(len(self.containers)))
        self.requests = {name: amount for name, amount in pod_requests(spec).items() if amount}
        self.cpu = self.requests.get("cpu", 0)
        self.memory = self.requests.get("memory", 0)
        self.ephemeral = self.requests.get("ephemeral-storage", 0)
        self.scalars = tuple([(k, v) for k, v in self.requests.items() if k not in ("cpu", "memory", "ephemeral-storage")])
        self.host_ports = _host_ports(spec)
        self.qos = qos_class(spec)
        self.host_network = bool(spec.get("hostNetwork"))
        grace = spec.get("terminationGracePeriodSeconds")
        self.grace_ns = (30 if grace is None else grace) * SECOND
        deadline = spec.get("activeDeadlineSeconds")
        self.active_deadline_ns: int | None = None if deadline is None else deadline * SECOND
        self.readiness_gates = tuple(gate["conditionType"] for gate in spec["readinessGates"]) if spec.get("readinessGates") else ()
        # Whether the conditions of a Pod that starts normally depend on nothing but timestamps, and so can be cached.
        self.has_cacheable_conditions = not (self.has_init or self.has_ephemeral or self.readiness_gates or self.may_restart_all)
        volumes = spec.get("volumes") or ()
        self.empty_dirs = tuple(volume["name"] for volume in volumes if "emptyDir" in volume) if volumes else ()
        self.volume_refs = tuple(ref for volume in volumes for ref in _volume_refs(volume)) if volumes else ()
        self.plugin_volumes = tuple(filter(_needs_plugin, volumes)) if volumes else ()
        # upstream sorts container statuses by name, except those of init containers
        ordered = sorted(self.containers, key=_name_of)
        self.app_order = tuple([each.index for each in ordered if each.kind == APP])
        self.ephemeral_order = tuple(each.index for each in ordered if each.kind == EPHEMERAL) if ephemeral else ()
        self.initial_statuses: list[Any] = [self.containers[index].initial_status for index in self.app_order]
        self.initial_init_statuses: list[Any] = []
        if init:
            self.initial_init_statuses = [each.initial_status for each in self.containers if each.kind in (INIT, SIDECAR)]
        self.conditions_cache: dict[Any, Any] = {}

    @property
    def applied(self) -> ResourcesByName:
        """The resources that are in effect. They differ from those of ``spec`` only while a resize is in progress."""
        if self._applied is None:
            self._applied = resources_by_name(self.spec)
        return self._applied

    def set_applied(self, applied: ResourcesByName) -> None:
        """Let the resources in effect, which the statuses report, differ from those of ``spec``. Only for an object of one Pod."""
        self._applied = applied
        for container in self.containers:
            if applied.get(container.name):
                container.running_status_template["resources"] = applied[container.name]
            else:
                container.running_status_template.pop("resources", None)

    def matches(self, spec: Object) -> bool:
        """Whether a spec with the same ``containers`` list also agrees in all other fields that are parsed here.

        Scheduling fields are not compared: each Pod of a DaemonSet has its own affinity.
        """
        cached_spec = self.spec
        # The Pods of one template share these lists, so a test of identity spares comparing their contents.
        if spec.get("initContainers") is not cached_spec.get("initContainers") or spec.get("volumes") is not cached_spec.get("volumes"):
            return False
        values = list(map(spec.get, _COMPARED_FIELDS))
        cached_values = list(map(cached_spec.get, _COMPARED_FIELDS))
        return values == cached_values


def _parse_containers(init: Any, regular: Any, ephemeral: Any, restart_policy: str) -> tuple[ParsedContainerSpec, ...]:
    containers: list[ParsedContainerSpec] = []
    for spec in init:
        kind = SIDECAR if spec.get("restartPolicy") == "Always" else INIT
        containers.append(ParsedContainerSpec(len(containers), kind, spec, restart_policy, has_init=True))
    for spec in regular:
        containers.append(ParsedContainerSpec(len(containers), APP, spec, restart_policy, has_init=bool(init)))
    for spec in ephemeral:
        containers.append(ParsedContainerSpec(len(containers), EPHEMERAL, spec, restart_policy, has_init=False))
    return tuple(containers)


class ParsedSpecCache:
    """Caches ``ParsedPodSpec`` by the id of the ``containers`` list. An entry keeps that list alive, so its id cannot be reused."""

    __slots__ = ("_conditions_caches", "_entries")

    def __init__(self) -> None:
        self._entries: dict[int, ParsedPodSpec] = {}
        # Keyed by container names, which are the only part of a spec that the cached conditions mention.
        self._conditions_caches: dict[tuple[str, ...], dict[Any, Any]] = {}

    def of(self, spec: Object, ephemeral_names: Sequence[str] = ()) -> ParsedPodSpec:
        """Return the parsed form of a Pod's spec, in O(1) if its template is cached.

        ``ephemeral_names`` are the names of the Pod's existing ephemeral containers, in order.
        """
        if spec.get("ephemeralContainers"):  # such a spec is specific to one Pod, and would replace the template's cache entry
            return ParsedPodSpec(spec, ephemeral_names)
        containers = spec["containers"]
        parsed = self._entries.get(id(containers))
        if parsed is not None and parsed.spec["containers"] is containers:
            spec_copy = parsed.spec_copy
            spec_copy["nodeName"] = spec.get("nodeName")
            if spec_copy == spec or parsed.matches(spec):
                return parsed
        parsed = ParsedPodSpec(spec)
        evict_if_full(self._conditions_caches, CACHE_SIZE_MAX)
        container_names = tuple(map(_name_of, parsed.containers))
        parsed.conditions_cache = self._conditions_caches.setdefault(container_names, parsed.conditions_cache)
        self._entries.pop(id(containers), None)
        evict_if_full(self._entries, CACHE_SIZE_MAX)
        self._entries[id(containers)] = parsed
        return parsed
