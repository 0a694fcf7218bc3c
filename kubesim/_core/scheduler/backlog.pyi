from collections.abc import Callable, Hashable

from kubesim._core.scheduler.availability import AvailabilityCache
from kubesim._core.scheduler.changes import RowChanges
from kubesim._core.scheduler.gang_room import WaitingGang
from kubesim._core.scheduler.placement import Demand
from kubesim._core.scheduler.pods import PodInfo
from kubesim._core.scheduler.slots import Slots
from kubesim.scheduler.backlog.classes import PodClass
from kubesim.scheduler.backlog.screen import BacklogScreen
from kubesim.scheduler.framework.contract import ClusterEvent
from kubesim.types import Object

RETRY: int
GANGS: int
NO_SLOT: int
WHOLE_GANG: int

class Backlog(Slots):
    changes: RowChanges
    masks_C: list[bytes | None]
    counts_C: list[int]
    plane_C: bytearray
    is_local_C: bytearray
    ports_by_class: dict[int, tuple[tuple[str, str, int], ...]]
    stale: dict[PodClass, None]
    shortcuts: dict[Hashable, int]
    events: set[ClusterEvent]
    depends_on_pods: bool
    since: int
    round: int
    gangs: dict[int, WaitingGang]
    on_release: dict[int, list[Callable[[], object]]]
    def __init__(self, availability: AvailabilityCache, screen: BacklogScreen, gpu_plugin: str) -> None: ...
    @property
    def clock(self) -> int: ...
    def admit(self, pod: PodInfo, rejected_by: tuple[str, ...], copies: int) -> int: ...
    def gpu_need(self, pod: PodInfo, rejected_by: tuple[str, ...]) -> int: ...
    def new_slot(self, demand: Demand | None, copies: int, gpu_need: int = 0) -> int: ...
    def nominate(self, slot: int, row: int) -> None: ...
    def reopen(self, rows: list[int]) -> None: ...
    def assign(self, slot: int, class_index: int) -> int: ...
    def release(self, slot: int) -> int: ...
    def wakes(self, event: ClusterEvent, old: Object | None, new: Object | None) -> bool: ...
    def cut(self, sequence: int, priority: int, since: int) -> tuple[int, int, int]: ...
