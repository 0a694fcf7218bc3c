import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.jobs import Jobs
from kubesim._core.batch.orders.job_filter import JobFilter
from kubesim._core.batch.orders.ranking import Ranking

class Order:
    def members_Q(self) -> NDArray[np.int64]: ...

class RankedOrder(Order):
    def __init__(self, job_filter: JobFilter, jobs: Jobs, keys: NDArray[np.int64] | int | Ranking) -> None: ...
