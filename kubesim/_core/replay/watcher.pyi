from kubesim._core.replay.infos import Infos
from kubesim.scheduler.framework.contract import ClusterEvent
from kubesim.studies.replay.direct.scheduler import DirectScheduler

class Watcher:
    def __init__(
        self,
        loop: DirectScheduler,
        infos: Infos | None,
        events: tuple[ClusterEvent, ClusterEvent, ClusterEvent],
        plugins_read_objects: bool,
    ) -> None: ...
