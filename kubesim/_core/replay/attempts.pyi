import numpy as np
from numpy.typing import NDArray

from kubesim._core.scheduler.pods import PodInfo

class Attempt:
    number: int
    pod: int
    node: int
    binding: int
    has_ended: bool
    info: PodInfo
    is_seen_bound: bool

class AttemptLog:
    node_numbers: dict[str, int]
    def __init__(self, pod_count: int) -> None: ...
    def add_node(self, name: str) -> int: ...
    def attempt(self, uid: str) -> Attempt: ...
    def on_node(self, name: str) -> list[Attempt]: ...
    def completed_count(self) -> int: ...
    def columns(self) -> NDArray[np.int64]: ...
