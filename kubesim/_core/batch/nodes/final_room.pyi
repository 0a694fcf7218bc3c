from collections.abc import Callable

import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.nodes.node_resources import NodeResources
from kubesim._core.batch.quota import Quota

class FinalRoom:
    lacks_nodes_for: Callable[[int, list[int]], bool] | None
    def __init__(self, resources: NodeResources, quota: Quota | None, preempts_J: NDArray[np.bool_]) -> None: ...
    def staying_pods(self, unit: int) -> list[int]: ...
