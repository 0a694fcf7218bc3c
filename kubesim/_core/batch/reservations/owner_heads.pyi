import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.orders.job_filter import QuotaGuard
from kubesim._core.batch.reservations.backfill import EasyReservation

class OwnerHeads(QuotaGuard):
    def __init__(self, easy: EasyReservation, position_J: NDArray[np.int64] | None) -> None: ...
