import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.orders.holdings import Holdings
from kubesim._core.replay.progress import Progress
from kubesim.workload.traces.trace import Trace

REMAINING: int
ELAPSED: int
RUN_TIME: int
STARTED: int
ENDED: int
DURATION: int
NOTHING: int

class Jobs:
    holdings: Holdings | None
    def __init__(self, trace: Trace, progress: Progress, priority_J: NDArray[np.int64]) -> None: ...
    @property
    def queued_count(self) -> int: ...
    @property
    def ending_count(self) -> int: ...
    def seconds(self, jobs_Q: NDArray[np.int64], measure: int) -> NDArray[np.float64]: ...
    def running(self, jobs_Q: NDArray[np.int64]) -> NDArray[np.bool_]: ...
    def waiting(self) -> NDArray[np.int64]: ...
    def bound(self) -> NDArray[np.int64]: ...
    def ended(self) -> NDArray[np.int64]: ...
