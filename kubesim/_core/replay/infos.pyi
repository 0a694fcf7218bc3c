from collections.abc import Callable, Sequence

from kubesim._core.scheduler.pods import PodInfo
from kubesim.studies.replay.trace_pods import TracePods
from kubesim.workload.traces.trace import Trace

class PodInfoFactory:
    def __init__(
        self, trace: Trace, columns: Sequence[tuple[int, int]], template_of: Callable[[int], PodInfo], source: TracePods
    ) -> None: ...
    def info(self, pod: int, uid: str) -> PodInfo: ...
