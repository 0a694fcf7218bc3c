from typing import Any

from kubesim._core.scheduler.placement import Demand
from kubesim.scheduler.state.pod_facts import PodFacts, PodInfo

ABSENT: int
PROBE: int
UPCOMING: int
READY: int
UNREADY: int
DELETING: int

class NodeBase:
    name: str
    row: int
    expected: list[PodInfo]
    def __init__(self, name: str, row: int) -> None: ...

class PodBase:
    demand: Demand
    mask: Any
    hint: int
    order: tuple[int, ...]
    info: PodInfo
    facts: PodFacts
    uid: str
    created_ns: int
    cost: float
    moves: bool
    is_simple: bool
    is_unguarded: bool
    def __init__(self, info: PodInfo, demand: Demand, created_ns: int, number: int) -> None: ...

def eviction_cost(priority: float, deletion_cost: float) -> float: ...

class ColumnsBase:
    def bind(self) -> None: ...
    def rows(self, *phases: int) -> list[int]: ...

class Utilization:
    def __init__(self, used_NR: Any, allocatable_NR: Any, gpus: list[int], threshold: float, gpu_threshold: float) -> None: ...
    def of(self, row: int) -> tuple[float, float]: ...
    def low_rows(self, columns: ColumnsBase, takes_ready: bool, takes_unready: bool) -> list[int]: ...
