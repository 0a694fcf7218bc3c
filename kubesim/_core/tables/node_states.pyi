import numpy as np
from numpy.typing import NDArray

from kubesim._core.tables.stranded import PodShapes

PRESENT: int
READY: int
PRICE: int
ALLOCATABLE: int
PRICE_IN_USE: int
IN_USE: int
ALLOCATED: int

class NodeStates:
    time_ns_T: NDArray[np.int64]
    pending_T: NDArray[np.int64]
    offer_OT: NDArray[np.int64]
    usage_UT: NDArray[np.int64]
    offer_seconds_NO: NDArray[np.float64]
    usage_seconds_NU: NDArray[np.float64]
    offer_peak_NO: NDArray[np.int64]
    usage_peak_NU: NDArray[np.int64]
    def __init__(
        self,
        nodes: object,
        offer_VO: NDArray[np.int64],
        pods: object,
        amount_RA: NDArray[np.int64],
        shapes: PodShapes,
        begin_ns: int,
        end_ns: int,
    ) -> None: ...
