import numpy as np
from numpy.typing import NDArray

class OwnerQueues:
    def __init__(self, owner_J: NDArray[np.int64], rank_J: NDArray[np.int64], priority_J: NDArray[np.int64], owner_count: int) -> None: ...
