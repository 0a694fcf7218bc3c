from collections.abc import Callable
from typing import Any

from kubesim.kernel.loop import Kernel

class Feed:
    kernel: Kernel
    trace: Any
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
    def __init__(self, kernel: Kernel, trace: Any) -> None: ...
    @property
    def done(self) -> bool: ...
    def submit(self, job: int) -> int: ...
    def release(self, pod: int) -> int: ...
    def settle(self, pod: int, state: int) -> int: ...
    def create(self, pod: int) -> int: ...
    def interrupt(self, pod: int, state: int) -> int: ...

def integers(values: Any) -> Any: ...
