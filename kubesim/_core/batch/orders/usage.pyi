import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.nodes.node_resources import NodeResources
from kubesim._core.batch.orders.shares import FairShares
from kubesim._core.kernel.event_queue import EventQueue

class OwnerUsage:
    def __init__(
        self,
        resources: NodeResources,
        owner_J: NDArray[np.int64],
        owner_P: NDArray[np.int64],
        amount_P: NDArray[np.int64],
        owner_count: int,
        unit: float,
    ) -> None: ...
    def on_bind(self, pod: int, node_name: str) -> None: ...
    def of_owners(self) -> NDArray[np.float64]: ...
    def of_jobs(self, jobs: NDArray[np.int64]) -> NDArray[np.float64]: ...

class ChargeLog: ...

class DecayedUsage:
    def __init__(self, log: ChargeLog, shares: FairShares, kernel: EventQueue, origin_ns: int) -> None: ...
    def of_owners(self) -> NDArray[np.float64]: ...
