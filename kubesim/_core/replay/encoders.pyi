from collections.abc import Callable, Sequence
from typing import Any, SupportsFloat

import numpy as np
from numpy.typing import NDArray

from kubesim._core.replay.episodes import Episode

HOURS_MAX: float

class EncodedEpisode(Episode):
    def __init__(
        self,
        replay: object,
        reward: Callable[[Any, float], SupportsFloat] | None,
        action_count: int,
        resources: Sequence[tuple[int, int, float]],
        requests: NDArray[np.int64],
    ) -> None: ...

class NodeEpisode(EncodedEpisode): ...
class JobEpisode(EncodedEpisode): ...
