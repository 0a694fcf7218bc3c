from typing import Any

from kubesim._core.autoscaler.records import ColumnsBase
from kubesim._core.autoscaler.search import Search

class NodeRanking: ...

class Survey:
    empty: list[int]
    occupied: list[int]
    counts: list[tuple[int, int]]
    next_ns: int
    def __init__(
        self, columns: ColumnsBase, ranking: NodeRanking, after_ns_G: Any, never_ns: int, planned: set[int], takes_ready: bool, now_ns: int
    ) -> None: ...
    def settled(self, search: Search) -> Search: ...
