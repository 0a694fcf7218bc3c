import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.jobs import Jobs
from kubesim._core.batch.nodes.domains import Domains
from kubesim._core.batch.nodes.partitions import Partitions

class NodeResources:
    shortcuts: dict[str, int]
    is_indexed: bool
    is_pooled: bool
    repeated_column: int
    domains: Domains | None
    def __init__(
        self,
        jobs: Jobs,
        request_PR: NDArray[np.int64],
        gpu_milli_P: NDArray[np.int64],
        mask_J: NDArray[np.int64],
        partitions: Partitions,
    ) -> None: ...
    def resize(self, size_NC: NDArray[np.int64], allowed_MN: NDArray[np.bool_]) -> None: ...
    def allow_shortcuts(self, indexed_nodes_min: int, work_allowance: int, group_bits: int) -> None: ...
    def free(self) -> NDArray[np.int64]: ...
    def fits_empty(self, unit: int) -> bool: ...
    def placed_pods(self) -> list[int]: ...
