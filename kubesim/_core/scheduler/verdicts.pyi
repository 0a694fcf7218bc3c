"""An array that ends in ``_N`` has an item per node."""

import numpy as np
from numpy.typing import NDArray

class Mask:
    position: int
    def __init__(self, allowed_N: NDArray[np.bool_]) -> None: ...
    def bind(self, allowed_N: NDArray[np.bool_]) -> None: ...

def record_rejections(
    rejecting_filter_N: NDArray[np.int16],
    code_N: NDArray[np.int64],
    codes_N: NDArray[np.int64],
    not_rejected: int,
    filter_index: int,
) -> dict[int, int]: ...
