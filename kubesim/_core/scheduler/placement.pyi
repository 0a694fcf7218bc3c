from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

COUNT_BIT: int
COLUMN_BIT: int
HOPELESS_BIT: int

class Rows:
    column_count: int
    def __init__(
        self,
        allocatable_NR: NDArray[np.int64],
        used_NR: NDArray[np.int64],
        nominal_used_N2: NDArray[np.int64],
        count_N: NDArray[np.int64],
        count_max_N: NDArray[np.int64],
        alive_N: NDArray[np.uint8],
    ) -> None: ...
    def bind(
        self,
        allocatable_NR: NDArray[np.int64],
        used_NR: NDArray[np.int64],
        nominal_used_N2: NDArray[np.int64],
        count_N: NDArray[np.int64],
        count_max_N: NDArray[np.int64],
        alive_N: NDArray[np.uint8],
    ) -> None: ...
    def touch(self, row: int) -> int: ...
    def add(self, row: int, demand: Demand, sign: int = 1) -> None: ...

class Demand:
    def __init__(
        self, columns: Sequence[int], amounts: Sequence[int], nominal0: int = 0, nominal1: int = 0, scored0: int = 0, scored1: int = 0
    ) -> None: ...
    @property
    def size(self) -> int: ...
    def items(self) -> list[tuple[int, int]]: ...
    @property
    def nominal(self) -> tuple[int, int]: ...

class FitKernel:
    def __init__(self, rows: Rows, demand: Demand) -> None: ...
    def at(self, row: int) -> int: ...
    def codes(self, rows: NDArray[np.int64], extra: Rows | None = None) -> NDArray[np.int64]: ...
