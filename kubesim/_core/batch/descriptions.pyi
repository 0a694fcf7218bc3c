import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.intake import Derivation
from kubesim._core.batch.nodes.node_resources import NodeResources

class JobDescriptions(Derivation):
    smallest_pod_JR: NDArray[np.int64]
    count_J: NDArray[np.int64]
    has_unequal_pods_J: NDArray[np.bool_]
    def __init__(self, resources: NodeResources) -> None: ...

class Shapes(Derivation):
    def __init__(self, shape_J: NDArray[np.int64], descriptions: JobDescriptions) -> None: ...

class TrialNeeds(Derivation):
    def __init__(self, need_J: NDArray[np.uint8], descriptions: JobDescriptions) -> None: ...

class Sizes(Derivation):
    def __init__(
        self,
        size_JX: NDArray[np.int64],
        descriptions: JobDescriptions,
        duration_ns_J: NDArray[np.int64] | None,
        has_gpu_shares: bool,
        suspends: bool,
    ) -> None: ...
