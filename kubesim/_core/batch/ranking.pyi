from collections.abc import Callable
from typing import Any

import numpy as np
from numpy.typing import NDArray

class Ranking:
    def __init__(
        self,
        job_count: int,
        function: Callable[[Any, float], object],
        jobs_of: Callable[[NDArray[np.int64]], object],
        as_floats: Callable[[object, NDArray[np.int64]], NDArray[np.float64]],
        failure: Callable[[Exception, int], Exception],
    ) -> None: ...
