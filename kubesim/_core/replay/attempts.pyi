"""Type stubs for attempts.pyx, which stands in for the API server, the watch and the kubelets when a workload trace is replayed.

An ``Attempt`` is one Pod object; a Pod of the trace (``pod`` is its index) gets a new attempt each time it is recreated.
"""

from collections.abc import Iterable

import numpy as np
from numpy.typing import NDArray

from kubesim._core.replay.feed import TraceFeed
from kubesim._core.replay.watcher import SchedulerWatcher
from kubesim._core.scheduler.pods import PodInfo
from kubesim.kernel.loop import Kernel
from kubesim.studies.replay.trace_pods import TracePods

class Attempt:
    number: int
    pod: int
    info: PodInfo

class DirectPodStore:
    attempt_count: int
    node_numbers: dict[str, int]
    watcher: SchedulerWatcher
    def __init__(self, kernel: Kernel, feed: TraceFeed, pods: TracePods, latency_ns: int) -> None: ...
    def create(self, pod: int) -> None: ...
    def interrupt(self, pod: int, state: int) -> None: ...
    def attempt(self, uid: str) -> Attempt: ...
    def columns(self) -> NDArray[np.int64]: ...
    def write_status(
        self, attempt: Attempt, failure: tuple[bool, str] | None, nominated: str | None, state: int = 0, wait_reason: int = 0
    ) -> int: ...
    def pods_on(self, node: int, uids: Iterable[str] | None = None) -> list[int]: ...
