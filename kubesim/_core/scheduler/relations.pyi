from kubesim._core.scheduler.pods import PodInfo
from kubesim._core.scheduler.scan import Step
from kubesim.scheduler.placement.relation_source import RelationSource

class Relations:
    filters: tuple[Step, ...]
    scores: tuple[Step, ...]

class RelationPlanner:
    def __init__(self, source: RelationSource) -> None: ...
    def plan(self, info: PodInfo) -> Relations: ...
