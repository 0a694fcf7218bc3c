import numpy as np
from numpy.typing import NDArray

from kubesim.workload.traces import Trace

ENDLESS_NS: int

class Jobs:
    def __init__(
        self,
        trace: Trace,
        priority_J: NDArray[np.int64],
        work_ns_J: NDArray[np.int64],
        estimate_ns_J: NDArray[np.int64],
        will_end_J: NDArray[np.bool_],
    ) -> None: ...
    @property
    def ending_count(self) -> int: ...
    def remaining(self, jobs_Q: NDArray[np.int64], now_ns: int) -> NDArray[np.float64]: ...
    def elapsed(self, jobs_Q: NDArray[np.int64], now_ns: int) -> NDArray[np.float64]: ...
    def running(self, jobs_Q: NDArray[np.int64]) -> NDArray[np.bool_]: ...
