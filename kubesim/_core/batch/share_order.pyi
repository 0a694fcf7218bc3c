import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.indexed_order import IndexedOrder
from kubesim._core.batch.order import Order
from kubesim._core.batch.shares import FairShares

class ShareOrder(Order):
    def __init__(self, tree: IndexedOrder, lane_J: NDArray[np.int64], priority_J: NDArray[np.int64], shares: FairShares) -> None: ...
