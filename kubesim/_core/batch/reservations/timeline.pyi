"""Type stubs for timeline.pyx, which predicts the free resources of each node over time, so that a batch queue can backfill."""

from collections.abc import Iterable

from kubesim._core.batch.nodes.final_room import FinalRoom

class Timeline:
    def __init__(self, final: FinalRoom) -> None: ...
    def resize(self) -> int: ...
    def keep_ends(self, moves: list[tuple[int, int]], changed_rows: Iterable[int]) -> None: ...
    def ends(self) -> list[tuple[int, int]]: ...  # the sorted pairs (expected end in ns, Pod index) of the Pods on nodes
