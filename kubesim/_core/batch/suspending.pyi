"""Type stubs for suspending.pyx: the batch queue strategy that suspends running jobs in favour of jobs that come earlier in the queue.

``needs_trial_J`` says for each job whether it needs a dry run of the scheduler, which ``trials`` performs. With ``blocking``, a job that
cannot start blocks the jobs behind it.
"""

import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.node_resources import NodeResources
from kubesim._core.batch.order import Order
from kubesim._core.batch.quota import Quota
from kubesim._core.batch.strategy import Strategy

class SuspendingStrategy(Strategy):
    def __init__(
        self, resources: NodeResources, order: Order, trials: object, needs_trial_J: NDArray[np.uint8], blocking: bool, quota: Quota | None
    ) -> None: ...
