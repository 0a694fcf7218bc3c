"""``PodFacts``, the parsed form of a Pod spec, which all Pods of one template share, and ``PodFactsCache``, the cache of parsed specs.

The cache is keyed by the ``id`` of each spec field that plugins read. Objects are interned when they enter kubesim, so equal field values
are the same Python object even where each Pod has its own spec. "Pod terms" are a Pod's inter-Pod affinity and anti-affinity terms.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from kubesim._core.scheduler import reading
from kubesim._core.scheduler.placement import Demand
from kubesim._core.scheduler.pods import Facts
from kubesim._core.scheduler.pods import PodInfo as PodInfo  # noqa: PLC0414 - plugins import it from here
from kubesim.api.meta import without_field
from kubesim.api.release import DEFAULT_RELEASE, Release
from kubesim.api.resources import CPU_DEFAULT_MILLICORES, MEMORY_DEFAULT_BYTES, amount_of
from kubesim.scheduler.state.affinity_terms import NO_TERMS, affinity_terms_of, has_pod_terms
from kubesim.scheduler.state.node_rules import NO_RULES, NodeRules, rules_of
from kubesim.scheduler.state.pod_index import AffinityTerm
from kubesim.scheduler.state.requests import PodRequests, is_sidecar, requests_of
from kubesim.types import Labels, Object, ReadOnlyObject

PortKey = tuple[str, str, int]  # (ip, protocol, port)

DEFAULT_SCHEDULER_NAME = "default-scheduler"
ANY_ADDRESS = "0.0.0.0"
NO_LABELS: Labels = {}
SPEC_CACHE_ENTRIES_MAX = 16384  # the most entries in a cache of parsed specs; shrinks to 1
NODE_LOCAL_VOLUME_TYPES = frozenset(("configMap", "downwardAPI", "emptyDir", "hostPath", "projected", "secret"))
# The bits of ``PodFacts.features``, which say what a Pod uses. The scheduler skips a built-in plugin for Pods without that plugin's bit.
HOST_PORTS, STORAGE, DEVICES, SPREAD, POD_TERMS, IMAGES, NODE_NAME = map(
    int, (reading.HOST_PORTS, reading.STORAGE, reading.DEVICES, reading.SPREAD, reading.POD_TERMS, reading.IMAGES, reading.NODE_NAME)
)
TERMINAL_PHASES = ("Succeeded", "Failed")
_NO_TERMS_YET = ("", NO_TERMS)


class PodFacts(Facts):
    """A parsed Pod spec.

    ``same_requests_as`` is an already parsed spec with the same containers, whose requests and host ports are reused. ``node_rules`` has
    the spec's tolerations, node selector and node affinity, if they are parsed already.
    """

    __slots__ = ()
    requests_of: Callable[[Object], PodRequests] = staticmethod(requests_of)

    def __init__(self, spec: Object, same_requests_as: "PodFacts | None" = None, node_rules: NodeRules | None = None) -> None:
        self.spec = spec
        self.same_requests_as = same_requests_as
        self.requests: PodRequests = type(self).requests_of(spec) if same_requests_as is None else same_requests_as.requests
        self.host_ports: tuple[PortKey, ...] = host_ports(spec) if same_requests_as is None else same_requests_as.host_ports
        self.priority: int = spec.get("priority") or 0
        self.preemption_policy: str = spec.get("preemptionPolicy") or "PreemptLowerPriority"
        self.scheduler_name: str = spec.get("schedulerName") or DEFAULT_SCHEDULER_NAME
        self.node_rules = node_rules or rules_of(*_node_rule_fields(spec))
        gates, group, volumes = spec.get("schedulingGates"), spec.get("schedulingGroup"), spec.get("volumes")
        self.gates: tuple[str, ...] = tuple(gate["name"] for gate in gates) if gates else ()
        self.group: str = (group and group.get("podGroupName")) or ""  # its PodGroup, for gang scheduling
        self.demand: Demand | None = None  # the requests, indexed like the scheduler's node table; that table sets this field
        # The number of volumes that may need attaching, which are those whose type is not node-local.
        self.volume_count = sum(map(NODE_LOCAL_VOLUME_TYPES.isdisjoint, volumes)) if volumes else 0
        self.features = (HOST_PORTS if self.host_ports else 0) | (DEVICES if spec.get("resourceClaims") else 0)
        self.claims: tuple[str, ...] = ()  # the names of its PersistentVolumeClaims
        self.has_claims = False  # also true for a generic ephemeral volume
        if volumes and self.volume_count:
            self.features |= STORAGE
            self.claims = tuple(v["persistentVolumeClaim"]["claimName"] for v in volumes if "persistentVolumeClaim" in v)
            self.has_claims = bool(self.claims) or any("ephemeral" in v for v in volumes)
        self.has_pod_terms = "affinity" in spec and has_pod_terms(spec)
        self.features |= (POD_TERMS if self.has_pod_terms else 0) | (SPREAD if spec.get("topologySpreadConstraints") else 0)
        self.cached_terms = _NO_TERMS_YET  # (namespace, terms) of the last call of ``terms``

    def terms(self, namespace: str) -> tuple[AffinityTerm, ...]:
        """The Pod's affinity terms when it is in this namespace."""
        if self.has_pod_terms and self.cached_terms[0] != namespace:
            self.cached_terms = (namespace, affinity_terms_of(self.spec, namespace))
        return self.cached_terms[1]

    def __repr__(self) -> str:
        return f"<PodFacts {self.requests.real}>"


class PodLevelScoredFacts(PodFacts):
    """A Pod spec of a version in which Pod-level requests count for the Pod's own score."""

    __slots__ = ()
    requests_of = staticmethod(partial(requests_of, scores_pod_level=True))


class SpecHelpers(NamedTuple):
    """What the compiled parser needs of the Python code."""

    facts_type: type[PodFacts]
    requests_type: type[PodRequests]
    requests_of: Callable[[Object], PodRequests]
    amount_of: Callable[[str, str], int]
    cpu_default: int
    memory_default: int
    host_ports: Callable[[Object], tuple[PortKey, ...]]
    rules_of: Callable[..., NodeRules]
    no_rules: NodeRules
    node_local_volume_types: frozenset[str]


class PodFactsCache(reading.SpecCache):
    """The compiled cache of parsed specs."""

    __slots__ = ()

    def __init__(self, release: Release = DEFAULT_RELEASE) -> None:
        facts = PodLevelScoredFacts if release.has("PodLevelRequestsScore") else PodFacts
        requests = (PodRequests, facts.requests_of, amount_of, CPU_DEFAULT_MILLICORES, MEMORY_DEFAULT_BYTES)
        super().__init__(SpecHelpers(facts, *requests, host_ports, rules_of, NO_RULES, NODE_LOCAL_VOLUME_TYPES), SPEC_CACHE_ENTRIES_MAX)


def _node_rule_fields(spec: Object) -> tuple[Any, Any, Any]:
    affinity = spec.get("affinity")
    return spec.get("tolerations"), spec.get("nodeSelector"), affinity.get("nodeAffinity") if affinity else None


def without_node(pod: Object) -> Object:
    """Return a Pod without ``spec.nodeName``. It shares all other parts with the original."""
    return without_field(pod, ("spec", "nodeName"))


def is_terminal(obj: Object) -> bool:
    """Return whether the Pod's phase is Succeeded or Failed."""
    return (obj.get("status") or {}).get("phase") in TERMINAL_PHASES


def host_ports(spec: ReadOnlyObject) -> tuple[PortKey, ...]:
    """The host ports of containers and sidecars; plain init containers do not count."""
    found: dict[PortKey, None] = {}
    containers = spec.get("containers") or ()
    if spec.get("initContainers"):
        containers = [*containers, *filter(is_sidecar, spec["initContainers"])]
    for container in containers:
        for port in container.get("ports") or ():
            number = port.get("hostPort") or 0
            if number > 0:
                found[(port.get("hostIP") or ANY_ADDRESS, port.get("protocol") or "TCP", number)] = None
    return tuple(found)
