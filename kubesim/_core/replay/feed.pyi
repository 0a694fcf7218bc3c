"""Type stubs for feed.pyx, which creates the Pods of a trace (a table of recorded jobs) at the jobs' arrival times.

Jobs and Pods are identified by their index in the trace. feed.pyx has the documentation.
"""

from collections.abc import Callable

import numpy as np
from numpy.typing import ArrayLike, NDArray

from kubesim.kernel.loop import Kernel
from kubesim.workload.traces.trace import Trace

class TraceFeed:
    kernel: Kernel
    trace: Trace
    origin_ns: int
    gate: Callable[[int], object] | None
    requeue: Callable[[int], object] | None
    stops_when_done: bool
    on_bind: list[Callable[[int, str], object]]
    on_unschedulable: list[Callable[[int, str], object]]
    on_end: list[Callable[[int, int], object]]
    on_job_end: list[Callable[[int], object]]
    arrived_count: int
    ended_count: int
    interrupt: Callable[[int, int], object]
    def __init__(self, kernel: Kernel, trace: Trace, create: Callable[[int], object], interrupt: Callable[[int, int], object]) -> None: ...
    @property
    def done(self) -> bool: ...
    def submit(self, job: int) -> int: ...
    def release(self, pod: int) -> int: ...
    def handle_end(self, pod: int, state: int) -> int: ...

def int64_array(values: ArrayLike) -> NDArray[np.int64]: ...
