from collections.abc import Sequence

from kubesim._core.scheduler.placement import Rows

# The scoring strategies of NodeResourcesFit: LeastAllocated, MostAllocated and RequestedToCapacityRatio.
LEAST: int
MOST: int
RATIO: int
ROWS_PER_BLOCK: int

class ResourceScores:
    def __init__(
        self,
        rows: Rows,
        allocated: Sequence[tuple[int, int]],
        allocation_weight: int,
        strategy: int,
        shape: Sequence[int],
        balanced: Sequence[int],
        balance_weight: int,
        is_portable: bool,
        scores_change: bool = True,
    ) -> None: ...
    @property
    def method(self) -> str: ...
