from kubesim._core.scheduler.nominator import Nominator
from kubesim._core.scheduler.pods import PodInfo
from kubesim._core.scheduler.scan import Step
from kubesim.scheduler.placement.relation_source import RelationSource

class Relations:
    filters: tuple[Step, ...]
    scores: tuple[Step, ...]
    def may_reject(self) -> bool: ...

class RelationPlanner:
    def __init__(self, source: RelationSource) -> None: ...
    def plan(self, info: PodInfo) -> Relations: ...
    def depends_on_nominated(self, relations: Relations, info: PodInfo, nominator: Nominator) -> bool: ...
