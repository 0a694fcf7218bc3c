from typing import Any

from kubesim._core.replay.attempts import DirectPods
from kubesim._core.scheduler.batches import Shortcut
from kubesim._core.scheduler.queue import Queue

class DirectCycle(Shortcut):
    def __init__(self, store: DirectPods, queue: Queue, engine: Any, placer: Any, wait_reason: Any) -> None: ...
