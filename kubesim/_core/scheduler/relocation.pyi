from typing import Any

from kubesim._core.scheduler.placement import Demand, Rows
from kubesim._core.scheduler.verdicts import Mask
from kubesim.scheduler.pod_facts import PodFacts, PodInfo

class Host:
    name: str
    row: int
    expected: list[PodInfo]
    def __init__(self, name: str, row: int) -> None: ...

class Movable:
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
    def __init__(self, info: PodInfo, demand: Demand, created_ns: int, number: int) -> None: ...

def eviction_cost(priority: float, deletion_cost: float) -> float: ...

class Search:
    cursor: int
    def __init__(self, rows: Rows, order_K: Any, wraps: bool = False, cursor: int = 0) -> None: ...
    def set_open(self, row: int, is_open: bool) -> bool: ...
    def find(self, pod: Movable, mask: Mask, checks_amounts: bool = True) -> int: ...

class Vacancy:
    def __init__(
        self, node_log: Any, search: Search, everywhere: Search, others: list[Any], upcoming: Mask, room_CR: Any, price_C: Any
    ) -> None: ...
    def first_possible(self, at: dict[int, Any], row_K: Any, price_K: Any, start: int) -> int: ...
    def is_possible(self, nodes: list[Any], price: float) -> bool: ...

def rows_in(phase_N: Any, phases: tuple[int, ...], order_K: Any = None) -> Any: ...
def largest_share(used_NR: Any, allocatable_NR: Any, columns: list[int]) -> Any: ...
