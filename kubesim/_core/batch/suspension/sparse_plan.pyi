from kubesim._core.batch.orders.order import RankedOrder
from kubesim._core.batch.strategy import FitTest

class SparsePlan:
    def __init__(self, fit: FitTest, order: RankedOrder, blocking: bool, has_fixed_nodes: bool, takes_jobs: bool) -> None: ...
