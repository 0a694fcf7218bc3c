from collections.abc import Callable
from typing import Any

from kubesim._core.etcd.watch_index import WatchedRange
from kubesim._core.store.records import Change

def next_revision_boundary(changes: list[Change], stop: int) -> int: ...

class GroupBase(WatchedRange):
    measured_count: int
    measured_bytes: int
    armed: dict[WatcherBase, None]
    watcher_count: int

class HubBase:
    def collect(self) -> None: ...
    def _notify(self) -> None: ...

class WatcherBase:
    _hub: Any
    _group: GroupBase
    is_armed: bool
    is_over: bool
    is_behind: bool
    revision: int
    on_ready: Callable[[], object]
    def __init__(self, hub: HubBase, group: GroupBase, revision: int, on_ready: Callable[[], object]) -> None: ...
    def take(self, limit: int = 0) -> list[Change]: ...
