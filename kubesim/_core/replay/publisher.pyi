from collections.abc import Callable

from kubesim._core.replay.store import DirectPodStore
from kubesim._core.scheduler.gpus import GpuColumns
from kubesim._core.scheduler.outcomes import Publisher

class DirectPublisher(Publisher):
    gpus: GpuColumns
    def __init__(self, store: DirectPodStore, wait_reason: Callable[[str], int]) -> None: ...
