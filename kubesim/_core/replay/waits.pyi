from kubesim._core.replay.feed import TraceFeed

class WaitTracker:
    bound_seconds: float
    is_closed: bool
    def __init__(self, feed: TraceFeed, counts_gangs_once: bool) -> None: ...
    @property
    def total_seconds(self) -> float: ...
