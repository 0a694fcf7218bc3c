"""A ``Step`` is one filter or score plugin, and a ``Demand`` is a Pod's resource requests. UNDECIDED is returned instead of a row."""

from collections.abc import Callable

import numpy as np
from numpy.typing import NDArray

from kubesim._core.kernel.random import Stream
from kubesim._core.scheduler.parts import Parts
from kubesim._core.scheduler.placement import Demand
from kubesim._core.scheduler.pods import PodInfo
from kubesim._core.scheduler.resources import ResourceScores

NO_ROW: int
UNDECIDED: int

class Step: ...

class Scan:
    def __init__(self, resources: ResourceScores, stream: Stream | None) -> None: ...
    @property
    def resources(self) -> ResourceScores: ...
    @property
    def parts(self) -> Parts: ...
    def feasible_mask(self, row_count: int) -> NDArray[np.bool_]: ...
    def sums(self) -> NDArray[np.float64]: ...
    def start(self, demand: Demand, fit_demand: Demand | None) -> bool: ...
    def start_with(self, feasible_rows: NDArray[np.int64]) -> None: ...
    def apply(self, steps: tuple[Step, ...]) -> int: ...
    def select(self) -> int: ...
    def choose(self, demand: Demand, filters: tuple[Step, ...], later: tuple[Step, ...]) -> int: ...
    def place(
        self,
        demand: Demand,
        fit_demand: Demand | None,
        filters: tuple[Step, ...],
        scores: tuple[Step, ...],
        pods: list[PodInfo],
        assume: Callable[[PodInfo, int], object],
    ) -> int: ...
