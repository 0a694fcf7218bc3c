import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.orders.order import RankedOrder
from kubesim._core.batch.quota import Quota
from kubesim._core.batch.strategy import FitTest, Strategy
from kubesim._core.batch.suspension.sparse_plan import SparsePlan

POOLED_REASON: str

class SuspendingStrategy(Strategy):
    def __init__(
        self, fit: FitTest, order: RankedOrder, shape_J: NDArray[np.int64], blocking: bool, quota: Quota | None, sparse: SparsePlan | None
    ) -> None: ...
    @property
    def drop_reason(self) -> str: ...
    def offer(self, units: list[int]) -> None: ...
