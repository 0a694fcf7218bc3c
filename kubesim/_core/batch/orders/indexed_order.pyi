import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.orders.job_filter import JobFilter
from kubesim._core.batch.orders.order import Order

class IndexedOrder(Order):
    def __init__(self, job_filter: JobFilter, position_J: NDArray[np.int64], code_J: NDArray[np.int64], group_shift: int = 63) -> None: ...
