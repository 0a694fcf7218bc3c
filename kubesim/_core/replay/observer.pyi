from collections.abc import Callable

from kubesim._core.autoscaler.pod_tracking import AutoscalerBase
from kubesim._core.replay.infos import PodInfoFactory
from kubesim._core.replay.store import DirectPodStore
from kubesim._core.scheduler.pods import PodInfo

class AutoscalerWatcher:
    def __init__(
        self,
        store: DirectPodStore,
        autoscaler: AutoscalerBase,
        infos: PodInfoFactory,
        record_type: type,
        on_gpus: Callable[[PodInfo], object] | None,
    ) -> None: ...
