from collections.abc import Iterable

import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.orders.order import Order
from kubesim._core.batch.quota import Quota
from kubesim._core.batch.strategy import FitTest

class Demand:
    def __init__(self, fit: FitTest, order: Order, quota: Quota | None, blocking: bool, kind_J: NDArray[np.int64]) -> None: ...
    def units(self, room_KR: NDArray[np.float64], parked: Iterable[int]) -> list[int]: ...
