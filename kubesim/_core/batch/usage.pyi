import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.node_resources import NodeResources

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
