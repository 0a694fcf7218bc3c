"""A node is given by its row in the node table."""

from typing import Any

from kubesim._core.autoscaler.records import ColumnsBase
from kubesim._core.autoscaler.search import Search

class NodeRanking: ...

class Survey:
    empty: list[int]  # the candidates whose Pods cost nothing to move
    occupied: list[int]  # the other candidates
    counts: list[tuple[int, int]]  # for each NodePool: (ready nodes, other nodes)
    next_ns: int  # when the next node becomes a candidate
    # ``after_ns_G`` is an array of each NodePool's consolidateAfter.
    def __init__(
        self, columns: ColumnsBase, ranking: NodeRanking, after_ns_G: Any, never_ns: int, planned: set[int], takes_ready: bool, now_ns: int
    ) -> None: ...
    def without_recently_changed(self, search: Search) -> Search: ...
