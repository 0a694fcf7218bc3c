from kubesim._core.batch.orders.order import Order
from kubesim._core.replay.feed import JobFeed

class QuotaGate:
    def __init__(self, feed: JobFeed, order: Order) -> None: ...
