import numpy as np
from numpy.typing import NDArray

class Quota:
    @property
    def borrowing(self) -> bool: ...
    def __init__(
        self,
        owner_J: NDArray[np.int64],
        demand_JK: NDArray[np.int64],
        nominal_OK: NDArray[np.int64],
        total_K: NDArray[np.int64],
        borrowing: bool,
    ) -> None: ...
    def admits(self, job: int, may_borrow: bool) -> bool: ...
