"""Type stubs for observer.pyx, which reports the Pods of a trace replay to the node autoscaler. ``pod`` is an index into the trace."""

from collections.abc import Callable

from kubesim._core.autoscaler.pod_tracking import AutoscalerBase
from kubesim._core.replay.infos import PodInfoFactory
from kubesim._core.scheduler.pods import PodInfo
from kubesim.kernel.loop import Kernel

class AutoscalerWatcher:
    def __init__(
        self,
        kernel: Kernel,
        autoscaler: AutoscalerBase,
        infos: PodInfoFactory,
        latency_ns: int,
        record_type: type,
        on_bound: Callable[[PodInfo, str], object] | None,
    ) -> None: ...
    def bound(self, pod: int, node_name: str) -> None: ...
    def unschedulable(self, pod: int, nominated: str) -> None: ...
    def ended(self, pod: int, state: int) -> None: ...
