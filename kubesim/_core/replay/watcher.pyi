from kubesim._core.replay.infos import PodInfoFactory
from kubesim._core.replay.steps import Steps
from kubesim._core.replay.watch import PodHandler
from kubesim.scheduler.framework.contract import ClusterEvent
from kubesim.studies.replay.direct.scheduler import DirectScheduler

class SchedulerWatcher(PodHandler):
    def __init__(
        self,
        scheduler: DirectScheduler,
        steps: Steps,
        info_factory: PodInfoFactory | None,
        events: tuple[ClusterEvent, ClusterEvent, ClusterEvent],
        plugins_read_objects: bool,
    ) -> None: ...
