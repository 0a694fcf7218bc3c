from kubesim._core.batch.in_order import InOrderStrategy
from kubesim._core.batch.orders.order import Order
from kubesim._core.batch.reservations.reservations import KeptReservations

class ConservativeStrategy(InOrderStrategy):
    def __init__(self, kept: KeptReservations, order: Order) -> None: ...
