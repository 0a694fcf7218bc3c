from collections.abc import Callable

import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.orders.order import Order
from kubesim._core.batch.reservations.backfill import EasyReservation
from kubesim._core.batch.strategy import FitTest, Strategy

class InOrderStrategy(Strategy):
    def __init__(
        self,
        fit: FitTest,
        order: Order,
        read_shapes: Callable[[], NDArray[np.int64]],
        blocking: bool,
        easy: EasyReservation | None,
    ) -> None: ...
