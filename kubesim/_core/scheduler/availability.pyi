import numpy as np
from numpy.typing import NDArray

from kubesim._core.scheduler.gpus import GpuColumns
from kubesim._core.scheduler.nominator import Nominator
from kubesim.scheduler.state.node_table import NodeTable

# Indexes into the second axis of the result of ``of``, whose shape is (nodes, 2, resources).
FREE: int
AFTER_PREEMPTION: int

class AvailabilityCache:
    table: NodeTable
    nominator: Nominator
    gpus: GpuColumns | None
    def __init__(self, table: NodeTable, nominator: Nominator) -> None: ...
    def of(self, priority: int, rows: list[int]) -> NDArray[np.int64]: ...
