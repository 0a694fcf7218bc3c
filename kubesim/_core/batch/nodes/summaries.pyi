import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.nodes.node_resources import NodeResources

RUN_TIME_NS: int
GPU_MILLI: int
REQUESTS: int

class Summaries:
    def __init__(self, resources: NodeResources, size_JX: NDArray[np.int64]) -> None: ...
