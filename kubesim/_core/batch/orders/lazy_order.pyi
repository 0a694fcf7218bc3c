from collections.abc import Callable

from kubesim._core.batch.orders.indexed_order import IndexedOrder
from kubesim._core.batch.orders.order import Order, RankedOrder

class LazyOrder(Order):
    def __init__(self, sorted_order: RankedOrder, build_index: Callable[[], IndexedOrder] | None) -> None: ...
