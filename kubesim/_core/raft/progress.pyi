PROBE: str
REPLICATE: str
SNAPSHOT: str

class Inflights:
    def __init__(self, count_max: int, bytes_max: int = 0) -> None: ...
    @property
    def count(self) -> int: ...
    def full(self) -> bool: ...

class Progress:
    match: int
    next: int
    state: str
    inflights: Inflights
    append_paused: bool
    learner: bool
    recently_active: bool
    def __init__(self, match: int, next_: int, inflights: Inflights, learner: bool = False, recently_active: bool = False) -> None: ...
    def copy(self) -> Progress: ...
    def paused(self) -> bool: ...
