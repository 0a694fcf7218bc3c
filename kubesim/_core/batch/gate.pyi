from kubesim._core.batch.order import Order
from kubesim._core.replay.feed import Feed

class QuotaGate:
    def __init__(self, player: Feed, order: Order) -> None: ...
