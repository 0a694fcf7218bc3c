from collections.abc import Callable
from typing import Any

import numpy as np
from numpy.typing import NDArray

from kubesim.workload.traces.trace import Trace

class Derivation: ...

class JobIntake:
    def __init__(self, trace: Trace, takes_jobs: bool) -> None: ...
    def follow(self, derivation: Derivation) -> int: ...
    def add(self, job: int) -> None: ...

class PodAmounts(Derivation):
    def __init__(self, amounts: NDArray[Any], trace: Trace, sources: list[tuple[int, int, int]]) -> None: ...

class JobAmounts(Derivation):
    def __init__(
        self, amounts: NDArray[Any], trace: Trace, sources: list[tuple[int, int, int]], is_counted_OX: NDArray[np.bool_] | None
    ) -> None: ...

class ByTemplate(Derivation):
    def __init__(self, value_J: NDArray[Any], trace: Trace, value_of: Callable[[int], int]) -> None: ...

class PodOwners(Derivation):
    def __init__(self, owner_P: NDArray[np.int64], trace: Trace) -> None: ...

class ByFunction(Derivation):
    value_J: NDArray[Any]
    def __init__(self, compute: Callable[[slice], NDArray[Any]]) -> None: ...
