from kubesim._core.batch.reservations.forecast import Forecast

class EasyReservation:
    def __init__(self, forecast: Forecast) -> None: ...
