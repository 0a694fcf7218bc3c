import numpy as np
from numpy.typing import NDArray

ARRIVAL: int
DURATION: int
CPU: int
MEMORY: int
GPUS: int

def is_ordinary(given_FJ: NDArray[np.float64], limit_F1: NDArray[np.float64]) -> bool: ...
def summarize(amount_FJ: NDArray[np.int64]) -> tuple[bool, bool, float, float]: ...
