"""``Rows`` views the node table's arrays, a ``Demand`` holds a Pod's requests, and ``FitKernel`` is the compiled NodeResourcesFit filter.
The suffix of an array's name gives its dimensions: N rows (one per node), R resources. The "nonzero" and "scored" amounts are cpu and
memory as scoring counts them, with a default for containers that request none.
"""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

# The positions of the bits in the result of a ``FitKernel``.
TOO_MANY_PODS_BIT: int  # the node has its maximum number of Pods
SHORTAGE_BIT: int  # bit ``SHORTAGE_BIT + i`` means that too little of the demand's resource i is free
UNRESOLVABLE_BIT: int  # the Pod requests more than is allocatable, so preemption cannot help

class Rows:
    column_count: int
    has_images: bool
    def __init__(
        self,
        allocatable_NR: NDArray[np.int64],
        used_NR: NDArray[np.int64],
        nonzero_used_N2: NDArray[np.int64],
        count_N: NDArray[np.int64],
        count_max_N: NDArray[np.int64],
        alive_N: NDArray[np.uint8],
    ) -> None: ...
    def bind(
        self,
        allocatable_NR: NDArray[np.int64],
        used_NR: NDArray[np.int64],
        nonzero_used_N2: NDArray[np.int64],
        count_N: NDArray[np.int64],
        count_max_N: NDArray[np.int64],
        alive_N: NDArray[np.uint8],
    ) -> None: ...
    def touch(self, row: int) -> int: ...
    def add(self, row: int, demand: Demand, sign: int = 1) -> None: ...

class Demand:
    def __init__(
        self,
        columns: Sequence[int],
        amounts: Sequence[int],
        nonzero_cpu: int = 0,
        nonzero_memory: int = 0,
        scored_cpu: int = 0,
        scored_memory: int = 0,
    ) -> None: ...
    @property
    def size(self) -> int: ...
    def items(self) -> list[tuple[int, int]]: ...

class FitKernel:
    def __init__(self, rows: Rows, demand: Demand) -> None: ...
    def at(self, row: int) -> int: ...
    def codes(self, rows: NDArray[np.int64], extra: Rows | None = None) -> NDArray[np.int64]: ...
