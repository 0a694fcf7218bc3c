import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.nodes.node_resources import NodeResources
from kubesim._core.batch.quota import Quota
from kubesim._core.batch.reservations.timeline import Timeline

class QuotaGuard: ...

class JobFilter:
    def __init__(
        self,
        size_JX: NDArray[np.int64],
        quota: Quota | None,
        resources: NodeResources | None = None,
        timeline: Timeline | None = None,
        guard: QuotaGuard | None = None,
    ) -> None: ...
