from typing import Any

from kubesim.kernel.loop import Kernel
from kubesim.kernel.wake import Wakeup
from kubesim.scheduler.queue.scheduling_queue import SchedulingQueue

class Shortcut:
    def feasible(self, queued: Any) -> Any: ...
    def bind_at(self, queued: Any, row: int) -> bool: ...

class Batches:
    kernel: Kernel
    queue: SchedulingQueue
    wakeup: Wakeup
    shortcut: Shortcut | None
    is_busy: bool
    pauses: bool
    def __init__(self, kernel: Kernel, queue: SchedulingQueue, table: Any, batch_max: int) -> None: ...
    def run_batch(self) -> None: ...
    def set_timer(self) -> int: ...
