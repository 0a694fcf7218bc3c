"""Type stubs for the batch queue strategy that starts waiting jobs in order. The .pyx file of the same name has the documentation.

An array with the suffix ``_J`` has one item per job. A trial is a dry run of the scheduler.
"""

import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.node_resources import NodeResources
from kubesim._core.batch.order import Order
from kubesim._core.batch.strategy import Strategy
from kubesim._core.batch.timeline import Timeline

class InOrderStrategy(Strategy):
    def __init__(
        self,
        resources: NodeResources,
        order: Order,
        trials: object,
        needs_trial_J: NDArray[np.uint8],
        blocking: bool,
        timeline: Timeline | None,
        reserves_for_all: bool,
        preempts_J: NDArray[np.bool_],
    ) -> None: ...
