import numpy as np
from numpy.typing import NDArray

class Partitions:
    def __init__(self, partition_M: NDArray[np.int64]) -> None: ...
