from collections.abc import Iterable

import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.node_resources import NodeResources
from kubesim._core.batch.order import Order
from kubesim._core.batch.quota import Quota

class Demand:
    def __init__(self, resources: NodeResources, order: Order, quota: Quota | None, blocking: bool, kind_J: NDArray[np.int64]) -> None: ...
    def units(self, headroom_KR: NDArray[np.float64], parked: Iterable[int]) -> list[int]: ...
