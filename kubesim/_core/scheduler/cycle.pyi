"""Type stubs for cycle.pyx, the compiled scheduling cycle, which chooses a node for a Pod or explains why none fits.

A ``row`` is a node's index in the scheduler's node table. The .pyx file documents each class and method.
"""

import numpy as np
from numpy.typing import NDArray

from kubesim._core.kernel.random import Stream
from kubesim._core.scheduler.availability import AvailabilityCache
from kubesim._core.scheduler.failure import Failure
from kubesim._core.scheduler.pods import PodInfo
from kubesim._core.scheduler.relations import RelationPlanner
from kubesim._core.scheduler.scan import Scan, Step
from kubesim.scheduler.placement.cycle_source import CycleSource
from kubesim.scheduler.plugins.default_preemption import DefaultPreemption

HAS_DEVICES: str
NAMES_NODE: str
NO_NODES: str
OTHER: str

class Undecided:
    reason: str
    def __init__(self, reason: str) -> None: ...

class FixedPlan:
    def __init__(self, scan: Scan, filters: tuple[Step, ...], later: tuple[Step, ...], samples: bool) -> None: ...

class PostFilter:
    def __init__(
        self, before: tuple[str, ...], after: tuple[str, ...], preemption: DefaultPreemption | None, stream: Stream | None
    ) -> None: ...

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
