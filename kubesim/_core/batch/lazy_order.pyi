from collections.abc import Callable

from kubesim._core.batch.indexed_order import IndexedOrder
from kubesim._core.batch.order import Order, RankedOrder

class LazyOrder(Order):
    def __init__(self, sorted_order: RankedOrder, build_index: Callable[[], IndexedOrder] | None) -> None: ...
