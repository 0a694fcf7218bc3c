from typing import Any, Literal

import numpy as np
from numpy.typing import NDArray

from kubesim._core.replay.feed import TraceFeed

class Encoder:
    def __init__(
        self,
        player: TraceFeed,
        blank: dict[str, Any],
        column_R: NDArray[np.int64],
        whole_R: NDArray[np.float64],
        features: NDArray[np.float32],
    ) -> None: ...

class NodeEncoder(Encoder):
    def observe(self, decision: object) -> dict[str, Any]: ...
    def decode(self, decision: object, action: int) -> tuple[int | None, bool]: ...

class JobEncoder(Encoder):
    def observe(self, decision: object) -> dict[str, Any]: ...
    def decode(self, decision: object, action: int) -> tuple[int | Literal["wait"] | None, bool]: ...
