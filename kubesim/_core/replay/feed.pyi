from collections.abc import Callable

import numpy as np
from numpy.typing import ArrayLike, NDArray

from kubesim._core.replay.progress import Progress
from kubesim._core.replay.steps import Actor
from kubesim.kernel.loop import Kernel
from kubesim.workload.traces.trace import Trace

SETBACKS_MAX: int

class PodStore(Actor):
    def create(self, pod: int) -> int: ...
    def interrupt(self, pod: int, state: int) -> int: ...

class JobFeed(Actor):
    kernel: Kernel
    trace: Trace
    progress: Progress
    origin_ns: int
    gate: Callable[[int], object] | None
    requeue: Callable[[int], object] | None
    stops_when_done: bool
    on_bind: list[Callable[[int, str], object]]
    on_end: list[Callable[[int, int], object]]
    on_job_end: list[Callable[[int], object]]
    arrived_count: int
    ended_count: int
    abandoned: dict[int, int]
    cancelled: dict[int, int]
    rejected: set[int]
    def __init__(self, trace: Trace, kernel: Kernel, progress: Progress | None) -> None: ...
    @property
    def done(self) -> bool: ...
    @property
    def awaits_cancellation(self) -> bool: ...
    def blocked_jobs(self) -> list[int]: ...
    def submit(self, job: int) -> int: ...
    def release(self, pod: int) -> int: ...
    def interrupt(self, pod: int, state: int) -> int: ...

class TraceFeed(JobFeed):
    def __init__(self, trace: Trace, progress: Progress, store: PodStore, latency_ns: int) -> None: ...
    def reject(self, job: int) -> None: ...
    def handle_end(self, pod: int, state: int) -> int: ...

def int64_array(values: ArrayLike) -> NDArray[np.int64]: ...
