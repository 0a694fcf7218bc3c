from collections.abc import Callable

import numpy as np
from numpy.typing import NDArray

from kubesim._core.scheduler.scan import Step

def are_scores(values: object, count: int, highest: float) -> bool: ...

class CheckRange(Step):
    def __init__(self, raw_N: NDArray[np.float64], highest: float, refuse: Callable[[int], object]) -> None: ...
