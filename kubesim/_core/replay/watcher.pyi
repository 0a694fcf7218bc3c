from kubesim._core.replay.infos import PodInfoFactory
from kubesim.scheduler.framework.contract import ClusterEvent
from kubesim.studies.replay.direct.scheduler import DirectScheduler

class SchedulerWatcher:
    def __init__(
        self,
        scheduler: DirectScheduler,
        info_factory: PodInfoFactory | None,
        events: tuple[ClusterEvent, ClusterEvent, ClusterEvent],
        plugins_read_objects: bool,
    ) -> None: ...
