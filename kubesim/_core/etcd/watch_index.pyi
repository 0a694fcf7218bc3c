from typing import Any

from kubesim._core.store.records import Change

class WatchedRange:
    key: bytes
    stop: bytes | None
    puts: bool
    deletes: bool
    recent: list[Change]
    def __init__(self, key: bytes, stop: bytes | None, puts: bool, deletes: bool) -> None: ...
    def select(self, changes: list[Change]) -> list[Change]: ...

class WatchIndex:
    def add(self, watched: WatchedRange) -> None: ...
    def remove(self, watched: WatchedRange) -> None: ...
    def distribute(self, changes: list[Change], changed: dict[Any, None]) -> None: ...
