from kubesim._core.batch.quota import Quota
from kubesim._core.batch.strategy import FitTest
from kubesim._core.batch.timeline import Timeline

class Reservations:
    def __init__(self, fit: FitTest, timeline: Timeline, quota: Quota | None, is_conservative: bool) -> None: ...
