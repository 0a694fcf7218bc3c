"""Type stubs for cycle.pyx, the compiled scheduling cycle, which chooses a node for a Pod or explains why none fits.

The .pyx file documents each class and method.
"""

import numpy as np
from numpy.typing import NDArray

from kubesim._core.scheduler.availability import AvailabilityCache
from kubesim._core.scheduler.failure import Failure
from kubesim._core.scheduler.pods import PodInfo
from kubesim._core.scheduler.relations import RelationPlanner
from kubesim._core.scheduler.scan import Step
from kubesim.scheduler.placement.cycle_source import CycleSource

class Undecided:
    reason: str
    def __init__(self, reason: str) -> None: ...

class CompiledCycle:
    placed_count: int
    rejected_count: int
    preempting_count: int
    def __init__(self, source: CycleSource, availability: AvailabilityCache, planner: RelationPlanner, filters_gpus: bool) -> None: ...
    def attempt(self, info: PodInfo, may_reject: bool = True) -> str | Failure | Undecided: ...
    def verdicts(self, info: PodInfo) -> bytes: ...
    def choose(self, info: PodInfo) -> int: ...
    def fits(self, info: PodInfo, row: int) -> int: ...
    def filter_step(self, info: PodInfo) -> Step | None: ...
    def topology_mask(
        self, info: PodInfo, has_spread: bool, blockers: dict[int, list[PodInfo]] | None, changed_rows: list[int]
    ) -> bytearray: ...
    def feasible(self, info: PodInfo) -> NDArray[np.bool_] | None: ...
    def reject(self, info: PodInfo) -> Failure | None: ...
