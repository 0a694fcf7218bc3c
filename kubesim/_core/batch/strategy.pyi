import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.nodes.final_room import FinalRoom
from kubesim._core.batch.nodes.node_model import NodeModel
from kubesim._core.batch.nodes.node_resources import NodeResources
from kubesim._core.batch.orders.order import Order

TRIAL_NEVER: int
TRIAL_ALWAYS: int

class FitTest:
    def __init__(
        self,
        resources: NodeResources,
        model: NodeModel | None,
        final: FinalRoom | None,
        trials: object,
        needs_trial_J: NDArray[np.uint8],
        checks: bool,
    ) -> None: ...
    def fits_empty(self, unit: int) -> bool: ...
    def refuse(self, job: int) -> int: ...
    def fits_now(self, unit: int) -> bool: ...
    def can_place(self, unit: int) -> bool: ...

class BlockedShapes:
    def __init__(self, shape_J: NDArray[np.int64]) -> None: ...

class Strategy:
    def __init__(self, fit: FitTest, order: Order) -> None: ...
