from collections.abc import Iterable

import numpy as np
from numpy.typing import NDArray

from kubesim._core.scheduler.placement import Demand
from kubesim._core.scheduler.pods import PodInfo
from kubesim._core.scheduler.room import Rooms
from kubesim.scheduler.preemption.candidates import Budgets

class Lineup:
    node_name: str
    pods: list[PodInfo]

class Evictable:
    rooms: Rooms
    def __init__(self, rooms: Rooms, budgets: Budgets) -> None: ...
    def lineups(self, priority: int, rows: Iterable[int]) -> list[Lineup]: ...

class Reprieve:
    def __init__(self, rooms: Rooms, demand: Demand, gpu_need: int = 0) -> None: ...
    def victims(self, node_pods: Lineup, available_W: NDArray[np.int64]) -> tuple[PodInfo, ...]: ...
    def measure(self, pods_by_node: list[Lineup], room_KW: NDArray[np.int64]) -> NDArray[np.int64]: ...
