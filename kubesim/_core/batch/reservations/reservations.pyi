import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.reservations.forecast import Forecast

class KeptReservations:
    def __init__(self, forecast: Forecast, position_J: NDArray[np.int64] | None, shape_J: NDArray[np.int64]) -> None: ...
