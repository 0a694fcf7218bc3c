from kubesim._core.batch.quota import Quota
from kubesim._core.batch.reservations.timeline import Timeline
from kubesim._core.batch.strategy import FitTest

class Forecast:
    def __init__(self, fit: FitTest, timeline: Timeline, quota: Quota | None, origin_ns: int, interval_ns: int) -> None: ...
