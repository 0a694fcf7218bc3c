"""A Pod's spec, parsed into what the kubelet needs: requests, host ports, QoS class, volume dependencies, probes and status templates.

The result is cached per template. The Pods of a ReplicaSet share one ``containers`` list object, and binding a Pod does not copy it, so the
identity of that list is the cache key. Nothing here is specific to a single Pod.

Upstream: pkg/apis/core/v1/helper/qos, k8s.io/component-helpers/resource (PodRequests), pkg/kubelet/status.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

from kubesim.api.memo import make_room
from kubesim.api.resources import pod_requests, qos_class
from kubesim.kernel.time import SECOND
from kubesim.kubelet.commands import ending_of
from kubesim.kubelet.container_config import config_error
from kubesim.kubelet.image_names import why_invalid
from kubesim.types import Object

INIT, SIDECAR, APP, EPHEMERAL = 0, 1, 2, 3
FIELDS = ("initContainers", "initContainers", "containers", "ephemeralContainers")
STARTUP, READINESS, LIVENESS = 0, 1, 2
PROBE_FIELDS = ("startupProbe", "readinessProbe", "livenessProbe")
PROBE_NAMES = ("Startup", "Readiness", "Liveness")
RESTART_ALL = "RestartAllContainers"  # an action of a restart rule
FACTS_MAX = 8192
SERVED_VOLUMES = frozenset(("emptyDir", "hostPath", "configMap", "secret", "projected", "downwardAPI", "image"))


class ProbeFacts:
    """A probe's timing and thresholds, with upstream's defaults. ``exit_code`` is that of an obvious exec command such as ``false``."""

    __slots__ = ("exit_code", "failure_threshold", "grace_ns", "initial_delay_ns", "kind", "period_ns", "success_threshold")

    def __init__(self, kind: int, probe: Object) -> None:
        self.kind = kind
        self.initial_delay_ns = (probe.get("initialDelaySeconds") or 0) * SECOND
        self.period_ns = (probe.get("periodSeconds") or 10) * SECOND
        self.success_threshold: int = probe.get("successThreshold") or 1
        self.failure_threshold: int = probe.get("failureThreshold") or 3
        ending = ending_of((probe.get("exec") or {}).get("command") or ())
        self.exit_code = ending.code if ending else 0
        grace = probe.get("terminationGracePeriodSeconds")
        self.grace_ns: int | None = None if grace is None else grace * SECOND


class Need:
    """A ConfigMap or Secret that a volume or an environment variable requires. ``key`` is empty if no particular key is required."""

    __slots__ = ("key", "name", "resource", "volume")

    def __init__(self, resource: str, name: str, key: str = "", volume: str = "") -> None:
        self.resource = resource
        self.name = name
        self.key = key
        self.volume = volume


_INITIALIZING, _CREATING = {"waiting": {"reason": "PodInitializing"}}, {"waiting": {"reason": "ContainerCreating"}}


class ContainerFacts:
    """One container of a template. ``index`` counts the init containers first, then the regular ones, then the ephemeral ones."""

    __slots__ = (
        "config_error", "creating", "ending", "environment", "field_path", "has_post_start", "has_pre_stop", "has_probes", "image",
        "image_error", "index", "is_doubtful", "kind", "name", "pre_stop_sleep_ns", "present_message", "probes", "pull_policy", "restart",
        "rules", "running", "spec",
    )  # fmt: skip

    def __init__(self, index: int, kind: int, spec: Object, pod_restart: str, has_init: bool) -> None:
        self.index = index
        self.kind = kind
        self.spec = spec
        self.name: str = spec["name"]
        self.image: str = spec.get("image", "")
        self.field_path = f"spec.{FIELDS[kind]}{{{self.name}}}"
        self.pull_policy: str = spec.get("imagePullPolicy") or default_pull_policy(self.image)
        self.restart = _restart_policy(kind, spec, pod_restart)
        self.rules = tuple(map(_restart_rule, spec["restartPolicyRules"])) if spec.get("restartPolicyRules") else ()
        self.probes: tuple[ProbeFacts | None, ...] = (None, None, None)
        if kind in (SIDECAR, APP) and not spec.keys().isdisjoint(PROBE_FIELDS):
            self.probes = tuple(ProbeFacts(probe, spec[field]) if spec.get(field) else None for probe, field in enumerate(PROBE_FIELDS))
        self.has_probes = any(self.probes)
        lifecycle = spec.get("lifecycle") or {}
        self.has_post_start = bool(lifecycle.get("postStart"))
        self.has_pre_stop = bool(lifecycle.get("preStop"))
        self.pre_stop_sleep_ns = _sleep_ns(lifecycle["preStop"]) if self.has_pre_stop else 0
        self.environment = tuple(_environment_needs(spec))
        self.ending = ending_of([*(spec.get("command") or ()), *(spec.get("args") or ())])
        self.config_error = ""  # set by TemplateFacts, because it depends on the Pod's securityContext
        self.image_error = why_invalid(self.image)
        self.is_doubtful = bool(self.environment or self.image_error or self.pull_policy == "Never")  # whether its creation can fail
        self.present_message = f'Container image "{self.image}" already present on machine and can be accessed by the pod'
        waiting = _INITIALIZING if has_init else _CREATING
        status = {"name": self.name, "state": {}, "lastState": {}, "ready": False, "restartCount": 0, "image": self.image, "imageID": ""}
        tail = _status_tail(spec)
        self.creating: Object = {**status, "state": waiting, "started": False, **tail}
        self.running: Object = {**status, "ready": True, "containerID": "", "started": True, **tail}


class RestartRule(NamedTuple):
    """One of a container's ``restartPolicyRules``. It matches the exit ``codes`` if ``is_in``, and all others if not."""

    action: str
    is_in: bool
    codes: frozenset[int]


def _sleep_ns(hook: Object) -> int:
    """How long a lifecycle hook sleeps, by its ``sleep`` action or an obvious command; otherwise 0."""
    ending = ending_of((hook.get("exec") or {}).get("command") or ())
    seconds: int = (hook.get("sleep") or {}).get("seconds") or 0
    return ending.after_ns if ending else seconds * SECOND


def _restart_rule(rule: Object) -> RestartRule:
    codes = rule["exitCodes"]
    return RestartRule(rule["action"], codes["operator"] == "In", frozenset(codes.get("values") or ()))


def _restart_policy(kind: int, spec: Object, pod_restart: str) -> str:
    """A container's effective restart policy. Under Always, an init container is restarted only after a failure."""
    if kind == SIDECAR:
        return "Always"
    if kind == EPHEMERAL:
        return "Never"
    own = spec.get("restartPolicy") or pod_restart
    return "OnFailure" if kind == INIT and own == "Always" else own


def _status_tail(spec: Object) -> Object:
    """The parts of a container status that repeat the spec: allocated resources and mounts, as kubelets of v1.36 report them."""
    tail: Object = {}
    resources = spec.get("resources") or {}
    if resources.get("requests"):
        tail["allocatedResources"] = resources["requests"]
    if resources:
        tail["resources"] = resources
    if mounts := spec.get("volumeMounts"):
        tail["volumeMounts"] = [_mount_status(mount) for mount in mounts]
    return tail


def _mount_status(mount: Object) -> Object:
    status = {"name": mount["name"], "mountPath": mount["mountPath"]}
    if mount.get("readOnly"):
        status |= {"readOnly": True, "recursiveReadOnly": mount.get("recursiveReadOnly", "Disabled")}
    return status


def default_pull_policy(image: str) -> str:
    """Always for the tag latest (or none), else IfNotPresent: upstream's default, for objects that skipped defaulting."""
    name, _, digest = image.partition("@")
    tag = name.rpartition("/")[2].partition(":")[2]
    return "IfNotPresent" if digest or (tag and tag != "latest") else "Always"


def needs_of(spec: Object) -> list[Need]:
    """The ConfigMaps and Secrets without which a Pod cannot start."""
    needs = [need for volume in spec.get("volumes") or () for need in _volume_needs(volume)]
    return needs + [need for each in (*(spec.get("initContainers") or ()), *spec["containers"]) for need in _environment_needs(each)]


def _environment_needs(spec: Object) -> list[Need]:
    needs = []
    for source in spec.get("envFrom") or ():
        for field, resource in (("configMapRef", "configmaps"), ("secretRef", "secrets")):
            reference = source.get(field)
            if reference and not reference.get("optional"):
                needs.append(Need(resource, reference["name"]))
    for variable in spec.get("env") or ():
        origin = variable.get("valueFrom") or {}
        for field, resource in (("configMapKeyRef", "configmaps"), ("secretKeyRef", "secrets")):
            reference = origin.get(field)
            if reference and not reference.get("optional"):
                needs.append(Need(resource, reference["name"], reference.get("key", "")))
    return needs


def _volume_needs(volume: Object) -> list[Need]:
    """The ConfigMaps and Secrets that a volume requires."""
    name = volume["name"]
    sources = (volume.get("projected") or {}).get("sources") or ()
    needs = []
    for field, resource, name_field in (("configMap", "configmaps", "name"), ("secret", "secrets", "secretName")):
        direct = volume.get(field)
        found = [(direct, name_field)] if direct else []
        found += [(source[field], "name") for source in sources if source.get(field)]
        for source, key in found:
            if not source.get("optional"):
                items = source.get("items") or ()
                needs.append(Need(resource, source.get(key, ""), "", name))
                needs += [Need(resource, source.get(key, ""), item["key"], name) for item in items]
    return needs


def _host_ports(spec: Object) -> tuple[tuple[str, str, int], ...]:
    ports = []
    for container in [*spec["containers"], *(each for each in spec.get("initContainers") or () if each.get("restartPolicy") == "Always")]:
        for port in container.get("ports") or ():
            if port.get("hostPort"):
                ports.append((port.get("hostIP") or "0.0.0.0", port.get("protocol", "TCP"), port["hostPort"]))
    return tuple(ports)


class TemplateFacts:
    """The parsed spec of a Pod template. ``memo`` caches Pod conditions, and is shared by templates with the same container names."""

    __slots__ = (
        "active_deadline_ns",
        "all_indexes",
        "app_order",
        "comparand",
        "containers",
        "cpu",
        "creating_status",
        "empty_dirs",
        "ephemeral",
        "ephemeral_order",
        "grace_ns",
        "has_ephemeral",
        "has_init",
        "host_network",
        "host_ports",
        "init_creating_status",
        "is_plain",
        "is_usual",
        "may_restart_all",
        "memo",
        "memory",
        "qos",
        "readiness_gates",
        "requests",
        "restart_policy",
        "scalars",
        "spec",
        "unserved",
        "volume_needs",
    )  # fmt: skip

    def __init__(self, spec: Object, known: Sequence[str] = ()) -> None:
        self.spec = spec
        self.comparand = dict(spec)  # a copy that gets each Pod's nodeName, so that one dict comparison recognises the template
        self.restart_policy: str = spec.get("restartPolicy") or "Always"
        init = spec.get("initContainers") or ()
        self.has_init = bool(init)
        ephemeral = spec.get("ephemeralContainers") or ()
        if known:  # existing ephemeral containers keep their index, wherever a patch inserts new ones
            ephemeral = sorted(ephemeral, key=lambda each: known.index(each["name"]) if each["name"] in known else len(known))
        self.has_ephemeral = bool(ephemeral)
        self.containers = _containers(init, spec["containers"], ephemeral, self.restart_policy)
        has_probes = self.may_restart_all = False
        for container in self.containers:
            has_probes |= container.has_probes
            for rule in container.rules:
                self.may_restart_all |= rule.action == RESTART_ALL
            container.config_error = config_error(container.spec, spec)
            container.is_doubtful |= bool(container.config_error)
        self.all_indexes = tuple(range(len(self.containers)))
        self.requests = {name: amount for name, amount in pod_requests(spec).items() if amount}
        self.cpu = self.requests.get("cpu", 0)
        self.memory = self.requests.get("memory", 0)
        self.ephemeral = self.requests.get("ephemeral-storage", 0)
        self.scalars = tuple((k, v) for k, v in self.requests.items() if k not in ("cpu", "memory", "ephemeral-storage"))
        self.host_ports = _host_ports(spec)
        self.qos = qos_class(spec)
        self.host_network = bool(spec.get("hostNetwork"))
        grace = spec.get("terminationGracePeriodSeconds")
        self.grace_ns = (30 if grace is None else grace) * SECOND
        deadline = spec.get("activeDeadlineSeconds")
        self.active_deadline_ns: int | None = None if deadline is None else deadline * SECOND
        self.readiness_gates = tuple(gate["conditionType"] for gate in spec["readinessGates"]) if spec.get("readinessGates") else ()
        # Whether the conditions of a Pod that starts normally depend on nothing but timestamps, and so can be cached.
        self.is_plain = not (self.has_init or self.has_ephemeral or self.readiness_gates or self.may_restart_all)
        volumes = spec.get("volumes") or ()
        self.empty_dirs = tuple(volume["name"] for volume in volumes if "emptyDir" in volume) if volumes else ()
        self.volume_needs = tuple(need for volume in volumes for need in _volume_needs(volume)) if volumes else ()
        self.unserved = tuple(volume for volume in volumes if not SERVED_VOLUMES & volume.keys()) if volumes else ()
        # Whether the fast path of starting applies: no volume to wait for, no deadline and no probe.
        is_awaited = bool(self.volume_needs or self.unserved or deadline is not None or has_probes)
        self.is_usual = self.is_plain and not is_awaited
        # upstream sorts container statuses by name, except those of init containers
        ordered = sorted(self.containers, key=lambda each: each.name)
        self.app_order = tuple(each.index for each in ordered if each.kind == APP)
        self.ephemeral_order = tuple(each.index for each in ordered if each.kind == EPHEMERAL) if ephemeral else ()
        self.creating_status: list[Any] = [self.containers[index].creating for index in self.app_order]
        self.init_creating_status: list[Any] = [each.creating for each in self.containers if each.kind < APP] if init else []
        self.memo: dict[Any, Any] = {}

    def matches(self, spec: Object) -> bool:
        """Whether a spec with the same ``containers`` list also agrees in all other fields that are parsed here.

        Scheduling fields are not compared: each Pod of a DaemonSet has its own affinity.
        """
        own = self.spec
        return (
            spec.get("initContainers") is own.get("initContainers")
            and spec.get("volumes") is own.get("volumes")
            and spec.get("restartPolicy") == own.get("restartPolicy")
            and spec.get("terminationGracePeriodSeconds") == own.get("terminationGracePeriodSeconds")
            and spec.get("activeDeadlineSeconds") == own.get("activeDeadlineSeconds")
            and spec.get("hostNetwork") == own.get("hostNetwork")
            and spec.get("readinessGates") == own.get("readinessGates")
            and spec.get("securityContext") == own.get("securityContext")
            and spec.get("resourceClaims") == own.get("resourceClaims")
            and spec.get("overhead") == own.get("overhead")
            and spec.get("resources") == own.get("resources")
        )


def _containers(init: Any, ordinary: Any, ephemeral: Any, restart_policy: str) -> tuple[ContainerFacts, ...]:
    found: list[ContainerFacts] = []
    for spec in init:
        kind = SIDECAR if spec.get("restartPolicy") == "Always" else INIT
        found.append(ContainerFacts(len(found), kind, spec, restart_policy, True))
    for spec in ordinary:
        found.append(ContainerFacts(len(found), APP, spec, restart_policy, bool(init)))
    for spec in ephemeral:
        found.append(ContainerFacts(len(found), EPHEMERAL, spec, restart_policy, False))
    return tuple(found)


class FactsCache:
    """Caches ``TemplateFacts`` by the id of the ``containers`` list. An entry keeps that list alive, so its id cannot be reused."""

    __slots__ = ("_entries", "_memos")

    def __init__(self) -> None:
        self._entries: dict[int, TemplateFacts] = {}
        self._memos: dict[tuple[str, ...], dict[Any, Any]] = {}  # by container names, which is all that the cached conditions mention

    def of(self, spec: Object, known: Sequence[str] = ()) -> TemplateFacts:
        """Parse a Pod's spec, in O(1) for a known template. ``known`` are the names of the Pod's existing ephemeral containers, in order.
        """
        if spec.get("ephemeralContainers"):  # not cached: it is specific to one Pod, but shares the template's key
            return TemplateFacts(spec, known)
        containers = spec["containers"]
        facts = self._entries.get(id(containers))
        if facts is not None and facts.spec["containers"] is containers:
            comparand = facts.comparand
            comparand["nodeName"] = spec.get("nodeName")
            if comparand == spec or facts.matches(spec):
                return facts
        facts = TemplateFacts(spec)
        make_room(self._memos, FACTS_MAX)
        facts.memo = self._memos.setdefault(tuple(each.name for each in facts.containers), facts.memo)
        self._entries.pop(id(containers), None)
        make_room(self._entries, FACTS_MAX)
        self._entries[id(containers)] = facts
        return facts
