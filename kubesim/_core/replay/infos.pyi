from collections.abc import Callable, Sequence
from typing import Any

from kubesim._core.scheduler.pods import PodInfo

class Infos:
    def __init__(self, trace: Any, columns: Sequence[tuple[int, int]], template_of: Callable[[int], PodInfo], source: Any) -> None: ...
    def info(self, pod: int, uid: str) -> PodInfo: ...
