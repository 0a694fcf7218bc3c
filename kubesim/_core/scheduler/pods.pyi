from collections.abc import Callable, Iterable, Mapping
from typing import Any

from kubesim._core.scheduler.placement import Demand
from kubesim.scheduler.state.node_rules import NodeRules
from kubesim.scheduler.state.pod_facts import PodFacts
from kubesim.scheduler.state.pod_index import AffinityTerm
from kubesim.scheduler.state.requests import PodRequests
from kubesim.types import Object

class Facts:
    spec: Object
    requests: PodRequests
    same_requests_as: PodFacts | None
    host_ports: tuple[tuple[str, str, int], ...]
    priority: int
    preemption_policy: str
    scheduler_name: str
    node_rules: NodeRules
    gates: tuple[str, ...]
    group: str
    demand: Demand | None
    volume_count: int
    features: int
    claims: tuple[str, ...]
    has_claims: bool
    has_pod_terms: bool
    cached_terms: tuple[str, tuple[AffinityTerm, ...]]

class PodInfo:
    obj: Object
    facts: PodFacts
    namespace: str
    key: str
    uid: str
    node_name: str
    indexed_group_key: tuple[str, tuple[tuple[str, str], ...], bool] | None
    row: int
    is_assumed: bool
    index: int
    start_seconds: int
    gpus: tuple[tuple[int, ...], int] | None
    def __init__(self, obj: Object, facts: PodFacts) -> None: ...
    @property
    def labels(self) -> Mapping[str, str]: ...
    @property
    def is_terminating(self) -> bool: ...
    @property
    def nominated_node(self) -> str: ...
    @property
    def name(self) -> str: ...
    def copy(self) -> PodInfo: ...
    def start_sort_key(self) -> int: ...
    def group_key(self) -> tuple[str, tuple[tuple[str, str], ...], bool]: ...
    def owner(self) -> tuple[str, str] | None: ...
    def is_equivalent(self, other: PodInfo) -> bool: ...

def summed_requests(
    containers: Iterable[Object], amount_of: Callable[[str, Any], int], cpu_default: int, memory_default: int
) -> tuple[dict[str, int], tuple[int, int]]: ...
