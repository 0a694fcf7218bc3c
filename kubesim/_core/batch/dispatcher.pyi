import numpy as np
from numpy.typing import NDArray

from kubesim._core.batch.jobs import Jobs
from kubesim._core.batch.polled import PolledQueue
from kubesim._core.batch.quota import Quota
from kubesim._core.batch.shares import FairShares
from kubesim._core.batch.strategy import Strategy
from kubesim._core.replay.feed import JobFeed

PRIORITY_LAST: int

class Dispatcher(PolledQueue):
    pauses: bool
    lacks_scheduler: bool
    stalls: object
    demand: object
    add_job: object
    charges: object
    holdings_read: set[str] | None
    def __init__(
        self,
        player: JobFeed,
        strategy: Strategy,
        quota: Quota | None,
        nodes: object,
        timing: object,
        is_polled: bool = False,
        shares: FairShares | None = None,
    ) -> None: ...
    @property
    def jobs(self) -> Jobs: ...
    @property
    def is_paused(self) -> bool: ...
    @property
    def start_count(self) -> int: ...
    @property
    def holdings_ranked_by(self) -> set[str]: ...
    def on_nodes_change(self) -> None: ...
    def units_behind_endless_ones(self) -> list[int]: ...
    def give_up(self, unit: int, may_fit_later: bool) -> None: ...
    def park(self, unit: int) -> None: ...
    def unpark(self, unit: int) -> None: ...
    def wake(self, delay_ns: int) -> None: ...
    def choices(self) -> tuple[NDArray[np.int64], NDArray[np.bool_]]: ...
    def resume(self, job: int) -> None: ...
    def skip(self) -> None: ...
