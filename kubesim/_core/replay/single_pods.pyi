from collections.abc import Callable
from typing import Any

import numpy as np
from numpy.typing import NDArray

from kubesim._core.replay.feed import TraceFeed
from kubesim._core.scheduler.pods import PodInfo

def feasible_index(choice: object, feasible: NDArray[np.bool_]) -> int: ...

class SinglePods:
    def __init__(self, player: TraceFeed, kind: type) -> None: ...
    def chosen_node(self, choose: Callable[[Any], int | None], info: PodInfo) -> str | None: ...
    def bind_and_advance(self, row: int) -> Any: ...
