from collections.abc import Callable

import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.orders.holdings import Holdings

class FairShares:
    def __init__(
        self,
        holdings: Holdings,
        read_totals: Callable[[], NDArray[np.float64]],
        weight_O: NDArray[np.float64],
        half_life: float | None,
    ) -> None: ...
    def on_nodes_change(self) -> None: ...
