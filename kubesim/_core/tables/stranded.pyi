import numpy as np
from numpy.typing import NDArray

class PodShapes:
    def __init__(self, request_RS: NDArray[np.int64], count_S: NDArray[np.int64], gpu: int, whole: int) -> None: ...
