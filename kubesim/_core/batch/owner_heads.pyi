import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.backfill import EasyReservation
from kubesim._core.batch.job_filter import QuotaGuard

class OwnerHeads(QuotaGuard):
    def __init__(self, easy: EasyReservation, position_J: NDArray[np.int64] | None) -> None: ...
