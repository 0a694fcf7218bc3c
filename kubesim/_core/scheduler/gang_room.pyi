from kubesim._core.scheduler.availability import AvailabilityCache
from kubesim._core.scheduler.placement import Demand

UNLIMITED: int

class Role:
    def __init__(
        self,
        class_index: int,
        preempts: bool,
        demand: Demand | None,
        gpu_need: int,
        ports: tuple[tuple[str, str, int], ...],
        per_row_max: int,
        count: int,
    ) -> None: ...

class Refusals:
    def add(self, role: Role, round_number: int) -> int: ...

class WaitingGang:
    def __init__(
        self, availability: AvailabilityCache, masks_C: list[bytes | None], roles: tuple[Role, ...], spare_count: int, refusals: Refusals
    ) -> None: ...
