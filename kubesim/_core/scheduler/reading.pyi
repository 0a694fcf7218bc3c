from collections.abc import Callable

from kubesim._core.scheduler.placement import Demand
from kubesim._core.scheduler.pods import PodInfo
from kubesim.scheduler.state.pod_facts import PodFacts, SpecHelpers
from kubesim.types import Object

HOST_PORTS: int
STORAGE: int
DEVICES: int
SPREAD: int
POD_TERMS: int
IMAGES: int
NODE_NAME: int

class PodCopier:
    def __init__(self, intern: Callable[[Object], Object]) -> None: ...
    def __call__(self, pod: Object) -> Object: ...

class SpecCache:
    def __init__(self, helpers: SpecHelpers, entries_max: int) -> None: ...
    def info(self, obj: Object) -> PodInfo: ...
    def facts(self, spec: Object) -> PodFacts: ...

def demand_of(facts: PodFacts, column_of: Callable[[str], int]) -> Demand: ...
