from typing import Any

from kubesim._core.replay.feed import Feed
from kubesim._core.scheduler.pods import PodInfo
from kubesim.kernel.loop import Kernel

class Attempt:
    number: int
    pod: int
    info: PodInfo

class DirectPods(Feed):
    attempt_count: int
    node_numbers: dict[str, int]
    watcher: Any
    def __init__(self, kernel: Kernel, trace: Any, duration_ns_P: Any, deadline_ns_P: Any, endless: set[int], latency_ns: int) -> None: ...
    def attempt(self, uid: str) -> Attempt: ...
    def columns(self) -> Any: ...
    def write_status(
        self, attempt: Attempt, failure: tuple[bool, str] | None, nominated: str | None, state: int = 0, wait_reason: int = 0
    ) -> int: ...
    def pods_on(self, node: int, uids: Any = None) -> list[int]: ...
